//! Carries out the steps of a plan.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use conclave_setup::up::{SAFE, Step};
use conclave_setup::{SetupFile, node_config};

use super::cluster::Cluster;
use super::directory::Directory;
use super::machines::Machines;
use crate::commands::cluster::certificates::{CA_DAYS, CertificateFolder, NewFile};
use crate::commands::cluster::configure::DAYS_DEFAULT;
use crate::commands::cluster::install::read_if_present;
use crate::commands::cluster::request::provide_key;
use crate::commands::cluster::session::messages::{AgentIdentity, Request};
use crate::{error::CliError, files, start_codes::NamedCode};

/// The nodes make their first backup at once.
pub(super) const BACKUP_WAIT_MAX: Duration = Duration::from_secs(120);
/// The key of `safe` lies beside the CA's, so a short life would protect nothing.
const SAFE_DAYS: u32 = CA_DAYS - 30;

pub(super) async fn carry_out(
    step: &Step,
    machines: &mut Machines<'_>,
    cluster: &Cluster<'_>,
) -> Result<(), CliError> {
    match step {
        Step::Certify { nodes, clients } => certify(machines, cluster, nodes, clients).await,
        Step::Install(name) => install(machines, cluster, name, false).await,
        Step::Reconfigure(name, _) => install(machines, cluster, name, true).await,
        Step::SetDomainId(name) => {
            let request = Request::SetDomainId(cluster.current_domain_id().await?.to_string());
            machines.call(&machines.node(name).ssh, &request).await
        }
        Step::Start(name) => machines.call(&machines.node(name).ssh, &Request::RestartNode).await,
        Step::Initialize => {
            save_start_codes(machines, cluster).await?;
            cluster.initialize().await
        }
        Step::Restart(name) => {
            machines.call::<()>(&machines.node(name).ssh, &Request::CheckNode).await?;
            cluster.wait_until_spare(name).await?;
            machines.call::<()>(&machines.node(name).ssh, &Request::RestartNode).await?;
            cluster.wait_until_open().await
        }
        Step::RestartAll => {
            for request in [Request::StopNode, Request::RestartNode] {
                for node in &machines.description.nodes {
                    machines.call::<()>(&node.ssh, &request).await?;
                }
            }
            cluster.wait_until_open().await
        }
        Step::ProveShares => cluster.prove_shares().await,
        Step::AdoptBackups => cluster.adopt_backups().await,
        Step::StartJournal => cluster.start_journal().await,
        Step::CreateKey => cluster.create_key().await,
        Step::AddNodes(names) => {
            save_start_codes(machines, cluster).await?;
            cluster.add_nodes(names).await
        }
        Step::RequestApprovals(names) => {
            save_start_codes(machines, cluster).await?;
            Err(cluster
                .request_approvals(names, cluster.require_status().await?.operator_threshold))
        }
        Step::CreatePrincipal(name) => cluster.create_principal(name).await,
        Step::StartAgent(client, endpoints) => {
            start_agent(machines, cluster, client, endpoints).await
        }
        Step::VerifyBackup => verify_backup(machines, cluster).await,
        Step::EndFirstSetup => cluster.directory.end_first_setup(),
    }
}

/// Each key is made where it is used. A person's file `NAME.csr` replaces a key on this machine.
async fn certify(
    machines: &mut Machines<'_>,
    cluster: &Cluster<'_>,
    nodes: &[String],
    clients: &[String],
) -> Result<(), CliError> {
    let directory = cluster.directory;
    directory.save_description()?;
    directory.provide_ca()?;
    let mut requests = BTreeMap::new();
    for name in nodes {
        let node = machines.node(name);
        let request = machines.call(&node.ssh, &Request::ProvideNodeKey(name.clone())).await?;
        requests.insert(name.clone(), request);
    }
    for name in clients {
        if let Some(target) = machines.agent_target(name) {
            requests.insert(name.clone(), machines.call(target, &Request::ProvideAgentKey).await?);
        }
    }
    sign(directory, nodes, clients, requests, Vec::new())
}

