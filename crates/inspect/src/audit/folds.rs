//! Feeds searches of the log to the folds of `conclave-analysis`.

use std::collections::BTreeMap;

use conclave_analysis::access::{KEY_POLICY_NAME, PolicyHistory};
use conclave_analysis::account::CallerAccount;
use conclave_analysis::evidence::LogEvidence;
use conclave_analysis::key_scope::KeyScope;
use conclave_analysis::text::utc;
use conclave_analysis::usage::Coverage;
use conclave_audit::accounts::caller_account;
use conclave_audit::action::AuditAction;
use conclave_client::Client;
use conclave_proto::audit::Entry;
use conclave_proto::v1::{
    AuditHeadRequest, GetCallerIdentityRequest, GetKeyPolicyRequest, ListAuditRequest,
    StatusRequest,
};

use super::search::{Search, collect};
use super::source::AuditSource;
use crate::calls::{ACCESS_DENIED, NOT_FOUND, except, retry_throttled};
use crate::error::InspectError;

/// The start and the gaps of the log. Read the coverage after the entries, so that it includes a
/// concurrent archiving, and the files that the archive lacks. It holds from `since_ms` on.
pub async fn read_coverage(source: &AuditSource, since_ms: u64) -> Result<Coverage, InspectError> {
    if !source.covers_archive() {
        return read_kept_coverage(source).await;
    }
    let first_kept = source.client.head(AuditHeadRequest::default()).await?.value.first;
    let mut events = BTreeMap::new();
    for action in [AuditAction::MigrateDomain, AuditAction::RecoverDomain] {
        let request =
            ListAuditRequest { action: action.name().to_owned(), since_ms, ..Default::default() };
        events.extend(collect(source, request).await?);
    }
    let start_ms = match &source.archive {
        Some(archive) => match archive.links(0..u64::MAX, since_ms).await?.first() {
            None if first_kept == 0 => return read_kept_coverage(source).await,
            Some(oldest) if oldest.entries.start == 0 || !archive.gaps().is_empty() => {
                oldest.first_ms
            }
            // The log reaches back beyond the period.
            _ => since_ms,
        },
        None => {
            let action = AuditAction::CreateAccount.name().to_owned();
            let request = ListAuditRequest { action, since_ms, limit: 1, ..Default::default() };
            collect(source, request).await?.values().next().map_or(since_ms, |it| it.time_ms)
        }
    };
    let mut coverage = Coverage::with_gaps(start_ms, source.gaps());
    events.values().for_each(|entry| coverage.add_event(entry));
    Ok(coverage)
}

async fn read_kept_coverage(source: &AuditSource) -> Result<Coverage, InspectError> {
    let client = &source.client;
    // `MigrateDomain` is the second entry.
    let oldest = collect(source, ListAuditRequest { limit: 2, ..Default::default() }).await?;
    let mut coverage = Coverage::default();
    match oldest.first_key_value() {
        Some((1.., entry)) if is_further_account(client).await? => {
            let first_kept = client.head(AuditHeadRequest::default()).await?.value.first;
            coverage = Coverage::of_account(first_kept, entry);
        }
        _ => {
            for (index, entry) in &oldest {
                coverage.add(*index, entry);
            }
        }
    }
    add_recoveries(source, &mut coverage).await?;
    Ok(coverage)
}

/// Warnings for a listing that has reached the start of its period: a migration or a recovery has
/// cut requests of the period from the log.
pub async fn warn_of_lost_entries(
    source: &AuditSource,
    request: &ListAuditRequest,
    found_nothing: bool,
) -> Result<Vec<String>, InspectError> {
    let ListAuditRequest { principal, action, resource, outcome, emergency, since_ms, .. } =
        request;
    if source.covers_archive() {
        return Ok(read_coverage(source, *since_ms)
            .await?
            .gaps(*since_ms)
            .map(str::to_owned)
            .collect());
    }
    let filters = [principal, action, resource, outcome];
    // A listing of all entries shows the migration and the recoveries themselves.
    if !found_nothing && !emergency && !request.alerts && filters.iter().all(|text| text.is_empty())
    {
        return Ok(Vec::new());
    }
    // `MigrateDomain` follows `Init`.
    let second =
        collect(source, ListAuditRequest { first: 1, limit: 1, ..Default::default() }).await?;
    let migration = second.values().find(|entry| {
        entry.time_ms > *since_ms && AuditAction::of(entry) == Some(AuditAction::MigrateDomain)
    });
    let migration = migration.map(|entry| {
        format!(
            "the log begins with the migration at {}; earlier requests are only in the export of the old log",
            utc(entry.time_ms)
        )
    });
    let mut recoveries = Coverage::default();
    add_recoveries(source, &mut recoveries).await?;
    Ok(migration.into_iter().chain(recoveries.gaps(*since_ms).map(str::to_owned)).collect())
}

