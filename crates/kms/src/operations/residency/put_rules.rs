//! PutResidencyRules: replaces all residency rules.
//!
//! The decision itself verifies the operators' approvals. So guards cover the operator key, and
//! approvals with replaced shares cannot commit.

use conclave_audit::parameters::OPERATORS;
use conclave_proto::record;
use conclave_proto::seal::SignedApproval;
use conclave_seal::approval;

use crate::engine::reads::{Reads, key_record_id, tombstone_record_id};
use crate::model::key_ref::AliasName;
use crate::model::refusal::bounds::check_len;
use crate::model::refusal::residency::ResidencyRefusal;
use crate::model::replication::LinkState;
use crate::model::residency::{Loosening, Rule, RuleChange, Rules};
use crate::operations::prelude::*;
use crate::operations::replication::start_pass;

#[derive(Debug)]
pub(crate) struct PutResidencyRules {
    /// With the version that the rules shall replace.
    rules: Rules,
    approvals: Vec<SignedApproval>,
}

impl PutResidencyRules {
    pub(crate) fn parse(request: v1::PutResidencyRulesRequest) -> Result<Self, Refusal> {
        let residency = request.residency.ok_or(Invalid::Missing { field: "residency" })?;
        check_len("approvals", request.approvals.len(), 0, approval::APPROVALS_MAX, "")?;
        let rules = Rules::parse(residency.version, &residency.rules)?;
        Ok(Self { rules, approvals: request.approvals })
    }

    fn new_version(&self) -> u64 {
        self.rules.version().saturating_add(1)
    }

    fn check_approvals(
        &self,
        txn: &mut TxnBuilder<'_>,
        change: &RuleChange,
        loosening: &Loosening,
    ) -> Result<(), Abort> {
        let (operator_key, since_ms) = txn.reads.operator_key()?;
        let (action, domain) = (change.to_action(), txn.keyring.domain());
        let period = (since_ms, txn.now_ms);
        let checked = approval::check(&action, &self.approvals, domain, &operator_key, period);
        let operators = checked.map_err(|source| {
            Refusal::from(ResidencyRefusal::NotApproved {
                loosening: loosening.to_string(),
                source,
            })
        })?;
        txn.add_parameter(OPERATORS, join(operators));
        Ok(())
    }
}

impl Operation for PutResidencyRules {
    fn action(&self) -> Action {
        Action::PutResidencyRules
    }

    /// Records all rules in full, so the audit log alone shows the pins of each key at each time.
    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.put("Version", &self.new_version().to_string());
        audit.put("Rules", &join(self.rules.iter().map(Rule::name)));
        for rule in self.rules.iter() {
            let name = |field: &str| format!("Rule.{}.{field}", rule.name);
            audit.put(&name("Regions"), &join(&rule.regions));
            audit.put_non_empty(&name("Keys"), &join(rule.keys.keys()));
            audit.put_non_empty(&name("Except"), &join(rule.except.keys()));
            if let Some((key, value)) = &rule.tag {
                audit.put(&name("TagKey"), key);
                audit.put(&name("TagValue"), value);
            }
            if rule.keep_out {
                audit.put(&name("KeepOut"), "true");
            }
        }
    }
}

impl WriteOperation for PutResidencyRules {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        txn.require(Feature::ResidencyRules)?;
        let current = Rules::clone(&*txn.reads.residency()?);
        if current.version() != self.rules.version() {
            return Err(Refusal::Conflict.into());
        }
        let change = RuleChange { current, next: self.rules.clone() };
        change.check_coverage(&txn.reads.allowed_regions()?).map_err(Refusal::from)?;
        for rule in change.next.iter() {
            check_listed_keys(&mut txn.reads, rule, change.current.get(&rule.name))?;
        }
        // The search ends at the first key without a tombstone, so at most one guard is added.
        let loosening = change.find_loosening(|key| {
            txn.reads.unguarded_is_destroyed(key)
                || txn.reads.guard(tombstone_record_id(key)).is_some()
        });
        if let Some(loosening) = loosening {
            self.check_approvals(txn, &change, &loosening)?;
        }
        let stored = record::Residency { version: self.new_version(), ..self.rules.to_record() };
        txn.put_message(Reads::RESIDENCY, &stored);
        // A pass attaches the names of new pins to the keys, and sends what a rule has held back.
        for link in txn.reads.links()?.iter().filter(|link| link.state != LinkState::Removed) {
            start_pass(txn, link.name());
        }
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::PutResidencyRules(v1::PutResidencyRulesResponse {})
    }
}

/// Checks that the keys of `rule` were created, and that a new alias tells approvers the truth.
///
/// A transaction has too few guards for all listed keys. A success needs none: a created key stays
/// created, and an alias only describes the past. A refusal guards its cause.
fn check_listed_keys(reads: &mut Reads<'_>, rule: &Rule, old: Option<&Rule>) -> Result<(), Abort> {
    let is_stored = |listed| old.is_some_and(|old| old.listed_keys().any(|it| it == listed));
    for (id, alias) in rule.listed_keys().filter(|listed| !is_stored(*listed)) {
        let (rule, key) = (rule.name.clone(), id.to_string());
        if !reads.unguarded_was_created(id) {
            reads.guard(key_record_id(id));
            return Err(Refusal::from(ResidencyRefusal::UnknownKey { rule, key }).into());
        }
        if alias.is_empty() {
            continue;
        }
        let name = AliasName::parse(alias)?;
        if reads.unguarded_alias_target(&name)? != Some(id) {
            reads.guard(reads.alias_record_id(&name));
            let alias = alias.to_owned();
            return Err(Refusal::from(ResidencyRefusal::WrongAlias { rule, alias, key }).into());
        }
    }
    Ok(())
}

fn join(items: impl IntoIterator<Item = impl ToString>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(",")
}
