//! The name of an enrolment token: either a new name, or that of a principal whose credentials the
//! token replaces or adds to.

use conclave_audit::parameters::REPLACES;
use conclave_proto::record;

use super::successor::find_colleague;
use super::token_terms::{TokenFault, replaces_person};
use crate::model::access::BuiltInRole;
use crate::model::records::APPROVALS_MAX;
use crate::model::records::PrincipalRecord;
use crate::operations::access::principals::common::find_principal;
use crate::operations::prelude::*;

const REPLACED: TokenFault =
    TokenFault::Ended("another token has replaced the credentials of its principal");
const MARK_CHANGED: TokenFault = TokenFault::Ended("the mark of its principal has changed");

/// Refuses every name that has a meaning already. The settings can name an approver before the
/// principal exists.
pub(super) fn require_new_name(txn: &mut TxnBuilder<'_>, name: &str) -> Result<(), Abort> {
    let of = if txn.reads.any_principal(name)?.is_some() {
        return Err(CertificateRefusal::NameExists { name: name.to_owned() }.into());
    } else if txn.reads.unguarded_is_removed(name)? {
        "a principal"
    } else if txn.reads.settings()?.is_approver(name) {
        "an approver"
    } else if txn.reads.has_member_named(name)? {
        "a node"
    } else {
        return Ok(());
    };
    Err(CertificateRefusal::NameInUse { name: name.to_owned(), of }.into())
}

/// Checks that a token may replace the credentials of `name`, and returns the state of the principal
/// to which the token is bound. `roles` are those that the second person has seen.
///
/// Operators, approvers and marked principals are the people whom the rules count, so a token that
/// works for any key never names them.
pub(super) fn require_replaceable(
    txn: &mut TxnBuilder<'_>,
    name: &str,
    roles: &[String],
) -> Result<record::Replacement, Abort> {
    txn.require(Feature::ReplacementTokens)?;
    let state = read_service(txn, name, roles)?;
    Ok(state
        .map_err(|cause| CertificateRefusal::NotReplaceable { name: name.to_owned(), cause })?)
}

/// The same for a token that is bound to the new key of the marked person `name`.
///
/// It never names an approver, because the two people behind it would gain a third vote.
pub(super) fn require_replaceable_person(
    txn: &mut TxnBuilder<'_>,
    name: &str,
    roles: &[String],
) -> Result<record::Replacement, Abort> {
    let refuse = |cause| CertificateRefusal::NotReplaceable { name: name.to_owned(), cause }.into();
    if txn.reads.unguarded_is_removed(name)? {
        return Err(refuse("the principal was removed"));
    }
    let principal = find_principal(txn, name)?;
    let settings = txn.reads.settings()?;
    if name == txn.caller.principal {
        Err(refuse("it is your own name; run `conclave certificate renew`, or ask two colleagues"))
    } else if settings.is_approver(name) {
        Err(refuse("it is an approver; the share holders approve `conclave pki issue client`"))
    } else if !principal.marked {
        Err(refuse("it lacks the mark of a person, which a replacement never gives; omit --person"))
    } else if principal.roles != roles {
        Err(refuse("its roles differ from those of the token"))
    } else {
        Ok(record::Replacement {
            replaced_ms: principal.replaced_ms,
            rights_version: principal.rights_version,
            mark_changed_ms: principal.mark_changed_ms,
            settings_version: settings.info().version,
        })
    }
}

/// The same for a token that adds machines to `name`.
pub(super) fn require_service(
    txn: &mut TxnBuilder<'_>,
    name: &str,
    roles: &[String],
) -> Result<record::Replacement, Abort> {
    let state = read_service(txn, name, roles)?;
    Ok(state.map_err(|cause| MarkRefusal::NotService { name: name.to_owned(), cause })?)
}

fn read_service(
    txn: &mut TxnBuilder<'_>,
    name: &str,
    roles: &[String],
) -> Result<Result<record::Replacement, &'static str>, Abort> {
    if txn.reads.unguarded_is_removed(name)? {
        return Ok(Err("the principal was removed"));
    }
    let principal = find_principal(txn, name)?;
    Ok(if txn.reads.settings()?.is_approver(name) {
        Err("it is an approver; use `conclave pki issue`")
    } else if principal.marked {
        Err(
            "it is a marked person; pass --replace with --person and the fingerprint of their new key",
        )
    } else if is_operator(txn, &principal) {
        Err("it is an operator; use `conclave pki issue`")
    } else if principal.roles != roles {
        Err("its roles differ from those of the token")
    } else {
        Ok(record::Replacement {
            replaced_ms: principal.replaced_ms,
            rights_version: principal.rights_version,
            ..Default::default()
        })
    })
}

