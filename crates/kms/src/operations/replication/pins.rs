//! The residency rules that bind the copies of a key.

use std::collections::BTreeSet;

use crate::model::records::{EditableKey, tag_pairs};
use crate::model::refusal::residency::ResidencyRefusal;
use crate::model::replication::{Bug, KeyCopy, Link};
use crate::model::residency::Rule;
use crate::operations::prelude::*;

/// Our rules that pin the key by its id or its tags, or by a name that travels with the key.
pub(crate) fn find_binding_rules(
    txn: &mut TxnBuilder<'_>,
    key: &EditableKey,
) -> Result<Vec<Rule>, DecideError> {
    let (rules, tags, none) =
        (txn.reads.residency()?, tag_pairs(key.tags.clone()), BTreeSet::new());
    let names = key.copies.as_ref().map_or(&none, |copies| &copies.pins);
    Ok(rules.iter().filter(|rule| rule.binds(key.key_id(), &tags, names)).cloned().collect())
}

/// Whether the rules let the key's material pass `link`.
pub(super) fn may_cross(rules: &[Rule], link: &Link) -> bool {
    Bug::PinIgnored.is_active() || rules.iter().all(|rule| link.check_covered_by(rule).is_ok())
}

/// Checks that `rule` covers the domain of each of the `copies`. A copy behind a removed link still
/// exists, and so is checked too. The outer error is internal.
pub(crate) fn check_copies_covered<'c>(
    txn: &mut TxnBuilder<'_>,
    rule: &Rule,
    copies: impl IntoIterator<Item = &'c KeyCopy>,
) -> Result<Result<(), ResidencyRefusal>, DecideError> {
    for copy in copies.into_iter().filter(|copy| copy.domain != txn.domain.name) {
        let link = txn.reads.link(&copy.domain)?;
        let checked = match link.filter(|link| link.permanent_id() == Some(copy.permanent_id)) {
            Some(link) => link.check_covered_by(rule),
            None => {
                let (rule, domain) = (rule.name().to_owned(), copy.domain.clone());
                Err(ResidencyRefusal::RuleMissing { rule, domain })
            }
        };
        if checked.is_err() {
            return Ok(checked);
        }
    }
    Ok(Ok(()))
}
