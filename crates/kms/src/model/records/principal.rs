//! The record of a principal: a client, identified by the name in its certificate.

#![expect(clippy::disallowed_methods, reason = "stores and loads access keys and TOTP secrets")]

use conclave_crypto::Secret;
use conclave_proto::{record, v1};
use prost::Message;

use super::encoding::{RecordError, stored_tags, tag_pairs};
use crate::model::access::{BuiltInRole, enrolment_info};
use crate::model::access_key::{AccessKey, AccessKeyId};
use crate::model::account::Account;
use crate::model::principal::{PrincipalName, Roles};
use crate::model::refusal::mark::MarkRefusal;

/// The roles, tags and credentials for the name in a client certificate.
#[derive(Debug, Default)]
pub(crate) struct PrincipalRecord {
    pub(crate) name: String,
    pub(crate) account: Account,
    /// The permanent roles, sorted. The list can name deleted roles.
    pub(crate) roles: Vec<String>,
    /// Sorted by key.
    pub(crate) tags: Vec<(String, String)>,
    /// Grows with each change of the roles or the tags. A change voids the principal's approvals.
    pub(crate) rights_version: u64,
    pub(crate) created_ms: u64,
    /// When a token has last replaced all credentials of the name; 0: never.
    pub(crate) replaced_ms: u64,
    pub(crate) access_keys: Vec<AccessKey>,
    /// Includes expired and ended roles.
    temporary_roles: Vec<record::TemporaryRole>,
    /// The secret, and the state without the secret.
    pub(crate) totp: Option<(Secret, record::Totp)>,
    enrolment: Option<record::Enrolment>,
    /// Whether the principal has the mark of a person.
    pub(crate) marked: bool,
    pub(crate) mark_changed_ms: u64,
    /// The start of the present suspension; 0: none.
    pub(crate) suspended_ms: u64,
    /// Grows when a suspension begins or ends. A change ends the principal's consents.
    pub(crate) suspension_changes: u64,
}

impl PrincipalRecord {
    /// Returns `None` for the record of a deleted principal.
    pub(crate) fn decode(plaintext: &Secret) -> Result<Option<Self>, RecordError> {
        let stored = record::Principal::decode(plaintext.expose())?;
        let account = Account::from_stored(&stored.account)?;
        let mut access_keys = Vec::new();
        for record::AccessKey { id, secret, created_ms, certificate_serial, expires_ms } in
            stored.access_keys
        {
            let id = AccessKeyId(id.try_into().map_err(|_| RecordError::Id)?);
            let secret = Secret::from_vec(secret);
            access_keys.push(AccessKey { id, secret, created_ms, expires_ms, certificate_serial });
        }
        let split =
            |mut totp: record::Totp| (Secret::from_vec(std::mem::take(&mut totp.secret)), totp);
        Ok((!stored.deleted).then(|| Self {
            name: stored.name,
            account,
            roles: stored.roles,
            tags: tag_pairs(stored.tags),
            rights_version: stored.rights_version,
            created_ms: stored.created_ms,
            replaced_ms: stored.replaced_ms,
            access_keys,
            temporary_roles: stored.temporary_roles,
            totp: stored.totp.map(split),
            enrolment: stored.enrolment,
            marked: stored.marked,
            mark_changed_ms: stored.mark_changed_ms,
            suspended_ms: stored.suspended_ms,
            suspension_changes: stored.suspension_changes,
        }))
    }

    /// Stands in for the subject of temporary credentials, which has a single role and no record.
    pub(crate) fn of_subject(name: &str, role: &str) -> Self {
        Self { name: name.to_owned(), roles: vec![role.to_owned()], ..Self::default() }
    }

    /// Creates a copy for editing and writing back.
    pub(crate) fn to_stored(&self) -> record::Principal {
        let join = |(secret, totp): &(Secret, record::Totp)| record::Totp {
            secret: secret.expose().to_vec(),
            ..totp.clone()
        };
        record::Principal {
            name: self.name.clone(),
            account: self.account.to_stored(),
            roles: self.roles.clone(),
            tags: stored_tags(&self.tags),
            rights_version: self.rights_version,
            created_ms: self.created_ms,
            replaced_ms: self.replaced_ms,
            access_keys: self.access_keys.iter().map(stored_access_key).collect(),
            temporary_roles: self.temporary_roles.clone(),
            totp: self.totp.as_ref().map(join),
            deleted: false,
            enrolment: self.enrolment.clone(),
            marked: self.marked,
            mark_changed_ms: self.mark_changed_ms,
            suspended_ms: self.suspended_ms,
            suspension_changes: self.suspension_changes,
        }
    }

