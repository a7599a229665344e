//! Reads all keys, page by page, for the findings about residency rules and about copies.

use std::collections::BTreeSet;

use conclave_proto::v1::FindingKind;
use conclave_store::{Kind, RecordId};

use crate::engine::context::RequestContext;
use crate::operations::prelude::*;
use crate::operations::replication::find_faults;
use crate::operations::residency::{find_violation, may_violate};

/// A page holds up the applying of entries, so it decrypts only a few milliseconds' worth of keys.
const KEYS_PER_PAGE: usize = 128;

/// A lasting problem of one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyFinding {
    /// The problem.
    pub kind: FindingKind,
    /// The name of the violated rule, or of the other domain.
    pub subject: String,
    /// The affected key.
    pub key: KeyId,
}

/// The result of [`survey_keys`].
#[derive(Debug, Default)]
pub struct SurveyPage {
    /// In the order of the key ids.
    pub findings: Vec<KeyFinding>,
    /// The argument `after` for the next page. `None` after the last page.
    pub next: Option<RecordId>,
}

/// Examines the keys that follow `after`. `broken` has the names of the links that carry no keys.
///
/// # Errors
/// [`DecideError`] if the records cannot be read.
pub fn survey_keys(
    ctx: &mut RequestContext<'_>,
    broken: &BTreeSet<String>,
    after: Option<&RecordId>,
) -> Result<SurveyPage, DecideError> {
    let mut txn = TxnBuilder::new(ctx);
    let rules = txn.reads.residency()?;
    let allowed = txn.reads.allowed_regions()?;
    let has_links = !txn.reads.links()?.is_empty();
    if !has_links && rules.iter().all(|rule| rule.covers(&allowed)) {
        return Ok(SurveyPage::default());
    }
    let (page, has_more) = txn.reads.unguarded_page(Kind::Key, after, KEYS_PER_PAGE);
    let mut findings = Vec::new();
    for record in &page {
        let id = KeyId::new(*record.id());
        if !id.is_multi_region() && !may_violate(&rules, &allowed, id) {
            continue;
        }
        let key = txn.reads.unguarded_key_tags(*record)?;
        let mut faults = find_faults(&mut txn, &key, broken)?;
        if let Some(violation) = find_violation(&mut txn, &rules, &allowed, &key)? {
            let violated = violation.rules.into_iter();
            faults.extend(violated.map(|rule| (FindingKind::ResidencyViolated, rule)));
        }
        findings.extend(faults.into_iter().map(|(kind, subject)| KeyFinding {
            kind,
            subject,
            key: id,
        }));
    }
    Ok(SurveyPage { findings, next: page.last().copied().filter(|_| has_more) })
}