/// Signs `requests`, which are PEM by name, and makes the keys of the other clients on this machine.
/// The certificates of the nodes also cover `more_hosts`.
pub(super) fn sign(
    directory: &Directory,
    nodes: &[String],
    clients: &[String],
    requests: BTreeMap<String, String>,
    more_hosts: Vec<String>,
) -> Result<(), CliError> {
    let mut folder = CertificateFolder::open(&directory.workspace, &directory.pki, DAYS_DEFAULT)?;
    folder.key_dir = directory.ca_dir();
    folder.requests = requests;
    folder.more_hosts = more_hosts;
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

/// A member keeps its certificates, which may be newer than those in the directory.
async fn install(
    machines: &mut Machines<'_>,
    cluster: &Cluster<'_>,
    name: &str,
    is_member: bool,
) -> Result<(), CliError> {
    let (node, directory) = (machines.node(name), cluster.directory);
    let state = machines.read_node(node).await?;
    let s3 = machines.s3_access_for(node, &state)?;
    let pems = match is_member {
        true => state.certificate.zip(state.ca),
        false => directory.read_certificate(name)?.zip(directory.read_certificate("ca")?),
    };
    let (certificate, ca) = pems.ok_or_else(|| {
        CliError::NotDone(format!("{}: /etc/conclave lacks {name}.pem or ca.pem", node.address))
    })?;
    let config = node_config(machines.description, node);
    let setup = SetupFile { node: node.name.clone(), config, certificate, ca }.to_text();
    let setup = setup.map_err(|error| CliError::Usage(format!("node {name}: {error}")))?;
    machines.call(&node.ssh, &Request::Install { setup, replace: is_member, s3 }).await
}

/// Updates the file of start codes from the machines themselves. A machine vouches only for its own node.
pub(super) async fn save_start_codes(
    machines: &mut Machines<'_>,
    cluster: &Cluster<'_>,
) -> Result<(), CliError> {
    let path = cluster.directory.start_codes_path();
    let old = read_if_present(&path)?.unwrap_or_default();
    let old = old.lines().filter_map(|line| line.trim().parse::<NamedCode>().ok());
    let mut codes: BTreeMap<_, _> = old.map(|it| (it.name, it.code)).collect();
    for node in machines.connected_nodes() {
        let line = machines.read_node(node).await?.start_code.unwrap_or_default();
        let own = line.trim().parse::<NamedCode>().ok().filter(|it| it.name == node.name);
        codes.extend(own.map(|it| (it.name, it.code)));
    }
    let lines: Vec<_> = codes.iter().map(|(name, code)| format!("{name} {code}\n")).collect();
    files::write_output(Some(&path), lines.concat().as_bytes(), files::SECRET)
}

async fn start_agent(
    machines: &mut Machines<'_>,
    cluster: &Cluster<'_>,
    client: &str,
    endpoints: &[String],
) -> Result<(), CliError> {
    let directory = cluster.directory;
    let domain_id = cluster.current_domain_id().await?.to_string();
    let pems = directory.read_certificate(client)?.zip(directory.read_certificate("ca")?);
    let first = pems.map(|(certificate, ca)| AgentIdentity { certificate, ca, domain_id });
    let target =
        machines.agent_target(client).expect("a step names only agents of the description");
    machines.call(target, &Request::RestartAgent { endpoints: endpoints.join(","), first }).await
}

/// With a directory for each node, only one of them may have a backup so far.
async fn verify_backup(machines: &mut Machines<'_>, cluster: &Cluster<'_>) -> Result<(), CliError> {
    let domain_id = cluster.current_domain_id().await?.to_string();
    let deadline = Instant::now() + BACKUP_WAIT_MAX;
    while Instant::now() < deadline {
        for node in machines.connected_nodes() {
            let Some(location) = machines.setting(node, "backup.to") else { continue };
            let request = Request::VerifyBackups { location, domain_id: domain_id.clone() };
            if machines.call(&node.ssh, &request).await? {
                return Ok(());
            }
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    Err(CliError::NotDone(
        "the nodes have made no backup; run `source setup/client.env` and `conclave doctor`"
            .to_owned(),
    ))
}
