//! The last person of a further account enrols a *successor*, with an operator of the first account as
//! the second person.
//!
//! One operator can remove all colleagues, and so can make themselves the last person. The account
//! therefore remembers each *departure*, and the second person sees who has caused it.

use std::collections::BTreeSet;

use conclave_audit::parameters::DEPARTURES_SHA256;
use conclave_store::Kind;
use serde_json::{Value, json};

use crate::engine::request::Delegation;
use crate::model::access::BuiltInRole;
use crate::model::certificate_family::CertificateFamily;
use crate::model::records::entry_lineage;
use crate::operations::prelude::*;

const ENTRIES_PER_STEP: usize = 1_000;

/// What the second person reviews. `None` for a caller whom [`require_last_person`] refuses at once.
pub(super) fn review_departures(
    txn: &mut TxnBuilder<'_>,
) -> Result<Option<Delegation>, DecideError> {
    let Some(id) = txn.account().further() else { return Ok(None) };
    if !is_marked_operator(txn)? {
        return Ok(None);
    }
    let account = txn.reads.account(id)?.unwrap_or_default();
    let departures = account.departures.iter().map(|it| {
        json!({ "person": it.person, "action": it.action, "caller": it.caller, "time_ms": it.time_ms })
    });
    let others = list_other_people(txn, txn.account(), &txn.caller.principal)?;
    let document =
        json!({ "departures": departures.collect::<Value>(), "without_certificate": others });
    let documents = vec![(DEPARTURES_SHA256.to_owned(), document.to_string())];
    Ok(Some(Delegation { needs_second_person: true, documents, steps: Vec::new() }))
}

/// `name` is that of the token. The domain cannot tell a lost certificate from one in use, so the
/// requester revokes it first, and the second person sees that among the departures.
pub(super) fn require_last_person(txn: &mut TxnBuilder<'_>, name: &str) -> Result<(), Abort> {
    if txn.account().is_first() || !is_marked_operator(txn)? {
        return Err(MarkRefusal::NoPredecessor.into());
    }
    let caller = txn.caller;
    match find_colleague(txn, &caller.principal)? {
        None => Ok(()),
        Some(other) if other == name => Err(MarkRefusal::StillCertified { name: other }.into()),
        Some(other) => Err(MarkRefusal::NotAlone { name: other }.into()),
    }
}

/// Another marked person of `person`'s account, with a valid certificate in the inventory. Guards only
/// against a new principal, so that two successors cannot enrol at once.
pub(super) fn find_colleague(
    txn: &mut TxnBuilder<'_>,
    person: &str,
) -> Result<Option<String>, DecideError> {
    let account = txn.reads.unguarded_account_of(person)?;
    txn.reads.count(account, Kind::Principal);
    let others = list_other_people(txn, account, person)?;
    if others.is_empty() {
        return Ok(None);
    }
    let mut reads = txn.reads.unguarded_copy_in(account);
    let mut after = None;
    loop {
        let page =
            reads.unguarded_page_of_own(Kind::CertificateEntry, after.as_ref(), ENTRIES_PER_STEP);
        for record in page.records {
            let entry = reads.unguarded_listed_entry(record)?;
            if !others.contains(&entry.name)
                || entry.token.is_some()
                || entry.not_after_ms < txn.now_ms
            {
                continue;
            }
            let lineage = entry_lineage(&entry);
            let family =
                reads.unguarded_family(CertificateFamily::record_id(&lineage))?.unwrap_or_default();
            let replaced_ms = reads.replaced_ms(&entry.name)?;
            if !family.0.has_no_rights
                && !family.is_revoked(&lineage, &entry.serial)
                && !family.is_replaced(&entry.serial, entry.not_before_ms, replaced_ms)
            {
                return Ok(Some(entry.name));
            }
        }
        if page.next.is_none() {
            return Ok(None);
        }
        after = page.next;
    }
}

fn is_marked_operator(txn: &mut TxnBuilder<'_>) -> Result<bool, DecideError> {
    Ok(BuiltInRole::Operator.is_in(&txn.entry.roles)
        && txn.reads.is_marked(&txn.caller.principal)?)
}

fn list_other_people(
    txn: &TxnBuilder<'_>,
    account: Account,
    person: &str,
) -> Result<BTreeSet<String>, DecideError> {
    let reads = txn.reads.unguarded_copy_in(account);
    let count = reads.unguarded_count(account, Kind::Principal);
    let mut names = BTreeSet::new();
    for record in reads.unguarded_page_of_own(Kind::Principal, None, count as usize).records {
        let other = reads.unguarded_principal(record)?.filter(|it| it.marked && it.name != person);
        names.extend(other.map(|it| it.name.clone()));
    }
    Ok(names)
}
