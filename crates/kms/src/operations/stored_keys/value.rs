//! The value of a stored key, as a ciphertext under its parent.

use conclave_crypto::Secret;

use crate::ciphertext::Envelope;
use crate::model::stored_key::StoredKeyRecord;
use crate::operations::prelude::*;

/// The only name in the encryption context of a value. Its value is the id of the stored key.
pub const CONTEXT_NAME: &str = "conclave:stored-key";

pub(super) fn value_context(id: String) -> EncryptionContext {
    EncryptionContext::parse([(CONTEXT_NAME.to_owned(), id)]).expect("a short pair is a context")
}

/// `None` unless a version of `parent` with material has encrypted the value. Checks neither the
/// state of the parent nor the caller.
pub(crate) fn decrypt_value(parent: &KeyRecord, stored: &StoredKeyRecord) -> Option<Secret> {
    let envelope = Envelope::parse(&stored.ciphertext)?;
    let context = value_context(stored.id.to_string());
    let versions = parent.versions_numbered(envelope.header.version);
    let mut materials = versions.filter_map(|version| version.material.as_ref()?.symmetric());
    materials.find_map(|material| envelope.decrypt(material, &context))
}
