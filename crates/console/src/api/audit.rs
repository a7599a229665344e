//! Searches of the audit log, the aliases of its keys, the use of a key, and receipts.

use std::collections::BTreeMap;
use std::time::Duration;

use conclave_analysis::audit::EntryJson;
use conclave_analysis::key_scope::KeyScope;
use conclave_analysis::text::key_id;
use conclave_analysis::usage::{Usage, UsageFilter, UsageRow};
use conclave_audit::action::{AuditAction, Class};
use conclave_audit::alerts::alerts_of;
use conclave_audit::parameters::Step;
use conclave_audit::{Verifier, VerifierKey, export::Line, receipt::Receipt};
use conclave_inspect::InspectError;
use conclave_inspect::audit::{
    ExportStream, ReceiptBuilder, Search, coverage, fetch_receipt, read_key_scope,
    warn_of_lost_entries,
};
use conclave_inspect::calls::{ACCESS_DENIED, NOT_FOUND, is_alias, search_keys};
use conclave_proto::Exception;
use conclave_proto::audit::{Entry, Outcome};
use conclave_proto::v1::{AuditHeadRequest, ListAuditRequest, SearchKeysRequest};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::call::{Call, parse_past_ms};
use super::keys::names::{alias_name, is_key_id};
use crate::{command::Command, error::CallError, web::response::CallResult};

const PAGE_ENTRIES: usize = 50;
/// A page ends after so many hidden entries, so that its work has a limit.
const HIDDEN_ENTRIES_MAX: usize = 500;
/// The page of a key sums this many entries, unless the person asks for all.
const QUICK_SUM_ENTRIES: u64 = 1000;
/// Each entry of a rarely used key costs the node a block of the log, so the time is limited too.
const QUICK_SUM_TIME: Duration = Duration::from_millis(300);
const ENTRIES_PER_REPORT: u64 = 1024;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct ListRequest {
    principal: String,
    action: String,
    resource: String,
    request_id: String,
    outcome: String,
    since: String,
    until: String,
    /// `INDEX-TIME` of the first entry of the page.
    marker: String,
    own_reads: OwnReads,
    requests: Requests,
}

#[derive(Default, Deserialize, PartialEq)]
#[serde(rename_all = "lowercase")]
enum Requests {
    #[default]
    #[serde(alias = "")]
    All,
    Alerts,
}

