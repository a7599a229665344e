//! The grants that count for a check.

use conclave_policy::{Grant, without_role_path};

use super::check::Check;
use super::subject::Subject;
use crate::engine::plan::DecideError;
use crate::engine::txn_builder::TxnBuilder;
use crate::model::aws_enum::AwsEnum;
use crate::model::grant::{GrantId, GrantOperation};
use crate::model::identity::session::is_own_grant;
use crate::model::records::GrantRecord;

impl Check {
    /// Finds a grant that covers the check. A grant allows nothing for its own issuer. Otherwise,
    /// every key administrator could use every key.
    pub(super) fn find_grant(
        &self,
        txn: &mut TxnBuilder<'_>,
        subject: &Subject,
    ) -> Result<Option<GrantId>, DecideError> {
        let name = self.action.strip_prefix("kms:");
        let operation = GrantOperation::ALL.iter().find(|known| Some(known.name()) == name);
        let (Some(key), Some(operation)) = (self.key(), operation) else { return Ok(None) };
        let identities = self.identities(txn, subject);
        let facts = self.facts(txn, subject);
        if *operation == GrantOperation::RetireGrant {
            let Some(Ok(id)) = facts.list("GrantId").first().map(|id| GrantId::parse(id)) else {
                return Ok(None);
            };
            let grant =
                txn.reads.grant_of_key(key.id, id)?.filter(|it| may_retire(it, &identities));
            return Ok(grant.map(|grant| grant.public_id()));
        }
        let context = facts.encryption_context();
        let child = Grant {
            operations: &facts.list("Operations"),
            context_equals: &facts.parameters("EncryptionContextEquals."),
            context_subset: &facts.parameters("EncryptionContextSubset."),
        };
        txn.reads.find_grant(key, &identities, |stored| {
            let grant = Grant {
                operations: &stored.operations.names(),
                context_equals: &stored.context_equals,
                context_subset: &stored.context_subset,
            };
            !is_own_grant(&stored.issuer, txn.domain, &txn.entry)
                && match operation {
                    GrantOperation::CreateGrant => grant.allows_delegation(&child),
                    _ => grant.allows(operation.name(), &context),
                }
        })
    }

    /// Whether a grant of the key names the caller, as the grantee or as the retiring principal of
    /// the grant in the request.
    pub(super) fn has_any_grant(
        &self,
        txn: &mut TxnBuilder<'_>,
        subject: &Subject,
    ) -> Result<bool, DecideError> {
        let Some(key) = self.key() else { return Ok(false) };
        let identities = self.identities(txn, subject);
        Ok(txn.reads.find_grant(key, &identities, |_| true)?.is_some()
            || self.find_grant(txn, subject)?.is_some())
    }

    /// The ARNs under which a grant can name the caller. Only a foreign account can be named whole.
    fn identities(&self, txn: &TxnBuilder<'_>, subject: &Subject) -> Vec<String> {
        let domain = subject.domain(txn.domain);
        let mut identities = vec![domain.principal_arn(&subject.principal.name)];
        identities.extend(subject.role_names.iter().map(|role| domain.role_arn(role)));
        identities.extend(self.other_account.is_some().then(|| domain.root_arn()));
        identities
    }
}

/// The retiring principal may retire a grant, and the grantee may if the grant says so.
fn may_retire(grant: &GrantRecord, identities: &[String]) -> bool {
    let is_caller = |arn: &str| identities.iter().any(|own| without_role_path(arn) == **own);
    grant.retiring.as_deref().is_some_and(is_caller)
        || is_caller(&grant.grantee) && grant.operations.contains(GrantOperation::RetireGrant)
}