    /// Whether the principal may have come by an unbound token, whose creator can have kept the
    /// credential. Version 0.3 had only the first account, and recorded no enrolments.
    pub(crate) fn may_have_unbound_token(&self, marks_since_ms: u64) -> bool {
        match &self.enrolment {
            Some(enrolment) => !enrolment.is_bound,
            None => self.account.is_first() && self.created_ms < marks_since_ms,
        }
    }

    /// Refuses to give a principal that machines share the `part` of a person, such as "an operator".
    /// Only the share holders can give such a principal a mark, and their word counts.
    pub(crate) fn require_one_holder(&self, part: &'static str) -> Result<(), MarkRefusal> {
        match !self.marked && self.enrolment.as_ref().is_some_and(|it| it.has_machines) {
            true => Err(MarkRefusal::HasMachines { name: self.name.clone(), part }),
            false => Ok(()),
        }
    }

    /// Operators who have signed a mark before this time may have meant another holder of the name, or
    /// would undo the mark's removal.
    pub(crate) fn mark_approvals_since_ms(&self) -> u64 {
        let enrolled_ms = if self.enrolment.is_some() { self.created_ms } else { 0 };
        self.mark_changed_ms.max(self.replaced_ms).max(enrolled_ms)
    }

    pub(crate) fn access_key(&self, id: AccessKeyId) -> Option<&AccessKey> {
        self.access_keys.iter().find(|key| key.id == id)
    }

    /// The temporary roles in force at the Unix time.
    pub(crate) fn temporary_roles(
        &self,
        now_ms: u64,
    ) -> impl Iterator<Item = &record::TemporaryRole> {
        self.temporary_roles.iter().filter(move |role| !role.ended && now_ms < role.until_ms)
    }

    /// The permanent roles, and the temporary roles in force at the Unix time; sorted and distinct.
    pub(crate) fn role_names(&self, now_ms: u64) -> Vec<&String> {
        let mut names: Vec<&String> = self.roles.iter().collect();
        names.extend(self.temporary_roles(now_ms).map(|held| &held.role));
        names.sort();
        names.dedup();
        names
    }

    /// Whether k operators have given the principal this role. They could rebuild the root key, so
    /// neither missing approvers nor a key policy can keep the role from its own duties.
    pub(crate) fn has_from_operators(&self, role: BuiltInRole, now_ms: u64) -> bool {
        self.temporary_roles(now_ms).any(|held| held.by_operators && held.role == role.name())
    }

    /// Whether a suspension is in force. The role `operator` from k operators overrides it, because
    /// an attacker can suspend everybody who could end it.
    pub(crate) fn is_stopped(&self, now_ms: u64) -> bool {
        self.suspended_ms != 0 && !self.has_from_operators(BuiltInRole::Operator, now_ms)
    }

    /// Whether the principal has proved a TOTP code once.
    pub(crate) fn has_mfa(&self) -> bool {
        self.totp.as_ref().is_some_and(|(_, totp)| totp.last_step != 0)
    }

    /// The description for responses, without secrets.
    pub(crate) fn info(&self, now_ms: u64) -> v1::PrincipalInfo {
        let key_info = |key: &AccessKey| v1::AccessKeyInfo {
            access_key_id: key.id.to_string(),
            created_ms: key.created_ms,
            expires_ms: key.expires_ms,
        };
        let role_info = |role: &record::TemporaryRole| v1::TemporaryRoleInfo {
            role: role.role.clone(),
            until_ms: role.until_ms,
            reason: role.reason.clone(),
        };
        v1::PrincipalInfo {
            name: self.name.clone(),
            roles: self.roles.clone(),
            created_ms: self.created_ms,
            access_keys: self.access_keys.iter().map(key_info).collect(),
            tags: self.tags.iter().cloned().collect(),
            temporary_roles: self.temporary_roles(now_ms).map(role_info).collect(),
            has_mfa: self.has_mfa(),
            enrolment: self.enrolment.as_ref().map(enrolment_info),
            suspended_ms: self.suspended_ms,
            is_suspension_overridden: self.suspended_ms != 0 && !self.is_stopped(now_ms),
            marked: self.marked,
        }
    }
}

pub(crate) fn stored_access_key(key: &AccessKey) -> record::AccessKey {
    let (id, secret) = (key.id.0.to_vec(), key.secret.expose().to_vec());
    let certificate_serial = key.certificate_serial.clone();
    record::AccessKey {
        id,
        secret,
        created_ms: key.created_ms,
        certificate_serial,
        expires_ms: key.expires_ms,
    }
}

/// Encodes the record of a new principal. Initialization writes this format too.
pub fn encode_principal(name: &PrincipalName, roles: &Roles, created_ms: u64) -> Vec<u8> {
    let (name, roles) = (name.as_str().to_owned(), roles.names().to_vec());
    record::Principal { name, roles, created_ms, ..Default::default() }.encode_to_vec()
}
