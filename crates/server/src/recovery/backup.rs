//! Opens a backup with operator shares, before `begin` builds a data directory from the backup.

use conclave_backup::{DownloadedBackup, SignedManifest};
use conclave_crypto::SystemEntropy;
use conclave_kms::certificates::read_certificates;
use conclave_kms::{Cache, Caller, DomainInfo, RequestContext};
use conclave_proto::record::Domain;
use conclave_proto::v1::CertificateInfo;
use conclave_replica::recovery::{Source, read_keeping};
use conclave_seal::{Keyring, OperatorKeyRecord};
use conclave_store::{Kind, public};
use zeroize::Zeroizing;

use crate::recovery::error::RecoverError;
use crate::recovery::saved_keys::SavedKeys;
use crate::recovery::source::decrypt_roots;

/// Checks the signature of a backup with k operator shares, and decrypts the keyring.
///
/// The shares determine the identity key of their generation. So a node that was stolen before the
/// operators got these shares cannot forge a backup. The function checks no region: k shares open a
/// backup anywhere.
///
/// # Errors
/// If the shares are too few or of another generation, or if the signature is invalid.
pub fn open_backup(
    signed: &SignedManifest,
    backup: &DownloadedBackup,
    operator_shares: &[Zeroizing<String>],
) -> Result<Keyring, RecoverError> {
    let manifest = signed.unauthenticated();
    let record = OperatorKeyRecord::RECORD.read(&backup.keys)?;
    let record = record.ok_or(RecoverError::NotInitialized("a readable operator key"))?;
    let (operator, roots) = decrypt_roots(manifest.domain, &record, operator_shares)?;
    signed.authenticate(operator.domain()).map_err(|defect| defect.of(&manifest.id))?;
    let mut keyrings = roots.iter().rev().map(|(_, root)| Keyring::open(root, &backup.keys));
    keyrings.find_map(Result::ok).ok_or(RecoverError::NoRoot)
}

/// The inventory of certificates in a backup after the replay, with their states at that time.
///
/// # Errors
/// If the snapshot or a record is unreadable.
pub async fn read_inventory(
    backup: &DownloadedBackup,
    keyring: &Keyring,
    saved: &SavedKeys,
) -> Result<Vec<CertificateInfo>, RecoverError> {
    let source = Source::Snapshot { file: backup.snapshot(), audit: backup.audit_dir().to_owned() };
    // The state of a token depends on the rights of its creator.
    let is_kept = |kind| {
        kind < Kind::Key
            || matches!(kind, Kind::CertificateEntry | Kind::IssuingCa | Kind::Principal)
            || matches!(kind, Kind::Role | Kind::AccessSettings | Kind::AccountIndex)
    };
    let (contents, keyring) = match &saved.replayed {
        Some(replayed) => (&replayed.contents, &replayed.keyring()?),
        None => (&read_keeping(&source, is_kept).await?, keyring),
    };
    // The account is part of the id of each principal's record.
    let domain = public::DOMAIN.read(&contents.keys)?;
    let Domain { name, account, .. } = domain.ok_or(RecoverError::NotInitialized("a domain"))?;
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
    let mut inventory = Vec::new();
    let mut after = None;
    loop {
        let (page, next) = read_certificates(&mut ctx, after.as_ref())
            .map_err(|_| RecoverError::NotInitialized("a readable inventory of certificates"))?;
        inventory.extend(page);
        after = next;
        if after.is_none() {
            return Ok(inventory);
        }
    }
}
