//! `conclave audit list`: searches the audit log.

use std::collections::BTreeMap;

use clap::{Args, ValueEnum};
use conclave_client::Client;
use conclave_proto::{
    audit::{AccessCheck, Approval, ApprovalSignature, ConditionValue, Entry, Outcome, Pair},
    v1::{AuditHeadRequest, GetKeyTombstoneRequest, ListAuditRequest, ListAuditResponse},
};
use serde_json::{Value, json};

use super::filters::{AuditTime, Period, TextFilters};
use crate::{
    app::App,
    error::CliError,
    key_arg::{OptionalKeyArg, describe_key, is_alias},
    output::{Format, or_dash, table},
    time::{now_ms, utc},
};

/// The width of the column REASON, enough for the usual causes of a denial.
const REASON_CHARS_MAX: usize = 50;

#[derive(Debug, Args)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    key: OptionalKeyArg,
    #[command(flatten)]
    texts: TextFilters,
    /// Only entries with this outcome.
    #[arg(long, value_enum, ignore_case = true)]
    outcome: Option<OutcomeName>,
    /// Only requests for a temporary role, and entries of principals who held a temporary role.
    #[arg(long)]
    emergency: bool,
    /// Only entries from this time on: 2026-03-01T12:00:00Z, 2026-03-01, or 15m, 2h, 7d ago.
    #[arg(long, value_name = "TIME")]
    since: Option<AuditTime>,
    /// Only entries up to this time, written as for --since. A date means the start of the day.
    #[arg(long, value_name = "TIME")]
    until: Option<AuditTime>,
    /// The maximum number of entries.
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    limit: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum OutcomeName {
    Success,
    Denied,
    Refused,
}

impl OutcomeName {
    fn name(self) -> &'static str {
        match self {
            Self::Success => "success",
            Self::Denied => "denied",
            Self::Refused => "refused",
        }
    }
}

pub(super) async fn run(app: &App, args: ListArgs) -> Result<(), CliError> {
    let period = Period::new(args.since, args.until, now_ms())?;
    let request = ListAuditRequest {
        first: 0,
        // The extra entry reveals whether more entries match.
        limit: args.limit + 1,
        principal: args.texts.principal.clone().unwrap_or_default(),
        action: args.texts.action.clone().unwrap_or_default(),
        resource: String::new(),
        request_id: app.request_id_filter(),
        outcome: args.outcome.map(|outcome| outcome.name().to_owned()).unwrap_or_default(),
        since_ms: period.since_ms.unwrap_or_default(),
        until_ms: period.until_ms.unwrap_or_default(),
        newest_first: true,
        emergency: args.emergency,
    };
    // `--request-id` is a search filter here, so the calls get random ids.
    let client = app.client_without_request_id()?;
    let resources = match args.key.name() {
        Some(key) => app.wait("looking up the key", key_resources(&client, key)).await?,
        None => vec![args.texts.resource.clone().unwrap_or_default()],
    };
    let mut items = app.wait("reading the log", search(&client, &request, resources)).await?;
    let excess = items.len().saturating_sub(args.limit as usize);
    items.drain(..excess);
    let truncated = excess > 0;
    let mut warnings = args.texts.warnings(items.is_empty());
    warnings.extend(period.warnings(items.is_empty()));
    if !truncated {
        let first = app.wait("asking", client.head(AuditHeadRequest::default())).await?.value.first;
        warnings.extend((first > 0).then(|| {
            format!(
                "the entries before {first} are archived, and were not searched; read the exports"
            )
        }));
    }
    let entries: Vec<Value> = items.iter().map(to_json).collect();
    app.show(
        &json!({ "entries": entries, "truncated": truncated, "warnings": warnings }),
        |out| {
            let header = [
                "INDEX",
                "TIME",
                "PRINCIPAL",
                "ACTION",
                "RESOURCES",
                "OUTCOME",
                "REASON",
                "REQUEST ID",
            ];
            writeln!(out, "{}", table(header, items.iter().map(to_row)))
        },
    )?;
    for warning in &warnings {
        app.print_warning(&format!("warning: {warning}"));
    }
    if truncated && app.output() == Format::Table {
        app.print_note(&format!(
            "More entries match; showing the newest {}. Raise --limit, or go back with --until.",
            args.limit
        ));
    }
    Ok(())
}

/// Returns the ARNs of a key and of its current aliases. The request of an unknown principal is
/// logged only under the alias that the caller used.
async fn key_resources(client: &Client, key: String) -> Result<Vec<String>, CliError> {
    let metadata = match describe_key(client, &key).await {
        // The history of a key outlives the key.
        Err(error) if error.name() == "NotFoundException" && !is_alias(&key) => {
            let request = GetKeyTombstoneRequest { key_id: key };
            return Ok(vec![client.get_key_tombstone(request).await?.value.key_id]);
        }
        // A key policy must not hide the key's history from auditors.
        Err(error) if error.name() == "AccessDeniedException" && !is_alias(&key) => {
            return Ok(vec![key]);
        }
        result => result?,
    };
    let (prefix, _) = metadata.arn.rsplit_once(':').ok_or(CliError::Protocol("malformed ARN"))?;
    let mut arns = vec![metadata.arn.clone()];
    arns.extend(metadata.aliases.iter().map(|alias| format!("{prefix}:{alias}")));
    Ok(arns)
}

