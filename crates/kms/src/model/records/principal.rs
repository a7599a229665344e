//! The record of a principal: a client, identified by the name in its certificate.

use conclave_crypto::Secret;
use conclave_proto::{record, v1};
use prost::Message;

use super::encoding::RecordError;
use crate::model::access_key::{AccessKey, AccessKeyId};
use crate::model::principal::{PrincipalName, Role, Roles};

/// The roles and the access keys for the name in a client certificate.
#[derive(Debug)]
pub(crate) struct PrincipalRecord {
    pub(crate) name: String,
    pub(crate) roles: Roles,
    pub(crate) created_ms: u64,
    pub(crate) access_keys: Vec<AccessKey>,
}

impl PrincipalRecord {
    pub(crate) fn decode(plaintext: &Secret) -> Result<Self, RecordError> {
        let stored = record::Principal::decode(plaintext.expose())?;
        let role = |role: &i32| Role::from_proto(*role).ok_or(RecordError::Role { found: *role });
        let mut access_keys = Vec::new();
        for record::AccessKey { id, secret, created_ms } in stored.access_keys {
            let id = AccessKeyId(id.try_into().map_err(|_| RecordError::Id)?);
            access_keys.push(AccessKey { id, secret: Secret::from_vec(secret), created_ms });
        }
        Ok(Self {
            name: stored.name,
            roles: Roles::new(stored.roles.iter().map(role).collect::<Result<_, _>>()?),
            created_ms: stored.created_ms,
            access_keys,
        })
    }

    /// Encodes the record with other roles or access keys.
    pub(crate) fn encode_with<'a>(
        &self,
        roles: &Roles,
        access_keys: impl IntoIterator<Item = &'a AccessKey>,
    ) -> Secret {
        let stored_key = |key: &AccessKey| record::AccessKey {
            id: key.id.0.to_vec(),
            secret: key.secret.expose().to_vec(),
            created_ms: key.created_ms,
        };
        let access_keys = access_keys.into_iter().map(stored_key).collect();
        let stored =
            record::Principal { access_keys, ..stored(&self.name, roles, self.created_ms) };
        Secret::from_vec(stored.encode_to_vec())
    }

    pub(crate) fn access_key(&self, id: AccessKeyId) -> Option<&AccessKey> {
        self.access_keys.iter().find(|key| key.id == id)
    }

    /// The description for responses, without secrets.
    pub(crate) fn info(&self) -> v1::PrincipalInfo {
        let key_info = |key: &AccessKey| v1::AccessKeyInfo {
            access_key_id: key.id.to_string(),
            created_ms: key.created_ms,
        };
        v1::PrincipalInfo {
            name: self.name.clone(),
            roles: self.roles.names(),
            created_ms: self.created_ms,
            access_keys: self.access_keys.iter().map(key_info).collect(),
        }
    }
}

/// Encodes the record of a new principal. Initialization writes this format too.
pub fn encode_principal(name: &PrincipalName, roles: &Roles, created_ms: u64) -> Vec<u8> {
    stored(name.as_str(), roles, created_ms).encode_to_vec()
}

fn stored(name: &str, roles: &Roles, created_ms: u64) -> record::Principal {
    let roles = roles.as_slice().iter().map(|role| role.to_proto() as i32).collect();
    record::Principal { name: name.to_owned(), roles, created_ms, access_keys: Vec::new() }
}
