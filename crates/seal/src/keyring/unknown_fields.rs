//! Keeps the fields of a newer version in the records that a txn overwrites.
//!
//! The server calls [`keep_unknown_fields`] for every txn, between the decision and the proposal.
//! So no other code has to think of unknown fields. [`UnknownFields`] has the rules.

#![expect(clippy::disallowed_methods, reason = "copies newer fields between decrypted records")]

use conclave_crypto::{Entropy, Secret};
use conclave_proto::schema::Schema;
use conclave_proto::unknown_fields::UnknownFields;
use conclave_store::{Kind, ReadError, RecordId, TxnBody, View, WriteOp};

use super::{Keyring, RecordError};

/// Adds the unknown fields of the records in `view` to the writes that replace these records.
///
/// # Errors
/// If an overwritten record cannot be read. The txn must not be proposed then.
pub fn keep_unknown_fields(
    body: &mut TxnBody,
    view: &dyn View,
    keyring: Option<&Keyring>,
    entropy: &mut dyn Entropy,
) -> Result<(), RewriteError> {
    // The keyring may be older than the view. The txn will then conflict, and needs no repair.
    let domain_keys = RecordId::singleton(Kind::DomainKeys);
    let is_stale = body.guards.get(&domain_keys).is_some_and(|it| *it != view.guard(&domain_keys));
    for write in &mut body.writes {
        let WriteOp::Put { blob, .. } = &mut write.op else { continue };
        let record = write.record;
        let Some(old) = view.blob(&record)? else { continue };
        let schema = record_schema(record.kind()).ok_or(RewriteError::NoSchema { record })?;
        if record.kind().is_public() {
            if let Some(merged) =
                UnknownFields::find(schema, &old).and_then(|it| it.copy_into(blob))
            {
                *blob = merged;
            }
        } else if !is_stale {
            let keyring = keyring.ok_or(RewriteError::Sealed)?;
            // Garbage from a stolen member must not block the write that removes the garbage.
            let Ok(old) = keyring.decrypt_record(&record, &old) else { continue };
            let Some(unknown) = UnknownFields::find(schema, old.expose()) else { continue };
            if let Some(merged) = unknown.copy_into(keyring.decrypt_record(&record, blob)?.expose())
            {
                *blob = keyring.encrypt_secret_record(&record, &Secret::from_vec(merged), entropy);
            }
        }
    }
    Ok(())
}

/// The message in the records of a kind. The message has the name of the kind, with a few
/// exceptions.
pub fn record_schema(kind: Kind) -> Option<&'static Schema> {
    let name = match kind {
        Kind::IndexKey | Kind::AuditKey | Kind::AuditSigningKey => "record.v1.SecretKey",
        Kind::Approval => "record.v1.ApprovalRequest",
        Kind::AuditCursors => "audit.v1.AuditCursor",
        kind => &format!("record.v1.{kind:?}"),
    };
    Schema::find(&format!("conclave.{name}"))
}

/// A txn could erase the fields of a newer version.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages are the documentation")]
pub enum RewriteError {
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Decrypt(#[from] RecordError),
    #[error("this node was sealed meanwhile; retry on an open node")]
    Sealed,
    /// A bug in [`record_schema`].
    #[error("this version names no protobuf message for record {record}")]
    NoSchema { record: RecordId },
}
