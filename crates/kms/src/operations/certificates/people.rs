//! The people in the terms of the issuing CA. The first terms that name any let only marked principals
//! approve from then on, and later terms can mark further ones.

use conclave_proto::record;

use crate::model::access::{BuiltInRole, EnrolmentRule, PEOPLE_MAX, TokenKind};
use crate::model::principal::PrincipalName;
use crate::model::refusal::bounds::check_len;
use crate::operations::prelude::*;

/// Returns the names as the operators sign them.
pub(super) fn parse_people(mut names: Vec<String>, rule: &str) -> Result<Vec<String>, Refusal> {
    check_len("people", names.len(), 0, PEOPLE_MAX, "")?;
    if !names.is_empty() && rule != EnrolmentRule::TwoPerson.name() {
        return Err(MarkRefusal::NeedsTwoPerson.into());
    }
    for name in &names {
        PrincipalName::parse(name)?;
    }
    names.sort();
    names.dedup();
    Ok(names)
}

/// Marks the principals `names`. Advances the time in `ca` after which the operators must have signed.
pub(super) fn mark_people(
    txn: &mut TxnBuilder<'_>,
    ca: &mut record::IssuingCa,
    names: &[String],
) -> Result<(), Abort> {
    if names.is_empty() {
        return Ok(());
    }
    txn.require(Feature::MarkedPeople)?;
    let mut of_first_account = Vec::new();
    for name in names {
        let unknown = || Refusal::UnknownPrincipal { name: name.clone() };
        let principal = txn.reads.any_principal(name)?.ok_or_else(unknown)?;
        ca.changed_ms = ca.changed_ms.max(principal.mark_approvals_since_ms());
        txn.put_principal(&record::Principal { marked: true, ..principal.to_stored() });
        if principal.account.is_first() {
            of_first_account.push(principal);
        }
    }
    if ca.marks_since_ms != 0 {
        return Ok(());
    }
    let mut roles = of_first_account.iter().flat_map(|principal| &principal.roles);
    if of_first_account.len() < 2 || !roles.any(|role| role == BuiltInRole::Operator.name()) {
        return Err(MarkRefusal::TooFewPeople.into());
    }
    let settings = txn.reads.settings()?;
    if let Some(name) = settings.info().approvers.iter().find(|name| !names.contains(name)) {
        return Err(MarkRefusal::UnmarkedApprover { name: name.clone() }.into());
    }
    ca.marks_since_ms = txn.now_ms;
    Ok(())
}

/// Replaces the further kinds of tokens. Without marks, a machine could be a second person.
pub(super) fn allow_tokens(
    txn: &mut TxnBuilder<'_>,
    ca: &mut record::IssuingCa,
    kinds: &[String],
) -> Result<(), Abort> {
    if kinds.is_empty() {
        return Ok(());
    }
    txn.require(Feature::TokenKinds)?;
    for kind in TokenKind::ALL.into_iter().filter(|kind| kind.is_in(kinds)) {
        txn.require(kind.feature())?;
    }
    if ca.marks_since_ms == 0 {
        return Err(MarkRefusal::NotInTerms.into());
    }
    ca.tokens = kinds.iter().filter(|kind| *kind != TokenKind::NONE).cloned().collect();
    Ok(())
}

pub(super) fn require_kind(txn: &mut TxnBuilder<'_>, kind: TokenKind) -> Result<(), Abort> {
    txn.require(kind.feature())?;
    match kind.is_in(&txn.reads.issuing_ca()?.tokens) {
        true => Ok(()),
        false => Err(MarkRefusal::KindNotInTerms { kind: kind.name() }.into()),
    }
}
