//! ListCertificates: returns a page of the inventory, after a ReadIndex.

use conclave_pki::IdentityKind;
use conclave_proto::CertificateState;
use conclave_proto::record;
use conclave_store::{Kind, RecordId};

use super::token_name::{find_principal_fault, is_for_new_name, require_new_name};
use super::token_terms::{TokenFault, check_standing, enrolment_of};
use crate::engine::authorize::deny_outside_first_account;
use crate::engine::context::RequestContext;
use crate::engine::reads::RecordPage;
use crate::model::access::enrolment_info;
use crate::model::certificate_family::CertificateFamily;
use crate::model::records::{entry_kind, entry_lineage};
use crate::operations::prelude::*;
use crate::params::{parse_record_marker, record_marker};

#[derive(Debug)]
pub(crate) struct ListCertificates {
    limit: PageLimit,
    after: Option<RecordId>,
    all_accounts: bool,
}

impl ListCertificates {
    pub(crate) fn parse(request: v1::ListCertificatesRequest) -> Result<Self, Refusal> {
        let after = parse_record_marker(Kind::CertificateEntry, &request.marker)?;
        let limit = PageLimit::parse(request.limit, 100, 1000)?;
        Ok(Self { limit, after, all_accounts: request.all_accounts })
    }
}

impl Operation for ListCertificates {
    fn action(&self) -> Action {
        Action::ListCertificates
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.put("Limit", &self.limit.get().to_string());
        if self.all_accounts {
            audit.put("AllAccounts", "true");
        }
    }
}

impl ReadOperation for ListCertificates {
    /// The order is by record id, which is a hash of the name and the serial.
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        txn.require(Feature::Certificates)?;
        let after = self.after.as_ref();
        let page = if self.all_accounts {
            deny_outside_first_account(txn, Action::ListCertificates)?;
            txn.reads.unguarded_page_of_domain(Kind::CertificateEntry, after, self.limit.get())
        } else {
            txn.reads.unguarded_page_of_own(Kind::CertificateEntry, after, self.limit.get())
        };
        Ok(Response::ListCertificates(v1::ListCertificatesResponse {
            certificates: describe_page(txn, &page)?,
            next_marker: page.next.as_ref().map(record_marker),
            truncated: page.next.is_some(),
        }))
    }
}

/// A page of the inventory of all accounts from the node's own records, with the `after` for the next
/// page, if any. `ctx` must have the time.
///
/// # Errors
/// [`DecideError`] if the records cannot be read.
pub fn read_certificates(
    ctx: &mut RequestContext<'_>,
    after: Option<&RecordId>,
) -> Result<(Vec<v1::CertificateInfo>, Option<RecordId>), DecideError> {
    let txn = &mut TxnBuilder::new(ctx);
    let page = txn.reads.unguarded_page_of_domain(Kind::CertificateEntry, after, 500);
    Ok((describe_page(txn, &page)?, page.next))
}

fn describe_page(
    txn: &mut TxnBuilder<'_>,
    page: &RecordPage,
) -> Result<Vec<v1::CertificateInfo>, DecideError> {
    page.records.iter().map(|record| describe_entry(txn, *record)).collect()
}

pub(super) fn describe_entry(
    txn: &mut TxnBuilder<'_>,
    record: RecordId,
) -> Result<v1::CertificateInfo, DecideError> {
    let entry = txn.reads.unguarded_listed_entry(record)?;
    let family =
        txn.reads.unguarded_family(CertificateFamily::record_id(&entry_lineage(&entry)))?;
    let family = family.unwrap_or_default();
    let member = family.member(&entry.serial).cloned().unwrap_or_default();
    let mut cause = "";
    let is_client = entry_kind(&entry) == IdentityKind::Client;
    let is_principal_removed = is_client && txn.reads.unguarded_has_ended(&entry.name)?;
    let mut revoked_ms = member.revoked_ms;
    if revoked_ms == 0 && is_client && entry.token.is_none() {
        let replaced_ms = txn.unguarded(|txn| txn.reads.replaced_ms(&entry.name))?;
        if family.is_replaced(&entry.serial, entry.not_before_ms, replaced_ms) {
            revoked_ms = replaced_ms;
        }
    }
    let state = match &entry.token {
        _ if revoked_ms != 0 || family.is_revoked(&entry_lineage(&entry), &entry.serial) => {
            CertificateState::Revoked
        }
        Some(token) if !token.enrolled_key_sha256.is_empty() => CertificateState::UsedToken,
        _ if entry.not_after_ms < txn.now_ms => CertificateState::Expired,
        Some(terms) => {
            let (state, found) = match txn.unguarded(|txn| find_fault(txn, &entry, terms))? {
                None => (CertificateState::Token, ""),
                Some(TokenFault::Suspended(cause)) => (CertificateState::SuspendedToken, cause),
                Some(TokenFault::Ended(cause)) => (CertificateState::EndedToken, cause),
            };
            cause = found;
            state
        }
        None if is_principal_removed => CertificateState::PrincipalRemoved,
        None => CertificateState::Valid,
    };
    let token = entry.token.as_ref().map(|terms| v1::TokenInfo {
        roles: terms.roles.clone(),
        enrolment: Some(enrolment_info(&enrolment_of(terms))),
        cause: cause.to_owned(),
        replaces: terms.replacement.is_some(),
        machines: terms.machines.as_ref().map_or(0, |it| it.max),
        machines_enrolled: terms.machines.as_ref().map_or(0, |it| it.enrolled.len() as u32),
    });
    Ok(v1::CertificateInfo {
        descends_from_token: is_client && token.is_none() && family.began_with_token(),
        token,
        is_approved: family.0.is_approved,
        has_no_rights: family.0.has_no_rights,
        is_principal_removed,
        kind: entry_kind(&entry).to_string(),
        name: entry.name,
        serial: entry.serial,
        state: state.as_str().to_owned(),
        issuer: entry.issuer,
        issued_by_domain: !member.tbs_sha256.is_empty(),
        renewed_from: member.parent,
        not_before_ms: entry.not_before_ms,
        not_after_ms: entry.not_after_ms,
        first_use_ms: entry.first_use_ms,
        last_use_ms: entry.last_use_ms,
        revoked_ms,
    })
}

/// Why an unused token would not enrol now.
fn find_fault(
    txn: &mut TxnBuilder<'_>,
    entry: &record::CertificateEntry,
    terms: &record::EnrolmentTerms,
) -> Result<Option<TokenFault>, DecideError> {
    let mut check = || {
        if is_for_new_name(terms) {
            require_new_name(txn, &entry.name)?;
        }
        let of_name = find_principal_fault(txn, &entry.name, terms)?;
        Ok(of_name.or(check_standing(txn, entry, terms)?.err()))
    };
    match check() {
        Ok(fault) => Ok(fault),
        Err(Abort::Failed(error)) => Err(error),
        Err(_) => Ok(Some(TokenFault::Ended("its name is taken"))),
    }
}
