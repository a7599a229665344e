//! GetResidencyRules: returns the rules, after a ReadIndex.
//!
//! The operation also resolves names of keys, because an operator may not call DescribeKey, and
//! because no key policy may hide a key from a rule. The rules bind all accounts, so an id or the
//! ARN of a key resolves in any account.

use std::collections::{BTreeMap, BTreeSet};

use crate::model::key_ref::KeyName;
use crate::model::refusal::bounds::check_len;
use crate::model::residency::{LISTED_KEYS_MAX, Rule};
use crate::operations::prelude::*;

#[derive(Debug)]
pub(crate) struct GetResidencyRules {
    /// By the name in the request.
    keys: BTreeMap<String, KeyRef>,
}

impl GetResidencyRules {
    pub(crate) fn parse(request: v1::GetResidencyRulesRequest) -> Result<Self, Refusal> {
        check_len("keys", request.keys.len(), 0, LISTED_KEYS_MAX, "; pin many keys by a tag")?;
        let mut keys = BTreeMap::new();
        for name in request.keys {
            let key = KeyRef::parse(&name)?;
            keys.insert(name, key);
        }
        Ok(Self { keys })
    }
}

impl Operation for GetResidencyRules {
    fn action(&self) -> Action {
        Action::GetResidencyRules
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.put("ResolvedKeys", &self.keys.len().to_string());
    }
}

impl ReadOperation for GetResidencyRules {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let rules = txn.reads.residency()?;
        let mut named: BTreeSet<_> =
            rules.iter().flat_map(Rule::listed_keys).map(|(id, _)| id).collect();
        let mut key_ids = BTreeMap::new();
        for (name, key) in &self.keys {
            if let Some(id) = resolve(txn, key)? {
                key_ids.insert(name.clone(), id.to_string());
                named.insert(id);
            }
        }
        named.retain(|id| txn.reads.unguarded_is_destroyed(*id));
        Ok(Response::GetResidencyRules(v1::GetResidencyRulesResponse {
            residency: Some(rules.to_record()),
            allowed_regions: txn.reads.allowed_regions()?.into_iter().collect(),
            key_ids,
            destroyed_key_ids: named.iter().map(KeyId::to_string).collect(),
        }))
    }
}

fn resolve(txn: &mut TxnBuilder<'_>, key: &KeyRef) -> Result<Option<KeyId>, DecideError> {
    if txn.check_domain(key).is_err() {
        // A rule stores an alias without its account.
        let key = txn.unguarded(|txn| txn.find_foreign_key(key, |_| !key.is_alias()))?;
        return Ok(key.map(|key| key.id));
    }
    match &key.name {
        KeyName::Id(id) => Ok(txn.reads.unguarded_was_created(*id).then_some(*id)),
        KeyName::Alias(alias) => txn.reads.unguarded_alias_target(alias),
        KeyName::Unassigned(_) => Ok(None),
    }
}
