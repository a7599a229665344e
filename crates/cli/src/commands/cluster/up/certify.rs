//! Provides the certificates of nodes and new clients, as the files `pki/NAME.pem`.

use std::collections::BTreeMap;

use conclave_pki::IdentityKind;
use conclave_pki::issuing::Subject;
use conclave_setup::up::{CertificateFacts, InitProgress, Refusal, SAFE};

use super::cluster::Cluster;
use super::directory::Directory;
use super::issuance::{Issuance, request_approvals};
use super::validation::{client_subject, judge, node_subject, read_identity};
use crate::commands::cluster::certificates::{CA_DAYS, CertificateFolder, NewFile};
use crate::commands::cluster::configure::DAYS_DEFAULT;
use crate::commands::cluster::request::provide_key;
use crate::{error::CliError, files};

/// The key of `safe` lies beside the CA's, so a short life would protect nothing.
const SAFE_DAYS: u32 = CA_DAYS - 30;

/// The keys that a site has made.
#[derive(Default)]
pub(super) struct SiteKeys {
    /// As PEM, by name. Has every node that gets a certificate.
    pub(super) requests: BTreeMap<String, String>,
    /// By name, the command with which a share holder gets such a request. A node without one loses
    /// its key at the end of the run.
    pub(super) request_commands: BTreeMap<String, String>,
    /// The hosts that each node's certificate covers besides those of the description.
    pub(super) more_hosts: Vec<String>,
}

/// A client without a request in `keys` or in `NAME.csr` gets its key on this machine.
pub(super) async fn certify(
    cluster: &Cluster<'_>,
    nodes: &[String],
    clients: &[String],
    keys: SiteKeys,
) -> Result<(), CliError> {
    let directory = cluster.directory;
    if directory.init_progress() != InitProgress::Finished {
        return sign_first(directory, nodes, clients, keys);
    }
    let description = &directory.workspace.description;
    let mut subjects = Vec::new();
    for node in description.nodes.iter().filter(|node| nodes.contains(&node.name.to_string())) {
        subjects.push(node_subject(description, node, &keys.more_hosts)?);
    }
    for name in clients {
        subjects.push(client_subject(name)?);
    }
    let issuances = find_issuances(cluster, subjects, &keys).await?;
    let mut waiting = Vec::new();
    for issuance in &issuances {
        let name = issuance.subject.name();
        match issuance.run(cluster, DAYS_DEFAULT).await? {
            Some(pem) => {
                NewFile::public(directory.certificate_path(name), "", pem).write()?;
                directory.finish_change(name)?;
            }
            None if issuance.subject.kind() == IdentityKind::Node
                && issuance.request_command.is_none() =>
            {
                return Err(CliError::Usage(format!(
                    "the key of {name} cannot wait for share holders. Name a safe with the CA's key or enough operator shares, or create the node's Secret yourself (guides/kubernetes.md)"
                )));
            }
            None => waiting.push(issuance),
        }
    }
    if waiting.is_empty() { Ok(()) } else { Err(request_approvals(cluster, &waiting).await) }
}

/// Leaves out the subjects whose files can stay: from an interrupted run, or from a company's CA.
async fn find_issuances(
    cluster: &Cluster<'_>,
    subjects: Vec<Subject>,
    keys: &SiteKeys,
) -> Result<Vec<Issuance>, CliError> {
    let directory = cluster.directory;
    let inventory = cluster.fetch_inventory().await?;
    let ca = directory.read_certificate("ca")?.unwrap_or_default();
    let mut issuances = Vec::new();
    let mut owners = BTreeMap::new();
    for subject in subjects {
        let name = subject.name().to_owned();
        let old = directory.read_certificate(&name)?;
        let state = old.as_ref().map(|pem| judge(pem, &ca, &subject, &inventory));
        let request_path = directory.workspace.beside(format!("{name}.csr"));
        let request = match keys.requests.get(&name) {
            Some(request) => request.clone(),
            None if request_path.exists() => files::read_pem_text(&request_path)?.to_string(),
            None if state == Some(CertificateFacts::Usable) => {
                directory.finish_change(&name)?;
                continue;
            }
            None => provide_key(&directory.key_path(&name))?,
        };
        let mut issuance = Issuance::new(subject, request)?;
        if let Some(other) = owners.insert(issuance.key_sha256.clone(), name.clone()) {
            return Err(CliError::Usage(format!(
                "{name} and {other} would have the same key; make each request where its key is used"
            )));
        }
        let request = issuance.request()?;
        let is_same_key =
            old.as_deref().and_then(read_identity).is_some_and(|old| request.has_key_of(&old));
        match state.filter(|_| is_same_key) {
            Some(CertificateFacts::Usable) => directory.finish_change(&name)?,
            Some(CertificateFacts::Revoked) => {
                return Err(CliError::NotDone(match issuance.subject.kind() {
                    IdentityKind::Node => Refusal::Revoked(name).to_string(),
                    IdentityKind::Client => {
                        format!("the key of {name} was revoked; give it a new one")
                    }
                }));
            }
            _ => {
                let mut clients = directory.workspace.description.clients.iter();
                let client = clients.find(|client| client.name.as_ref() == name.as_str());
                issuance.new_roles =
                    client.map(|it| it.roles.iter().map(|role| role.name().to_owned()).collect());
                issuance.request_command = keys.request_commands.get(&name).cloned();
                issuances.push(issuance);
            }
        }
    }
    Ok(issuances)
}

/// Before `operator init`, only the CA's key can sign.
fn sign_first(
    directory: &Directory,
    nodes: &[String],
    clients: &[String],
    keys: SiteKeys,
) -> Result<(), CliError> {
    let mut folder = CertificateFolder::open(&directory.workspace, &directory.pki, DAYS_DEFAULT)?;
    folder.key_dir = directory.ca_dir();
    folder.requests = keys.requests;
    folder.more_hosts = keys.more_hosts;
    let described = directory.workspace.description.nodes.iter();
    for node in described.filter(|node| nodes.contains(&node.name.to_string())) {
        folder.provide_node(node).map_err(suggest_safe)?;
    }
    for name in clients.iter().map(String::as_str) {
        if !folder.requests.contains_key(name)
            && !folder.request_path(name).exists()
            && !directory.certificate_path(name).exists()
        {
            let key = directory.key_path(name);
            key.parent().map_or(Ok(()), files::create_private_dir)?;
            folder.requests.insert(name.to_owned(), provide_key(&key)?);
        }
        let is_new_ca = directory.ca_dir() == directory.safe && directory.domain_id()?.is_none();
        folder.days = if name == SAFE && is_new_ca { SAFE_DAYS } else { DAYS_DEFAULT };
        folder.provide_client(&name.parse()?).map_err(suggest_safe)?;
    }
    folder.check_keys_differ()?;
    folder.new_files.iter().try_for_each(NewFile::write)
}

fn suggest_safe(error: CliError) -> CliError {
    CliError::Hinted(
        Box::new(error),
        "If the CA's key is in a safe elsewhere, name it with --safe.",
    )
}