/// Whether the next use of an open token creates its principal.
pub(super) fn is_for_new_name(terms: &record::EnrolmentTerms) -> bool {
    expected_state(terms).is_none() && !terms.is_for_first_operator
}

fn expected_state(terms: &record::EnrolmentTerms) -> Option<record::Replacement> {
    terms.machines.as_ref().and_then(|it| it.service).or(terms.replacement)
}

/// Checks the principal of an open token again, and for a successor the creator's colleagues.
pub(super) fn find_principal_fault(
    txn: &mut TxnBuilder<'_>,
    name: &str,
    terms: &record::EnrolmentTerms,
) -> Result<Option<TokenFault>, Abort> {
    let fault = find_name_fault(txn, name, terms)?;
    if fault.is_some() || !terms.is_for_successor {
        return Ok(fault);
    }
    let colleague = find_colleague(txn, &terms.creator)?;
    Ok(colleague
        .map(|_| TokenFault::Suspended("its creator is no longer the last person of the account")))
}

fn find_name_fault(
    txn: &mut TxnBuilder<'_>,
    name: &str,
    terms: &record::EnrolmentTerms,
) -> Result<Option<TokenFault>, Abort> {
    if is_for_new_name(terms) {
        return Ok(None);
    }
    let Some(principal) = txn.reads.any_principal(name)? else {
        return Ok(Some(TokenFault::Ended("its principal was removed")));
    };
    let Some(earlier) = expected_state(terms) else {
        // The token of a first operator is as old as its principal.
        return Ok(if principal.replaced_ms != 0 {
            Some(REPLACED)
        } else if !principal.marked || principal.mark_changed_ms != 0 {
            Some(MARK_CHANGED)
        } else {
            None
        });
    };
    Ok(if principal.replaced_ms != earlier.replaced_ms {
        Some(REPLACED)
    } else if principal.rights_version != earlier.rights_version || principal.roles != terms.roles {
        Some(TokenFault::Ended("the roles or the tags of its principal have changed"))
    } else if replaces_person(terms) {
        find_person_fault(txn, &principal, &earlier)?
    } else if principal.marked {
        Some(TokenFault::Suspended("its principal has got the mark of a person"))
    } else if is_operator(txn, &principal) || txn.reads.settings()?.is_approver(name) {
        Some(TokenFault::Suspended("its principal has become an operator or an approver"))
    } else {
        None
    })
}

/// The person may have been an approver in between, and only the version of the settings shows that.
fn find_person_fault(
    txn: &mut TxnBuilder<'_>,
    person: &PrincipalRecord,
    earlier: &record::Replacement,
) -> Result<Option<TokenFault>, DecideError> {
    Ok(if !person.marked || person.mark_changed_ms != earlier.mark_changed_ms {
        Some(MARK_CHANGED)
    } else if txn.reads.settings()?.info().version != earlier.settings_version {
        Some(TokenFault::Ended("the access settings, which name the approvers, have changed"))
    } else {
        None
    })
}

fn is_operator(txn: &TxnBuilder<'_>, principal: &PrincipalRecord) -> bool {
    let temporary = principal.temporary_roles(txn.now_ms).map(|held| &held.role);
    principal.roles.iter().chain(temporary).any(|role| role == BuiltInRole::Operator.name())
}

/// Ends everything that the earlier holders of `name` have: certificates, access keys, temporary
/// roles and approval requests. The second factor stays. Returns the principal's new `replaced_ms`.
pub(super) fn replace_credentials(
    txn: &mut TxnBuilder<'_>,
    name: &str,
    enrolment: record::Enrolment,
) -> Result<u64, Abort> {
    let principal = find_principal(txn, name)?;
    let mut stored = principal.to_stored();
    stored.replaced_ms = txn.now_ms.max(principal.replaced_ms + 1);
    stored.enrolment = Some(enrolment);
    stored.access_keys.clear();
    for held in &mut stored.temporary_roles {
        held.ended = true;
    }
    txn.put_principal(&stored);
    for approval in txn.reads.approvals_of(name, APPROVALS_MAX) {
        txn.delete(approval);
    }
    txn.add_parameter(REPLACES, true.to_string());
    if !principal.access_keys.is_empty() {
        let ids: Vec<_> = principal.access_keys.iter().map(|key| key.id.to_string()).collect();
        txn.add_parameter("DeletedAccessKeys", ids.join(","));
    }
    Ok(stored.replaced_ms)
}
