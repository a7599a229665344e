//! The tokens with which the first operators of a new account enrol.
//!
//! Only CreateAccount makes them, so the first account can never enrol anybody into an account that
//! has keys. They do not fit into its idempotency record, so CreateEnrolmentToken hands them out.

use conclave_audit::parameters::PERSON_KEY;
use conclave_proto::record;

use super::common::{ActiveCa, own_certificate, put_family};
use super::people::require_kind;
use super::token_seed::{LIFETIME_SECONDS_MAX, TokenSeed, with_origin};
use crate::model::access::{BuiltInRole, TokenKind, join_fingerprints};
use crate::model::certificate_family::CertificateFamily;
use crate::model::records::{entry_record_id, new_certificate_entry};
use crate::operations::prelude::*;

/// The name of each operator, with the fingerprint of their key.
#[derive(Debug)]
pub(crate) struct FirstOperators(Vec<(String, Vec<u8>)>);

impl FirstOperators {
    /// `None` if the operators get their certificates from the offline CA. `names` are checked.
    pub(crate) fn parse(
        names: Vec<String>,
        keys: Vec<Vec<u8>>,
    ) -> Result<Option<Self>, MarkRefusal> {
        if keys.is_empty() {
            return Ok(None);
        }
        let is_unfit = |position: usize| {
            keys[position].len() != 32 || keys[..position].contains(&keys[position])
        };
        if keys.len() != names.len() || (0..keys.len()).any(is_unfit) {
            return Err(MarkRefusal::OperatorKeys);
        }
        Ok(Some(Self(names.into_iter().zip(keys).collect())))
    }

    /// The rules for the token of a person apply, so the domain's approvers must agree too.
    pub(crate) fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.put(PERSON_KEY, &join_fingerprints(self.0.iter().map(|(_, key)| key)));
        for (name, _) in &self.0 {
            for action in
                [Action::CreateEnrolmentToken, Action::CreatePrincipal, Action::SetPrincipalMark]
            {
                audit.require_action(action.policy_name(), Target::Principal(name.clone()));
            }
        }
    }

    pub(crate) fn check(txn: &mut TxnBuilder<'_>) -> Result<(), Abort> {
        own_certificate(txn)?;
        ActiveCa::read(txn)?;
        require_kind(txn, TokenKind::FirstOperators)
    }

    pub(crate) fn put_tokens(&self, txn: &mut TxnBuilder<'_>) -> Result<(), Abort> {
        let ca = ActiveCa::read(txn)?;
        let mut serials = Vec::new();
        for (name, key) in &self.0 {
            let seed = derive_operator_seed(txn, name, key)?;
            let (_, issued) = seed.sign(txn, &ca, txn.now_ms, LIFETIME_SECONDS_MAX)?;
            let terms = record::EnrolmentTerms {
                roles: vec![BuiltInRole::Operator.name().to_owned()],
                person_key_sha256: key.clone(),
                is_for_first_operator: true,
                ..Default::default()
            };
            let token = Some(with_origin(txn, &ca, terms)?);
            let entry =
                record::CertificateEntry { token, ..new_certificate_entry(&issued.identity) };
            let mut family = CertificateFamily::default();
            family.add(&issued.identity, None);
            put_family(txn, &seed.lineage, &family);
            txn.put_certificate_entry(entry_record_id(&seed.lineage), &entry)?;
            serials.push(entry.serial);
        }
        txn.add_parameter("TokenSerials", serials.join(","));
        Ok(())
    }
}

pub(super) fn derive_operator_seed(
    txn: &mut TxnBuilder<'_>,
    name: &str,
    key_sha256: &[u8],
) -> Result<TokenSeed, Abort> {
    let input = format!("first-operator {name} {}", hex::encode(key_sha256));
    TokenSeed::derive(txn, name, &[input.as_bytes()])
}
