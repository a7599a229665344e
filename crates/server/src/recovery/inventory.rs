//! Reads the certificates that a restored domain will know.

use conclave_backup::DownloadedBackup;
use conclave_crypto::SystemEntropy;
use conclave_history::PlanError;
use conclave_kms::certificates::read_certificates;
use conclave_kms::{Cache, Caller, DomainInfo, RequestContext};
use conclave_proto::record::Domain;
use conclave_proto::v1::CertificateInfo;
use conclave_replica::recovery::{Source, read_keeping};
use conclave_seal::Keyring;
use conclave_store::{Kind, public};

use crate::recovery::error::RecoverError;
use crate::recovery::saved_keys::SavedKeys;

/// The inventory of certificates in a backup after the replay, with their states at that time.
///
/// # Errors
/// If the snapshot or a record is unreadable.
pub async fn read_inventory(
    backup: &DownloadedBackup,
    keyring: &Keyring,
    saved: &SavedKeys,
) -> Result<Vec<CertificateInfo>, RecoverError> {
    // The state of a token depends on the rights of its creator.
    let is_kept = |kind| {
        matches!(kind, Kind::CertificateEntry | Kind::IssuingCa | Kind::Principal)
            || matches!(kind, Kind::Role | Kind::AccessSettings | Kind::AccountIndex)
    };
    look_up_restored(backup, keyring, saved, is_kept, read_pages).await
}

/// Runs a `lookup` of the engine over the records of a backup after the replay, at their own time.
/// `is_kept` names the encrypted records that it needs.
pub(super) async fn look_up_restored<T>(
    backup: &DownloadedBackup,
    keyring: &Keyring,
    saved: &SavedKeys,
    is_kept: impl Fn(Kind) -> bool,
    lookup: impl FnOnce(&mut RequestContext<'_>) -> Result<T, RecoverError>,
) -> Result<T, RecoverError> {
    let source = Source::Snapshot { file: backup.snapshot(), audit: backup.audit_dir().to_owned() };
    let is_kept = |kind| kind < Kind::Key || is_kept(kind);
    let (contents, keyring) = match &saved.replayed {
        Some(replayed) => (&replayed.contents, &replayed.keyring()?),
        None => (&read_keeping(&source, is_kept).await?, keyring),
    };
    // The account is part of the id of each principal's record.
    let domain = public::DOMAIN.read(&contents.keys)?;
    let Domain { name, account, .. } = domain.ok_or(PlanError::NotInitialized("a domain"))?;
    let mut ctx = RequestContext {
        view: &contents.keys,
        keyring,
        cache: &Cache::default(),
        entropy: &mut SystemEntropy,
        now_ms: contents.keys.state().time().0,
        node: "",
        region: "",
        member_region: None,
        domain: &DomainInfo { name, account },
        keys_max: 0,
        caller: &Caller::node(""),
    };
    lookup(&mut ctx)
}

fn read_pages(ctx: &mut RequestContext<'_>) -> Result<Vec<CertificateInfo>, RecoverError> {
    let mut inventory = Vec::new();
    let mut after = None;
    loop {
        let (page, next) = read_certificates(ctx, after.as_ref())
            .map_err(|_| PlanError::NotInitialized("a readable inventory of certificates"))?;
        inventory.extend(page);
        after = next;
        if after.is_none() {
            return Ok(inventory);
        }
    }
}
