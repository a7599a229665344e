//! Which details of its account's keys a caller may read, for one turn of a search or a listing.
//!
//! Each answer equals the decision of the detail's own operation, called with the key's id and
//! without approvals. The inputs come from the key's outline, so most answers need no decryption.

use std::collections::BTreeMap;
use std::sync::Arc;

use conclave_policy::{Outcome, Policies, Policy};

use super::check::{Check, evaluate_all, read_meaning};
use super::evaluation::Evaluation;
use super::subject::Subject;
use crate::engine::catalog::{Allowance, KeyOutline};
use crate::engine::plan::DecideError;
use crate::engine::txn_builder::{Abort, TxnBuilder};
use crate::model::access::{BuiltInRole, Facts};
use crate::model::action::Action;
use crate::model::records::KeyPolicyRecord;
use crate::model::refusal::Refusal;

/// The cost of an evaluation, beyond its comparisons.
const EVALUATION_STEPS: usize = 250;

/// A part of what is known about a key, with a right of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum KeyDetail {
    Metadata,
    Tags,
    LastUse,
    Policy,
    Grants,
    RotationStatus,
    Rotations,
}

impl KeyDetail {
    pub(crate) fn action(self) -> Action {
        match self {
            Self::Metadata => Action::DescribeKey,
            Self::Tags => Action::ListResourceTags,
            Self::LastUse => Action::GetKeyLastUsage,
            Self::Policy => Action::GetKeyPolicy,
            Self::Grants => Action::ListGrants,
            Self::RotationStatus => Action::GetKeyRotationStatus,
            Self::Rotations => Action::ListKeyRotations,
        }
    }
}

/// A detail, and the digest of a stored key policy.
type PolicyCase = (KeyDetail, Option<[u8; 32]>);

pub(crate) struct DetailRights {
    subject: Subject,
    default_policy: Arc<KeyPolicyRecord>,
    /// Whether k operators have lent the caller the role that repairs key policies.
    repairs_policies: bool,
    /// The outcome for all keys with the same policy. `None` if it can differ between them.
    outcomes: BTreeMap<PolicyCase, Option<Outcome>>,
    /// As in AWS KMS, this right covers all aliases, and key policies have no say.
    pub(crate) may_list_aliases: bool,
}

impl DetailRights {
    /// Reads the caller of a request that is authorized.
    pub(crate) fn read(txn: &mut TxnBuilder<'_>) -> Result<Self, Abort> {
        let Some(subject) = Subject::read(txn)? else {
            return Err(Refusal::UnknownPrincipal { name: txn.caller.principal.clone() }.into());
        };
        let aliases = Check::new(Action::ListAliases.policy_name(), "*".to_owned());
        Ok(Self {
            may_list_aliases: is_allowed(txn, &subject, aliases)?,
            default_policy: txn.cache.default_key_policy(txn.domain),
            repairs_policies: subject.has_from_operators(BuiltInRole::KeyAdministrator, txn.now_ms),
            outcomes: BTreeMap::new(),
            subject,
        })
    }

    pub(crate) fn allows(
        &mut self,
        txn: &mut TxnBuilder<'_>,
        detail: KeyDetail,
        key: &KeyOutline,
        allowance: &mut Allowance,
    ) -> Result<bool, DecideError> {
        let case = (detail, key.policy.as_ref().map(|it| it.digest));
        let outcome = match self.outcomes.get(&case).copied() {
            Some(Some(outcome)) => outcome,
            Some(None) => self.evaluate(txn, detail, key, allowance)?,
            None => {
                let outcome = self.evaluate(txn, detail, key, allowance)?;
                let is_common = !self.depends_on_key(detail, key);
                self.outcomes.insert(case, is_common.then_some(outcome));
                outcome
            }
        };
        match outcome {
            Outcome::Allow => Ok(true),
            // No grant can name the operations of the other details.
            Outcome::ImplicitDeny(_) if detail == KeyDetail::Metadata => {
                self.has_grant_to_describe(txn, key, allowance)
            }
            Outcome::ImplicitDeny(_) | Outcome::ExplicitDeny(_) => Ok(false),
        }
    }

    fn key_policy<'a>(&'a self, detail: KeyDetail, key: &'a KeyOutline) -> &'a Policy {
        let is_repair = self.repairs_policies && detail == KeyDetail::Policy;
        key.policy
            .as_ref()
            .filter(|_| !is_repair)
            .map_or(&self.default_policy.policy, |stored| &stored.policy)
    }

    fn depends_on_key(&self, detail: KeyDetail, key: &KeyOutline) -> bool {
        let action = detail.action().policy_name();
        self.key_policy(detail, key).depends_on_key(&action)
            || self.subject.identity_policies().iter().any(|it| it.policy.depends_on_key(&action))
    }

    /// The outcome without grants.
    fn evaluate(
        &self,
        txn: &mut TxnBuilder<'_>,
        detail: KeyDetail,
        key: &KeyOutline,
        allowance: &mut Allowance,
    ) -> Result<Outcome, DecideError> {
        let identity = self.subject.identity_policies();
        let key_policy = self.key_policy(detail, key);
        let all = identity.iter().map(|owner| owner.policy).chain([key_policy]);
        let policies = Policies {
            mode: self.subject.settings.mode,
            meaning: read_meaning(txn, all)?,
            key_policy: Some(key_policy),
            identity: &identity,
        };
        let domain = txn.domain;
        let check = Check::new(detail.action().policy_name(), domain.key_arn(key.id));
        let request = check.request(&domain.account, &self.subject);
        let facts =
            Facts { key: Some(key.facts(&domain.account)), ..check.facts(txn, &self.subject) };
        let context = facts.context(&policies.condition_keys(&request));
        let mut steps = EVALUATION_STEPS + key.bytes();
        let verdict = policies.evaluate_counting(&request, &context, None, &mut steps);
        allowance.spend(steps);
        Ok(verdict.outcome)
    }

    fn has_grant_to_describe(
        &self,
        txn: &mut TxnBuilder<'_>,
        key: &KeyOutline,
        allowance: &mut Allowance,
    ) -> Result<bool, DecideError> {
        let grants = txn.reads.unguarded_grant_count(key.id);
        if grants == 0 {
            return Ok(false);
        }
        allowance.spend(Allowance::DECRYPTION * (grants + self.subject.role_names.len()));
        allowance.spend(key.policy.as_ref().map_or(0, |it| Allowance::POLICY_BYTE * it.text_bytes));
        let stored = txn.reads.unguarded_key(key.id, allowance)?;
        let action = Action::DescribeKey.policy_name();
        let check = Check::of_key(txn, &self.subject, action, stored.into())?;
        Ok(check.find_grant(txn, &self.subject)?.is_some())
    }
}

fn is_allowed(
    txn: &mut TxnBuilder<'_>,
    subject: &Subject,
    check: Check,
) -> Result<bool, DecideError> {
    Ok(evaluate_all(txn, subject, &[check], 0)?.iter().all(Evaluation::is_allowed))
}
