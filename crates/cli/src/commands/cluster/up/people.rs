//! Keeps the certificates of the administrator and of the principal `safe` usable. Each new
//! certificate has a new key, so a leaked key never works again.

use std::fs;

use conclave_client::settings::tls_files::{beside, staged_path};
use conclave_input::time::DAY_SECS;
use conclave_pki::issuing::renewal_time;
use conclave_pki::{DAYS_MAX, Identity, PrincipalName};
use conclave_proto::CertificateState;
use conclave_proto::v1::GetCallerIdentityRequest;
use conclave_setup::up::{ClusterFacts, InitProgress, PersonFacts, SAFE, Upkeep, plan_upkeep};

use super::cluster::{Cluster, parse, words};
use super::directory::Directory;
use super::issuance::{Issuance, request_approvals};
use super::validation::{client_subject, find_entry, read_identity};
use crate::commands::certificate;
use crate::commands::cluster::certificates::NewFile;
use crate::commands::cluster::configure::DAYS_DEFAULT;
use crate::commands::cluster::machine::failed;
use crate::commands::cluster::request::provide_key;
use crate::time::now_secs;
use crate::tls_files::Issuers;
use crate::{error::CliError, files};

/// Whether the administrator's certificate has expired or is lost with its key, and the safe can help.
pub(super) fn needs_readmission(cluster: &Cluster<'_>) -> Result<bool, CliError> {
    let directory = cluster.directory;
    let has_help = directory.ca_dir().join("ca.key").exists() || find_safe(cluster).is_some();
    if directory.init_progress() != InitProgress::Finished || !has_help {
        return Ok(false);
    }
    let tls = directory.tls_files_of(cluster.caller);
    if !tls.key.exists() {
        // A staged key is that of an interrupted run.
        return Ok(!tls.cert.exists() || staged_path(&tls.key).exists());
    }
    Ok(read_present(directory, cluster.caller)?.is_some_and(|it| now_secs() > it.not_after()))
}

/// Replaces the administrator's certificate, through the CA's key or as the principal `safe`.
pub(super) async fn readmit_administrator(cluster: &Cluster<'_>) -> Result<(), CliError> {
    let (directory, name) = (cluster.directory, cluster.caller);
    directory.copy_ca_from_safe()?;
    let as_safe = find_safe(cluster)
        .map(|caller| Cluster { caller, endpoints: cluster.endpoints.clone(), ..*cluster })
        .filter(|it| it.administrator().is_ok_and(|app| app.tls().is_ok()));
    let Some(as_safe) = as_safe else {
        if directory.load_root()?.is_some() {
            return replace(cluster, name).await;
        }
        return Err(CliError::NotDone(format!(
            "{name} cannot connect, and {} has neither the CA's key nor a valid certificate of its own. Name another copy with --safe, or ask another operator for a certificate (guides/certificates.md)",
            directory.safe.display()
        )));
    };
    as_safe.prepare().await?;
    if let Some(present) = read_present(directory, name)?
        && as_safe.find_status(true).await?.is_some()
        && is_withdrawn(&as_safe, &present).await?
    {
        return Err(CliError::NotDone(format!(
            "the certificate of {name} was revoked, or its principal removed, so it gets no other here (guides/certificates.md#revoke-a-certificate)"
        )));
    }
    replace(&as_safe, name).await
}

/// Renews the certificates that are due, and adds that to `done`. The cluster works without it, and
/// the safe may be read-only, so a failure only adds to `notes`.
pub(super) async fn keep_current(
    cluster: &Cluster<'_>,
    facts: &ClusterFacts,
    done: &mut Vec<String>,
    notes: &mut Vec<String>,
) {
    let names = [Some(cluster.caller), find_safe(cluster)].into_iter().flatten();
    for name in names.filter(|name| facts.principals.contains(&name.to_string())) {
        match renew_if_due(cluster, name).await {
            Ok(Some(step)) => done.push(step),
            Ok(None) => {}
            Err(error) => {
                let text =
                    format!("the certificate of {name} is due, but was not renewed: {error}");
                notes.extend(text.lines().map(str::to_owned));
            }
        }
    }
}

