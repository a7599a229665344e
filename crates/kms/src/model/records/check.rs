//! Checks a record that a tool writes, before a node depends on the record.

use conclave_crypto::Secret;
use conclave_store::Kind;

use super::alias::AliasRecord;
use super::encoding::RecordError;
use super::grant::GrantRecord;
use super::key::KeyRecord;
use super::key_policy::KeyPolicyRecord;
use super::principal::PrincipalRecord;

/// Decodes a key, an alias, a principal, a key policy or a grant as a request would. Other kinds
/// pass unchecked.
///
/// # Errors
/// If a request that reads the record would fail.
pub fn check_record(kind: Kind, plaintext: &Secret) -> Result<(), RecordError> {
    match kind {
        Kind::Key => KeyRecord::decode(plaintext).map(drop),
        Kind::Alias => AliasRecord::decode(plaintext).map(drop),
        Kind::Principal => PrincipalRecord::decode(plaintext).map(drop),
        Kind::KeyPolicy => KeyPolicyRecord::decode(plaintext).map(drop),
        Kind::Grant => GrantRecord::decode(plaintext).map(drop),
        _ => Ok(()),
    }
}
