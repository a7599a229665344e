//! The value of a stored key, as a ciphertext under its parent.

use conclave_crypto::Secret;

use crate::ciphertext::Envelope;
use crate::model::stored_key::StoredKeyRecord;
use crate::operations::encryption::decrypt_envelope;
use crate::operations::prelude::*;

/// The only name in the encryption context of a value. Its value is the id of the stored key.
pub const CONTEXT_NAME: &str = "conclave:stored-key";

pub(super) fn value_context(id: String) -> EncryptionContext {
    EncryptionContext::parse([(CONTEXT_NAME.to_owned(), id)]).expect("a short pair is a context")
}

/// `None` unless a version of `parent` with material has encrypted the value. The caller must have
/// checked the use of the parent.
pub(super) fn decrypt_value(
    txn: &mut TxnBuilder<'_>,
    parent: &KeyRecord,
    stored: &StoredKeyRecord,
) -> Result<Option<Secret>, Abort> {
    let Some(envelope) = Envelope::parse(&stored.ciphertext) else { return Ok(None) };
    let context = value_context(stored.id.to_string());
    let decrypted = decrypt_envelope(txn, parent, &envelope, &context)?;
    Ok(decrypted.map(|(value, _)| value))
}

/// Whether an ordinary `parent` decrypts the value. For a preview, which has no transaction.
pub(crate) fn is_readable(parent: &KeyRecord, stored: &StoredKeyRecord) -> bool {
    let Some(envelope) = Envelope::parse(&stored.ciphertext) else { return false };
    let context = value_context(stored.id.to_string());
    let versions = parent.versions_numbered(envelope.header.version);
    let mut materials = versions.filter_map(|version| version.material.as_ref()?.symmetric());
    materials.any(|material| envelope.decrypt(material, &context).is_some())
}