/// Returns the text of the step, if there was one.
async fn renew_if_due(
    cluster: &Cluster<'_>,
    name: &PrincipalName,
) -> Result<Option<String>, CliError> {
    let directory = cluster.directory;
    let now = now_secs();
    let Some(present) = read_present(directory, name)?.filter(|it| now >= renewal_time(it)) else {
        return Ok(None);
    };
    // The tools of a company's CA renew their own files.
    let is_managed = now <= present.not_after()
        && Issuers::Conclave.require_for(&directory.tls_files_of(name)).await.is_err();
    if is_managed || is_withdrawn(cluster, &present).await? {
        return Ok(None);
    }
    let root_days = directory.load_root()?.map(|root| root.days_left.min(days_of(name)));
    let ca = cluster.find_issuing_ca(&cluster.require_status().await?).await?;
    let facts = PersonFacts {
        renewal_time: renewal_time(&present),
        not_after: present.not_after(),
        root_end: root_days.map(|days| now + i64::from(days) * i64::from(DAY_SECS)),
        issuing_end: ca.map(|ca| {
            (now + i64::from(ca.client_lifetime_seconds))
                .min((ca.not_after_ms / 1000).cast_signed())
        }),
    };
    let Some(upkeep) = plan_upkeep(facts, now) else { return Ok(None) };
    let step = format!("renew the certificate of {name}");
    cluster.app.print_warning(&format!("- {step}"));
    let as_owner = Cluster { caller: name, endpoints: cluster.endpoints.clone(), ..*cluster };
    match upkeep {
        Upkeep::Renew => {
            certificate::run(&as_owner.administrator()?, parse(words(&["renew"]))?).await?;
        }
        Upkeep::Replace => replace(cluster, name).await?,
    }
    // The cluster learns of a certificate of the root only from its use.
    let client = as_owner.administrator()?.client()?;
    client.get_caller_identity(GetCallerIdentityRequest {}).await?;
    Ok(Some(step))
}

/// The new key waits where a renewal stages it. So it outlasts a run that stops for share holders, and
/// every command finds it if the run ends between the two files.
async fn replace(cluster: &Cluster<'_>, name: &PrincipalName) -> Result<(), CliError> {
    let tls = cluster.directory.tls_files_of(name);
    let staged = staged_path(&tls.key);
    let issuance = Issuance::new(client_subject(name.as_ref())?, provide_key(&staged)?)?;
    let Some(pem) = issuance.run(cluster, days_of(name)).await? else {
        return Err(request_approvals(cluster, &[&issuance]).await);
    };
    NewFile::public(beside(&tls.cert, ""), "", pem).write()?;
    fs::rename(&staged, beside(&tls.key, "")).map_err(failed("replace", &tls.key))?;
    cluster.directory.finish_change(name.as_ref())
}

/// The key of `safe` lies beside the CA's, so a short life would protect nothing.
fn days_of(name: &PrincipalName) -> u32 {
    if name.as_ref() == SAFE { DAYS_MAX } else { DAYS_DEFAULT }
}

/// The principal `safe`, if its key is at hand and it is not the administrator.
fn find_safe<'a>(cluster: &Cluster<'a>) -> Option<&'a PrincipalName> {
    let operator = &cluster.directory.workspace.description.operator;
    let is_present = operator.as_ref() == SAFE && cluster.directory.key_path(SAFE).exists();
    (is_present && operator != cluster.caller).then_some(operator)
}

fn read_present(directory: &Directory, name: &PrincipalName) -> Result<Option<Identity>, CliError> {
    let path = directory.tls_files_of(name).cert;
    let pem = path.exists().then(|| files::read_pem_text(&path)).transpose()?;
    Ok(pem.and_then(|pem| read_identity(&pem)))
}

async fn is_withdrawn(cluster: &Cluster<'_>, present: &Identity) -> Result<bool, CliError> {
    let inventory = cluster.fetch_inventory().await?;
    Ok(find_entry(present, &inventory).is_some_and(|entry| {
        entry.is_in(CertificateState::Revoked) || entry.is_in(CertificateState::PrincipalRemoved)
    }))
}