/// Each look at a page adds reads of metadata, which would push all other entries off the page.
#[derive(Default, Deserialize, PartialEq)]
#[serde(rename_all = "lowercase")]
enum OwnReads {
    #[default]
    Hide,
    Show,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct AliasesRequest {
    arns: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct EntryRequest {
    index: u64,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct UseRequest {
    arn: String,
    since_ms: u64,
    all: bool,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(super) struct EntryPage {
    items: Vec<EntryJson>,
    next: Option<String>,
    hidden: usize,
    archived: u64,
    notes: Vec<String>,
    command: String,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(super) struct AliasesByArn {
    keys: BTreeMap<String, KeyNames>,
    are_hidden: bool,
    is_cut: bool,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct KeyNames {
    id: String,
    aliases: Vec<String>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(super) struct KeyUse {
    rows: Vec<UsageRow>,
    entries: u64,
    cut_at_ms: Option<u64>,
    notes: Vec<String>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(super) struct VerifiedReceipt {
    receipt: String,
    origin: String,
    size: u64,
}

pub(super) async fn list(call: Call, filters: ListRequest) -> CallResult<EntryPage> {
    // A person who names an action or a request wants to see it.
    let hides_own_reads = filters.own_reads == OwnReads::Hide
        && filters.action.is_empty()
        && filters.request_id.is_empty();
    let hidden_max = if hides_own_reads { HIDDEN_ENTRIES_MAX } else { 0 };
    let mut request = ListAuditRequest {
        principal: filters.principal.clone(),
        action: filters.action.clone(),
        resource: filters.resource.clone(),
        request_id: filters.request_id.clone(),
        outcome: filters.outcome.clone(),
        alerts: filters.requests == Requests::Alerts,
        since_ms: parse_past_ms("Since", &filters.since)?.map_or(0, |time| *time.start()),
        // For a node, 0 means no end.
        until_ms: parse_past_ms("Until", &filters.until)?.map_or(0, |time| *time.end().max(&1)),
        newest_first: true,
        limit: (PAGE_ENTRIES + hidden_max + 1) as u64,
        ..Default::default()
    };
    let mut index_max = u64::MAX;
    if !filters.marker.is_empty() {
        // A search can end at a time, but not at an index. Cluster time never falls, so only the
        // entries of one millisecond repeat.
        (index_max, request.until_ms) = parse_marker(&filters.marker)
            .ok_or_else(|| CallError::invalid("The marker is malformed; search again."))?;
        request.limit = 0;
    }
    let scope = find_key_scope(&call, &request.resource).await?;
    if let Some(scope) = &scope {
        scope.limit(&mut request);
    }
    let command = filters.command(scope.is_some()).to_text(call.prompt());
    let mut notes = Vec::from_iter(scope.and_then(|scope| scope.note));
    let mut search = Search::start(&call.client().into(), request.clone()).await?;
    let mut items = Vec::new();
    let mut hidden = 0;
    let mut next = None;
    while let Some(item) = search.next_reporting(|progress| call.report(progress, None)).await? {
        if item.index > index_max {
            continue;
        }
        let is_own_read = |entry: &Entry| entry.principal == call.principal && only_looks(entry);
        let is_hidden = hides_own_reads && item.entry.as_ref().is_some_and(is_own_read);
        if is_hidden && hidden < hidden_max {
            hidden += 1;
        } else if !is_hidden && items.len() < PAGE_ENTRIES {
            items.push(EntryJson::from(&item));
        } else {
            next = Some(format!("{}-{}", item.index, item.time_ms));
            break;
        }
    }
    let mut archived = 0;
    if next.is_none() {
        let has_no_match = items.is_empty() && hidden == 0;
        let lost = warn_of_lost_entries(&call.client().into(), &request, has_no_match).await?;
        notes.extend(lost.iter().map(|warning| format!("Incomplete: {warning}.")));
        archived = call.client().head(AuditHeadRequest::default()).await?.value.first;
    }
    Ok(EntryPage { items, next, hidden, archived, notes, command })
}

impl ListRequest {
    fn command(&self, is_about_key: bool) -> Command {
        Command::new("audit list")
            .option_unless_empty("principal", &self.principal)
            .option_unless_empty("action", &self.action)
            .option_unless_empty(if is_about_key { "key" } else { "resource" }, &self.resource)
            .option_unless_empty("request-id", &self.request_id)
            .option_unless_empty("outcome", &self.outcome)
            .flag_if("alerts", self.requests == Requests::Alerts)
            .option_unless_empty("since", &self.since)
            .option_unless_empty("until", &self.until)
    }
}

/// Whether an entry is a successful read of metadata, without a role for emergencies.
fn only_looks(entry: &Entry) -> bool {
    let reads_metadata = match AuditAction::of(entry) {
        // These return more than metadata.
        Some(
            AuditAction::ExportAudit
            | AuditAction::GenerateRandom
            | AuditAction::GetParametersForImport,
        ) => false,
        Some(AuditAction::RunDrill) => Step::of(entry) == Some(Step::List),
        action => action.is_some_and(|action| action.class() == Class::Reads),
    };
    reads_metadata
        && entry.outcome() == Outcome::Success
        && entry.temporary_roles.is_empty()
        && alerts_of(entry).next().is_none()
}

/// The present aliases of keys, by ARN, with one call and one audit entry. The result lacks
/// destroyed keys, and those of other accounts.
pub(super) async fn aliases(
    call: Call,
    AliasesRequest { arns }: AliasesRequest,
) -> CallResult<AliasesByArn> {
    // A denied request can name anything as its key.
    let ids = arns.iter().map(|arn| key_id(arn)).filter(|id| is_key_id(id));
    let key_ids: Vec<_> = ids.map(str::to_owned).collect();
    let mut keys = BTreeMap::new();
    // Without ids, the search would list all keys.
    if key_ids.is_empty() {
        return Ok(AliasesByArn { keys, are_hidden: false, is_cut: false });
    }
    let limit = i32::try_from(key_ids.len()).ok();
    let request = SearchKeysRequest { key_ids, limit, ..Default::default() };
    let page = search_keys(call.client(), request).await?;
    // A page of large keys is shorter than its limit.
    let is_cut = page.next_marker.is_some();
    for key in page.keys {
        let aliases = key.key_metadata.map(|it| it.aliases).unwrap_or_default();
        keys.insert(key.key_arn, KeyNames { id: key.key_id, aliases });
    }
    Ok(AliasesByArn { keys, are_hidden: page.aliases_hidden, is_cut })
}

/// `None` if `resource` is no key.
async fn find_key_scope(call: &Call, resource: &str) -> Result<Option<KeyScope>, InspectError> {
    if is_alias(resource) || is_key_id(resource) || resource.contains(":key/") {
        return read_key_scope(&call.client().into(), resource).await.map(Some);
    }
    if resource.is_empty() || resource.contains([':', '/']) {
        return Ok(None);
    }
    // As on the command line, a bare name is an alias. Otherwise it may be the name of a node.
    match read_key_scope(&call.client().into(), &alias_name(resource)).await {
        Err(error)
            if [NOT_FOUND, ACCESS_DENIED, Exception::Validation.name()].contains(&error.name()) =>
        {
            Ok(None)
        }
        result => result.map(Some),
    }
}

pub(super) async fn entry(
    call: Call,
    EntryRequest { index }: EntryRequest,
) -> CallResult<EntryJson> {
    let request = ListAuditRequest { first: index, limit: 1, ..Default::default() };
    let found = Search::start(&call.client().into(), request).await?.next().await?;
    Ok(EntryJson::from(&found.filter(|item| item.index == index).ok_or_else(|| no_entry(index))?))
}

pub(super) async fn key_use(
    call: Call,
    UseRequest { arn, since_ms, all }: UseRequest,
) -> CallResult<KeyUse> {
    let mut request = ListAuditRequest {
        since_ms,
        newest_first: true,
        limit: if all { 0 } else { QUICK_SUM_ENTRIES + 1 },
        ..Default::default()
    };
    read_key_scope(&call.client().into(), &arn).await?.limit(&mut request);

    let mut search = Search::start(&call.client().into(), request).await?;
    let deadline = Instant::now() + QUICK_SUM_TIME;
    let mut usage = Usage::default();
    let mut entries = 0;
    let mut cut_at_ms = None;
    while let Some(item) = search.next_reporting(|progress| call.report(progress, None)).await? {
        let is_late = entries >= PAGE_ENTRIES as u64 && Instant::now() > deadline;
        if !all && (entries == QUICK_SUM_ENTRIES || is_late) {
            cut_at_ms = Some(item.time_ms);
            break;
        }
        usage.add(&item.entry.unwrap_or_default());
        entries += 1;
    }
    // An open search would go on reading, and delay the next search.
    drop(search);
    let rows = usage.rows(&UsageFilter { key: Some(arn), ..UsageFilter::default() });
    let notes = [usage.notes(&rows), coverage(call.client(), since_ms).await?].concat();
    Ok(KeyUse { rows, entries, cut_at_ms, notes })
}

pub(super) async fn receipt(
    call: Call,
    EntryRequest { index }: EntryRequest,
) -> CallResult<VerifiedReceipt> {
    let key = call.domain.audit_key.clone().map_err(CallError::not_done)?;
    let bytes = match fetch_receipt(call.client(), index).await? {
        Some(receipt) => receipt.encode(),
        None => build_receipt(&call, &key, index).await?.encode(),
    };
    let (_, checkpoint) = Receipt::verify(&bytes, &key).map_err(unproven)?;
    Ok(VerifiedReceipt {
        receipt: String::from_utf8_lossy(&bytes).into_owned(),
        origin: checkpoint.origin.as_str().to_owned(),
        size: checkpoint.size,
    })
}

/// Reads the whole log, for a node that sends no proof.
async fn build_receipt(call: &Call, key: &VerifierKey, index: u64) -> Result<Receipt, CallError> {
    let (header, mut stream) = ExportStream::begin(call.client(), None, false).await?;
    let size = call.client().head(AuditHeadRequest::default()).await?.value.size;
    let mut verifier = Verifier::new(Some(key.clone()), Vec::new()).partial().history();
    let mut builder = ReceiptBuilder::new(Some(index), String::new());
    let mut next = Some(Line::Header(header));
    while let Some(line) = next {
        if let Line::Entry(entry) = &line
            && entry.index.is_multiple_of(ENTRIES_PER_REPORT)
        {
            let fraction = entry.index as f64 / size as f64;
            call.report(format!("Verifying entry {} of {size}", entry.index), Some(fraction));
        }
        builder.visit(&line, verifier.head());
        verifier.push_line(&line).map_err(unproven)?;
        next = stream.next().await?;
    }
    verifier.finish().map_err(unproven)?;
    builder.complete.ok_or_else(|| no_entry(index))
}

fn parse_marker(marker: &str) -> Option<(u64, u64)> {
    let (index, time_ms) = marker.split_once('-')?;
    Some((index.parse().ok()?, time_ms.parse().ok()?))
}

fn no_entry(index: u64) -> CallError {
    CallError::not_found(format!("The nodes have no entry {index}. It may be archived."))
}

fn unproven(finding: impl ToString) -> InspectError {
    InspectError::Unproven(finding.to_string())
}

#[cfg(test)]
mod tests {
    use conclave_proto::audit::Pair;

    use super::*;

    fn success(action: &str) -> Entry {
        Entry { action: action.to_owned(), outcome: Outcome::Success.into(), ..Entry::default() }
    }

    fn drill(step: Step) -> Entry {
        let (name, value) = step.to_parameter();
        Entry { parameters: vec![Pair { name: name.to_owned(), value }], ..success("RunDrill") }
    }

    #[test]
    fn only_a_successful_read_of_metadata_may_be_hidden() {
        let looks = ["DescribeKey", "SearchKeys", "ListAudit", "GetKeyPolicy"].map(success);
        for entry in looks.into_iter().chain([drill(Step::List)]) {
            assert!(only_looks(&entry), "{entry:?}");
        }
        let others = ["Decrypt", "PutKeyPolicy", "ExportAudit", "GenerateRandom", "NewerAction"];
        let variants = [
            drill(Step::Finish),
            Entry { outcome: Outcome::Denied.into(), ..success("DescribeKey") },
            Entry { outcome: Outcome::Refused.into(), ..success("DescribeKey") },
            Entry { temporary_roles: vec![Pair::default()], ..success("DescribeKey") },
        ];
        for entry in others.map(success).into_iter().chain(variants) {
            assert!(!only_looks(&entry), "{entry:?}");
        }
    }
}
