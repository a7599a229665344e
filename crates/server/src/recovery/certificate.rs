//! `conclave pki issue node --from`: signs the certificate of a new machine with the issuing CA in a
//! backup, because a restore has no cluster to ask. The CA's key stays in memory.

use conclave_backup::DownloadedBackup;
use conclave_history::PlanError;
use conclave_input::time::now_ms;
use conclave_kms::certificates::{CertificateRefusal, issue_for_restore};
use conclave_kms::residency::check_new_regions;
use conclave_kms::{Refusal, RequestContext};
use conclave_pki::ClusterName;
use conclave_pki::issuing::{RenewalRequest, Subject};
use conclave_seal::Keyring;
use conclave_seal::membership::Placement;
use conclave_store::{Kind, public};

use crate::recovery::error::RecoverError;
use crate::recovery::inventory::look_up_restored;
use crate::recovery::saved_keys::SavedKeys;
use crate::recovery::target::admit_region;

/// A certificate that becomes valid in the domain once its node has finished a recovery.
#[derive(Debug)]
pub struct RestoreCertificate {
    /// The certificate, followed by its issuers.
    pub chain_pem: String,
    /// Whether the recovery must add the node's region to the allowed regions.
    pub needs_added_region: bool,
}

/// Certifies the key of `request` for the node `subject`, under the terms that a restore would bring back.
///
/// # Errors
/// If the issuing CA cannot sign for a node, or no restore could admit the node's region.
///
/// # Panics
/// If `subject` is a client.
pub async fn issue_from_backup(
    backup: &DownloadedBackup,
    keyring: &Keyring,
    saved: &SavedKeys,
    subject: &Subject,
    request: &RenewalRequest,
) -> Result<RestoreCertificate, RecoverError> {
    let is_kept = |kind| matches!(kind, Kind::IssuingCa | Kind::Key | Kind::Residency);
    look_up_restored(backup, keyring, saved, is_kept, |ctx| {
        let needs_added_region = check_region(ctx, subject)?;
        let cluster = public::DOMAIN.read(ctx.view)?.and_then(|it| it.cluster.parse().ok());
        let cluster: ClusterName = cluster.ok_or(PlanError::NotInitialized("a cluster name"))?;
        ctx.now_ms = now_ms();
        let issued = issue_for_restore(ctx, &cluster, subject, request)
            .map_err(|_| PlanError::NotInitialized("a readable issuing CA"))?
            .map_err(|refusal| RecoverError::NoNodeCa(describe_refusal(&refusal)))?;
        Ok(RestoreCertificate { chain_pem: issued.chain_pem, needs_added_region })
    })
    .await
}

/// Returns whether the recovery must add the region of `subject`.
fn check_region(ctx: &RequestContext<'_>, subject: &Subject) -> Result<bool, RecoverError> {
    let Some(placement) = Placement::read(ctx.view) else { return Ok(false) };
    let region: Option<&str> = subject.region().map(AsRef::as_ref);
    let node = (subject.name(), region.unwrap_or_default());
    let Some(next) = admit_region(Some(&placement), node, region)? else { return Ok(false) };
    check_new_regions(ctx.view, ctx.keyring, &next.to_record().regions)?;
    Ok(true)
}

/// The engine's own messages advise commands that need a running cluster.
fn describe_refusal(refusal: &Refusal) -> String {
    match refusal {
        Refusal::Certificate(CertificateRefusal::CaNotValid) => {
            "its issuing CA has expired, or this machine's clock is wrong".to_owned()
        }
        Refusal::Certificate(CertificateRefusal::NoNodeRenewal) => {
            "its issuing CA has no lifetime for nodes".to_owned()
        }
        Refusal::Certificate(CertificateRefusal::Issuing(error)) => error.to_string(),
        _ => "it has no issuing CA, or a retired one".to_owned(),
    }
}
