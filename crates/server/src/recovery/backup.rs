//! Opens a backup with operator shares, before `begin` builds a data directory from the backup.

use conclave_backup::{DownloadedBackup, SignedManifest};
use conclave_seal::{Keyring, OperatorKeyRecord};
use conclave_store::{Kind, RecordId, View};
use zeroize::Zeroizing;

use crate::recovery::error::RecoverError;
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
    let blob = backup.keys.blob(&RecordId::singleton(Kind::OperatorKey)).ok().flatten();
    let record = blob.and_then(|blob| OperatorKeyRecord::parse(&blob).ok());
    let record = record.ok_or(RecoverError::NotInitialized("a readable operator key"))?;
    let (operator, roots) = decrypt_roots(manifest.domain, &record, operator_shares)?;
    signed.authenticate(operator.domain()).map_err(|defect| defect.of(&manifest.id))?;
    let mut keyrings = roots.iter().rev().map(|(_, root)| Keyring::open(root, &backup.keys));
    keyrings.find_map(Result::ok).ok_or(RecoverError::NoRoot)
}
