//! Paging, shared by ListGrants and ListRetirableGrants.

use std::sync::Arc;

use conclave_store::RecordId;

use crate::model::records::GrantRecord;
use crate::operations::prelude::*;

/// The maximum number of grants examined for a page. Every grant must be decrypted while other
/// requests wait, so a selective filter yields a short page with a marker.
pub(super) const SCANNED_GRANTS_MAX: usize = 200;

/// Builds a page of up to `limit` matching grants. `records` holds at most [`SCANNED_GRANTS_MAX`] +
/// 1 ids. The extra id only shows that more grants follow. Their keys belong to `owner`.
pub(crate) fn build_grant_page(
    txn: &TxnBuilder<'_>,
    owner: Account,
    records: &[RecordId],
    limit: usize,
    is_wanted: impl Fn(&GrantRecord) -> bool,
) -> Result<v1::ListGrantsResponse, Abort> {
    let mut grants: Vec<Arc<GrantRecord>> = Vec::new();
    let mut scanned = 0;
    for record in records.iter().take(SCANNED_GRANTS_MAX) {
        if grants.len() == limit {
            break;
        }
        grants.extend(txn.reads.unguarded_grant(*record)?.filter(|grant| is_wanted(grant)));
        scanned += 1;
    }
    let truncated = scanned < records.len();
    let last = records[..scanned].last().filter(|_| truncated);
    let domain = txn.domain_of(owner);
    Ok(v1::ListGrantsResponse {
        grants: grants.iter().map(|grant| list_entry(grant, &domain)).collect(),
        next_marker: last.map(|record| GrantId::new(*record.id()).to_string()),
        truncated,
        read_index: txn.reads.read_index(),
    })
}

fn list_entry(grant: &GrantRecord, domain: &DomainInfo) -> v1::GrantListEntry {
    let has_constraints = !grant.context_equals.is_empty() || !grant.context_subset.is_empty();
    let constraints = has_constraints.then(|| v1::GrantConstraints {
        encryption_context_equals: grant.context_equals.iter().cloned().collect(),
        encryption_context_subset: grant.context_subset.iter().cloned().collect(),
        source_arn: None,
    });
    // The issuer of a migrated grant may be no ARN.
    let issuing_account = grant.issuer.split(':').nth(4).unwrap_or(&domain.account);
    v1::GrantListEntry {
        key_id: domain.key_arn(grant.key),
        grant_id: grant.public_id().to_string(),
        name: grant.name.clone(),
        creation_date_ms: grant.created_ms,
        grantee_principal: grant.grantee.clone(),
        retiring_principal: grant.retiring.clone(),
        issuing_account: format!("arn:aws:iam::{issuing_account}:root"),
        operations: grant.operations.names(),
        constraints,
        issuer: grant.issuer.clone(),
    }
}
