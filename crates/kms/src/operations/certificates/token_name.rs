//! The name of an enrolment token: either a new name, or that of a principal whose credentials the
//! token replaces or adds to.

use conclave_audit::parameters::REPLACES;
use conclave_proto::record;

use super::successor::find_colleague;
use super::token_terms::TokenFault;
use crate::model::access::BuiltInRole;
use crate::model::records::APPROVALS_MAX;
use crate::model::records::PrincipalRecord;
use crate::operations::access::principals::common::find_principal;
use crate::operations::prelude::*;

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
/// Operators and approvers are the people whom the rules count, so only the offline root makes their
/// certificates.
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
    Ok(if is_operator(txn, &principal) {
        Err("it is an operator; use `conclave pki issue`")
    } else if txn.reads.settings()?.is_approver(name) {
        Err("it is an approver; use `conclave pki issue`")
    } else if principal.marked {
        Err("it is a marked person; enrol a new name, or use `conclave pki issue`")
    } else if principal.roles != roles {
        Err("its roles differ from those of the token")
    } else {
        Ok(record::Replacement {
            replaced_ms: principal.replaced_ms,
            rights_version: principal.rights_version,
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

/// Checks the principal of an open token again, or for a successor the creator's colleagues.
pub(super) fn find_principal_fault(
    txn: &mut TxnBuilder<'_>,
    name: &str,
    terms: &record::EnrolmentTerms,
) -> Result<Option<TokenFault>, Abort> {
    if terms.is_for_successor {
        let colleague = find_colleague(txn, &terms.creator)?;
        return Ok(colleague.map(|_| {
            TokenFault::Suspended("its creator is no longer the last person of the account")
        }));
    }
    if is_for_new_name(terms) {
        return Ok(None);
    }
    let Some(principal) = txn.reads.any_principal(name)? else {
        return Ok(Some(TokenFault::Ended("its principal was removed")));
    };
    let Some(earlier) = expected_state(terms) else {
        let is_untouched = principal.marked && principal.to_stored().mark_changed_ms == 0;
        return Ok(
            (!is_untouched).then_some(TokenFault::Ended("the mark of its principal has changed"))
        );
    };
    Ok(if principal.replaced_ms != earlier.replaced_ms {
        Some(TokenFault::Ended("another token has replaced the credentials of its principal"))
    } else if principal.rights_version != earlier.rights_version || principal.roles != terms.roles {
        Some(TokenFault::Ended("the roles or the tags of its principal have changed"))
    } else if principal.marked {
        Some(TokenFault::Suspended("its principal has got the mark of a person"))
    } else if is_operator(txn, &principal) || txn.reads.settings()?.is_approver(name) {
        Some(TokenFault::Suspended("its principal has become an operator or an approver"))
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