async fn is_further_account(client: &Client) -> Result<bool, InspectError> {
    let status = client.only_open().status(StatusRequest { local_only: true }).await?.value;
    Ok(CallerAccount::of(&status).is_further())
}

async fn add_recoveries(source: &AuditSource, coverage: &mut Coverage) -> Result<(), InspectError> {
    let action = AuditAction::RecoverDomain.name().to_owned();
    let entries = collect(source, ListAuditRequest { action, ..Default::default() }).await?;
    entries.values().for_each(|entry| coverage.add_event(entry));
    Ok(())
}

/// The sentences about the gaps of the log from `since_ms` on.
pub async fn coverage(client: &Client, since_ms: u64) -> Result<Vec<String>, InspectError> {
    Ok(read_kept_coverage(&client.into()).await?.notes(since_ms))
}

/// Folds all entries that a further account may list.
pub async fn read_listed_evidence(
    source: &AuditSource,
    log: &mut LogEvidence,
) -> Result<(), InspectError> {
    let start = || Search::start(source, ListAuditRequest::default());
    let mut search = retry_throttled(&source.client, start).await?;
    while let Some(item) = search.next().await? {
        if let Some(entry) = &item.entry {
            log.add_listed(item.index, entry);
        }
    }
    log.end_listing(read_coverage(source, 0).await?);
    Ok(())
}

/// The policies of the keys of `scope`, which may be destroyed.
pub async fn policy_history(
    source: &AuditSource,
    scope: &KeyScope,
) -> Result<PolicyHistory, InspectError> {
    let client = &source.client;
    let mut present = Vec::new();
    // The history names a key by its ARN.
    for key in scope.keys.iter().filter(|key| key.starts_with("arn:")) {
        let request = GetKeyPolicyRequest { key_id: key.clone(), ..Default::default() };
        let reply = retry_throttled(client, || client.get_key_policy(request.clone())).await;
        let reply = except(ACCESS_DENIED, except(NOT_FOUND, reply))?.flatten();
        present.extend(reply.map(|reply| (key, reply.value.policy)));
    }
    let mut request = ListAuditRequest::default();
    scope.limit(&mut request);
    let mut history = fold(&read_changes(source, request, PolicyHistory::KEY_ACTIONS).await?);
    for (key, policy) in present {
        history.add_present(key, KEY_POLICY_NAME, &policy);
    }
    Ok(history)
}

/// The policies of a role in the caller's account, which has the `present` policies.
pub async fn role_history(
    source: &AuditSource,
    role: &str,
    present: &BTreeMap<String, String>,
) -> Result<PolicyHistory, InspectError> {
    let resource = format!("role/{role}");
    let request = ListAuditRequest { resource: resource.clone(), ..Default::default() };
    let mut changes = read_changes(source, request, PolicyHistory::ROLE_ACTIONS).await?;
    // The first account's auditors also find the roles of that name in the other accounts.
    if changes.iter().any(|entry| caller_account(entry).is_some()) {
        let caller = source.client.get_caller_identity(GetCallerIdentityRequest {}).await?.value;
        changes.retain(|entry| caller_account(entry).is_none_or(|id| id == caller.account));
    }
    let mut history = fold(&changes);
    for (name, text) in present {
        history.add_present(&resource, name, text);
    }
    Ok(history)
}

/// A search for each action skips the uses of a busy key.
async fn read_changes(
    source: &AuditSource,
    resources: ListAuditRequest,
    actions: &[AuditAction],
) -> Result<Vec<Entry>, InspectError> {
    let mut entries = BTreeMap::new();
    for action in actions {
        let request = ListAuditRequest {
            action: action.name().to_owned(),
            outcome: "success".to_owned(),
            ..resources.clone()
        };
        entries.extend(collect(source, request).await?);
    }
    Ok(entries.into_values().collect())
}

fn fold(changes: &[Entry]) -> PolicyHistory {
    let mut history = PolicyHistory::default();
    changes.iter().for_each(|entry| history.add(entry));
    history
}
