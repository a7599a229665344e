//! Judges one key by the residency rules.

use std::collections::BTreeSet;

use crate::model::records::KeyTags;
use crate::model::replication::Replication;
use crate::model::residency::{Regions, Rules};
use crate::operations::prelude::*;
use crate::operations::replication::check_copies_covered;

/// Whether a key with this id can violate one of the `rules`, in a domain with the `allowed` regions.
pub(crate) fn may_violate(rules: &Rules, allowed: &Regions, key: KeyId) -> bool {
    rules.iter().any(|rule| key.is_multi_region() || !rule.covers(allowed))
}

/// The rules that pin `key`, although they do not cover this domain or another domain with a copy.
pub(crate) fn find_violation(
    txn: &mut TxnBuilder<'_>,
    rules: &Rules,
    allowed: &Regions,
    key: &KeyTags,
) -> Result<Option<v1::ResidencyViolation>, DecideError> {
    let mut violated = Vec::new();
    let mut beyond = BTreeSet::new();
    for rule in rules.iter().filter(|rule| key.is_bound_by(rule)) {
        let mut is_violated = !rule.covers(allowed);
        // A name that has only travelled to a replica binds the replica's own domain, whose rule
        // may be narrower than the primary's.
        let binds_all = |copies: &&Replication| copies.is_primary() || rule.pins(key.id, &key.tags);
        for copy in key.copies.iter().filter(binds_all).flat_map(Replication::other_copies) {
            if check_copies_covered(txn, rule, [copy])?.is_err() {
                is_violated = true;
                beyond.insert(copy.domain.clone());
            }
        }
        if is_violated {
            violated.push(rule.name.clone());
        }
    }
    Ok((!violated.is_empty()).then(|| v1::ResidencyViolation {
        key_id: key.id.to_string(),
        rules: violated,
        copies: beyond.into_iter().collect(),
    }))
}
