//! The name of an enrolment token: either a new name, or that of a principal whose credentials the
//! token replaces.

use conclave_audit::parameters::REPLACES;
use conclave_proto::record;

use super::token_terms::TokenFault;
use crate::engine::authorize::APPROVALS_MAX;
use crate::model::access::BuiltInRole;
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
    let refuse = |cause| CertificateRefusal::NotReplaceable { name: name.to_owned(), cause }.into();
    if txn.reads.unguarded_is_removed(name)? {
        return Err(refuse("the principal was removed"));
    }
    let principal = find_principal(txn, name)?;
    if is_operator(txn, &principal) {
        Err(refuse("it is an operator; use `conclave pki issue`"))
    } else if txn.reads.settings()?.is_approver(name) {
        Err(refuse("it is an approver; use `conclave pki issue`"))
    } else if principal.marked {
        Err(refuse("it is a marked person; enrol a new name, or use `conclave pki issue`"))
    } else if principal.roles != roles {
        Err(refuse("its roles differ from those of the token"))
    } else {
        Ok(record::Replacement {
            replaced_ms: principal.replaced_ms,
            rights_version: principal.rights_version,
        })
    }
}

/// Checks the name of an unused token again, if the token replaces a principal's credentials.
pub(super) fn find_replacement_fault(
    txn: &mut TxnBuilder<'_>,
    name: &str,
    terms: &record::EnrolmentTerms,
) -> Result<Option<TokenFault>, Abort> {
    let Some(earlier) = &terms.replacement else { return Ok(None) };
    let Some(principal) = txn.reads.any_principal(name)? else {
        return Ok(Some(TokenFault::Ended("its principal was removed")));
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