/// Sends `request` once for each resource, and merges the entries in commit order.
async fn search(
    client: &Client,
    request: &ListAuditRequest,
    resources: Vec<String>,
) -> Result<Vec<ListAuditResponse>, CliError> {
    let mut by_index = BTreeMap::new();
    for resource in resources {
        let request = ListAuditRequest { resource, ..request.clone() };
        let mut stream = client.list_audit(request).await?.value;
        while let Some(item) = stream.next().await? {
            by_index.insert(item.index, item);
        }
    }
    Ok(by_index.into_values().collect())
}

fn to_row(item: &ListAuditResponse) -> [String; 8] {
    let entry = item.entry.clone().unwrap_or_default();
    [
        item.index.to_string(),
        utc(item.time_ms),
        principal_cell(&entry),
        entry.action.clone(),
        or_dash(&entry.resources.join(", ")),
        outcome(&entry).to_owned(),
        or_dash(&short_reason(&entry.reason)),
        or_dash(&entry.request_id),
    ]
}

/// The first sentence of a reason, cut to the width of the column. A denial begins at its cause,
/// because other columns show the principal, the action and the resource.
fn short_reason(reason: &str) -> String {
    let denial = reason.split_once(" on resource: ").and_then(|(_, rest)| rest.split_once(' '));
    let cause = denial.map_or(reason, |(_, cause)| cause);
    let sentence = cause.split_once(". ").map_or(cause, |(first, _)| first);
    if sentence.chars().count() <= REASON_CHARS_MAX {
        return sentence.to_owned();
    }
    sentence.chars().take(REASON_CHARS_MAX - 1).chain(['…']).collect()
}

/// The principal, with a conspicuous mark if the principal held temporary roles.
fn principal_cell(entry: &Entry) -> String {
    if entry.temporary_roles.is_empty() {
        return or_dash(&entry.principal);
    }
    let roles: Vec<&str> = entry.temporary_roles.iter().map(|role| role.name.as_str()).collect();
    format!("{} (EMERGENCY: {})", entry.principal, roles.join(", "))
}

fn to_json(item: &ListAuditResponse) -> Value {
    let entry = item.entry.clone().unwrap_or_default();
    json!({
        "index": item.index,
        "time_ms": item.time_ms,
        "log_index": item.log_index,
        "position": item.position,
        "request_id": entry.request_id,
        "retry_of": entry.retry_of,
        "principal": entry.principal,
        "certificate_serial": entry.certificate_serial,
        "access_key_id": entry.access_key_id,
        "source_address": entry.source_address,
        "node": entry.node,
        "region": entry.region,
        "action": entry.action,
        "resources": entry.resources,
        "parameters": pairs(&entry.parameters),
        "encryption_context": pairs(&entry.encryption_context),
        "outcome": outcome(&entry),
        "reason": entry.reason,
        "decided_by": entry.decided_by,
        "roles": entry.roles,
        "checks": entry.checks.iter().map(check_json).collect::<Value>(),
        "approval": entry.approval.as_ref().map(approval_json),
        "temporary_roles": pairs(&entry.temporary_roles),
    })
}

fn check_json(check: &AccessCheck) -> Value {
    let value_json = |value: &ConditionValue| json!({ "key": value.key, "values": value.values });
    json!({
        "action": check.action,
        "resource": check.resource,
        "values": check.values.iter().map(value_json).collect::<Value>(),
        "allowed": check.allowed,
        "explanation": check.explanation,
    })
}

/// Bytes appear in hex, as in an export.
fn approval_json(approval: &Approval) -> Value {
    let signature_json = |signed: &ApprovalSignature| {
        json!({
            "approver": signed.approver,
            "certificate": hex::encode(&signed.certificate),
            "signature": hex::encode(&signed.signature),
        })
    };
    json!({
        "statement": hex::encode(&approval.statement),
        "signatures": approval.signatures.iter().map(signature_json).collect::<Value>(),
    })
}

fn pairs(pairs: &[Pair]) -> Vec<Value> {
    pairs.iter().map(|pair| json!({ "name": pair.name, "value": pair.value })).collect()
}

pub(super) fn outcome(entry: &Entry) -> &'static str {
    match entry.outcome() {
        Outcome::Unspecified => "unspecified",
        Outcome::Success => "success",
        Outcome::Denied => "denied",
        Outcome::Refused => "refused",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_reason_is_cut_between_characters() {
        assert_eq!(short_reason(&"é".repeat(50)), "é".repeat(50));
        assert_eq!(short_reason(&"é".repeat(51)), "é".repeat(49) + "…");
    }

    #[test]
    fn temporary_roles_stand_out_in_the_table() {
        let mut entry = Entry { principal: "alice".into(), ..Entry::default() };
        assert_eq!(principal_cell(&entry), "alice");
        entry.temporary_roles.push(Pair { name: "key-user".into(), value: "outage".into() });
        assert_eq!(principal_cell(&entry), "alice (EMERGENCY: key-user)");
    }
}
