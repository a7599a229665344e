//! The record of a principal: a client, identified by the name in its certificate.

use conclave_crypto::Secret;
use conclave_proto::record;
use prost::Message;

use super::encoding::RecordError;
use crate::model::principal::{PrincipalName, Role, Roles};

/// The roles for the name in a client certificate.
#[derive(Debug)]
pub(crate) struct PrincipalRecord {
    pub(crate) name: String,
    pub(crate) roles: Roles,
    pub(crate) created_ms: u64,
}

impl PrincipalRecord {
    pub(crate) fn decode(plaintext: &Secret) -> Result<Self, RecordError> {
        let stored = record::Principal::decode(plaintext.expose())?;
        let role = |role: &i32| Role::from_proto(*role).ok_or(RecordError::Role { found: *role });
        Ok(Self {
            name: stored.name,
            roles: Roles::new(stored.roles.iter().map(role).collect::<Result<_, _>>()?),
            created_ms: stored.created_ms,
        })
    }
}

/// Encodes the record of a principal. Initialization writes this format too.
pub fn encode_principal(name: &PrincipalName, roles: &Roles, created_ms: u64) -> Vec<u8> {
    let roles = roles.as_slice().iter().map(|role| role.to_proto() as i32).collect();
    record::Principal { name: name.as_str().to_owned(), roles, created_ms }.encode_to_vec()
}
