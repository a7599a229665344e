//! PutKeyPolicy: replaces the policy of a key. CreateKey shares the checks.

use std::collections::BTreeSet;

use conclave_policy::{Policy, Principal};

use crate::engine::authorize::check_lockout;
use crate::engine::reads::{key_policy_record_id, key_record_id};
use crate::model::records::KeyPolicyRecord;
use crate::operations::access::unknown_names::Names;
use crate::operations::level::check_policy_level;
use crate::operations::prelude::*;
use crate::params::{PolicyDocument, PolicyName};

#[derive(Debug)]
pub(crate) struct PutKeyPolicy {
    key: KeyRef,
    policy: PolicyDocument,
    bypass_lockout_check: bool,
}

impl PutKeyPolicy {
    pub(crate) fn parse(request: v1::PutKeyPolicyRequest) -> Result<Self, Refusal> {
        let key = KeyRef::parse_id(&request.key_id)?;
        PolicyName::parse(&request.policy_name)?;
        Ok(Self {
            key,
            policy: PolicyDocument::parse(request.policy)?,
            bypass_lockout_check: request.bypass_policy_lockout_safety_check,
        })
    }
}

impl Operation for PutKeyPolicy {
    fn action(&self) -> Action {
        Action::PutKeyPolicy
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key(&self.key);
        describe_policy(audit, &self.policy, self.bypass_lockout_check);
    }
}

impl WriteOperation for PutKeyPolicy {
    /// Works in every key state. The policy of a key pending deletion still says who may cancel the
    /// deletion.
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let key = txn.find_key(&self.key)?;
        annotate_replaced_policy(txn, &key)?;
        put_policy(txn, key.id, &self.policy, self.bypass_lockout_check)?;
        let warning = Names::in_policy(Some(self.policy.policy()), txn.domain).find_unknown(txn)?;
        Ok(WriteOutcome { warning, ..WriteOutcome::empty(txn.now_ms) })
    }

    fn response(&self, outcome: &WriteOutcome, domain: &DomainInfo) -> Response {
        let unknown_names = Names::in_policy(Some(self.policy.policy()), domain).unknown(outcome);
        Response::PutKeyPolicy(v1::PutKeyPolicyResponse { unknown_names })
    }
}

/// Validates and writes a key policy. The policy must name no unknown account, and must let the
/// caller change the policy again, unless the caller bypasses the lockout check.
pub(crate) fn put_policy(
    txn: &mut TxnBuilder<'_>,
    key: KeyId,
    document: &PolicyDocument,
    bypass_lockout_check: bool,
) -> Result<(), Abort> {
    let policy = document.policy();
    check_in_domain(txn, policy)?;
    if !bypass_lockout_check {
        check_lockout(txn, (txn.domain, key), policy)?;
    }
    let record = key_policy_record_id(key);
    txn.put_child(key_record_id(key), record, &KeyPolicyRecord::encode(document.text()));
    Ok(())
}

/// Refuses a key policy that needs a higher feature level, or names an account that the domain lacks.
pub(crate) fn check_in_domain(txn: &mut TxnBuilder<'_>, policy: &Policy) -> Result<(), Abort> {
    check_policy_level(txn, policy)?;
    let mut known = BTreeSet::new();
    for id in policy.principals().filter_map(Principal::account) {
        if txn.knows_account(*id)? {
            known.insert(*id);
        }
    }
    policy.check_accounts(|id| known.contains(&id)).map_err(Refusal::from)?;
    Ok(())
}

/// Adds the key's present policy to the audit entry of the request that ends the policy's use.
pub(crate) fn annotate_replaced_policy(
    txn: &mut TxnBuilder<'_>,
    key: &KeyRecord,
) -> Result<(), Abort> {
    let stored = txn.reads.key_policy(key.id)?;
    let policy =
        stored.unwrap_or_else(|| txn.cache.default_key_policy(&txn.domain_of(key.account)));
    txn.annotations.add_replaced_policy(None, &policy.text);
    Ok(())
}

/// Adds the default policy to the audit entry of a new key without a policy of its own.
pub(crate) fn annotate_default_policy(txn: &mut TxnBuilder<'_>) {
    let policy = txn.cache.default_key_policy(txn.domain);
    txn.annotations.add_default_policy(&policy.text, policy.digest());
}

pub(crate) fn describe_policy(
    audit: &mut AuditFields<'_>,
    document: &PolicyDocument,
    bypassed: bool,
) {
    audit.put_document("PolicySha256", document.text());
    if bypassed {
        audit.put("BypassPolicyLockoutSafetyCheck", "true");
    }
}
