//! Decisions and settings, as text and as JSON.

use conclave_audit::accounts::{caller_account, key_account};
use conclave_audit::alerts::alerts_of;
use conclave_audit::parameters::{CALLER_REASON, parameter};
use conclave_proto::audit::{AccessCheck, ConditionValue, Entry};
use conclave_proto::v1::{AccessSettings, Schedule};
use serde_json::{Value, json};

use crate::account::CallerAccount;
use crate::audit::outcome;
use crate::text::{duration, escaped, indented, lines, or_dash, utc};

/// Explains the decision about a past request to an auditor in the account `reader`.
pub fn decision_text(entry: &Entry, reader: &CallerAccount) -> String {
    let is_hidden = |account: Option<&str>| {
        reader.further_id().zip(account).is_some_and(|(own, other)| own != other)
    };
    let hides_caller = is_hidden(caller_account(entry));
    let roles = match hides_caller {
        true => "not shown across accounts".to_owned(),
        false => or_dash(&entry.roles.join(", ")),
    };
    let describe = |check: &AccessCheck| {
        if !hides_caller && !is_hidden(key_account(&check.resource)) {
            return check_text(check);
        }
        check_text(&AccessCheck { values: Vec::new(), ..check.clone() })
            + &indented("Condition values are not shown across accounts.")
    };
    // The message of a denial by policies only refers to this command.
    let is_explained = entry.checks.iter().any(|check| !check.explanation.is_empty());
    let reason = if is_explained { "" } else { &entry.reason };
    let account = caller_account(entry).map(|id| format!(" of the account {id}"));
    let head = lines([
        ("principal", format!("{}{}", entry.principal, account.unwrap_or_default())),
        ("roles", roles),
        (
            "request",
            format!(
                "{} at {} from {}",
                entry.action,
                utc(entry.time_ms),
                or_dash(&entry.source_address)
            ),
        ),
        ("outcome", format!("{} {reason}", outcome(entry)).trim_end().to_owned()),
    ]);
    let claim =
        parameter(entry, CALLER_REASON).map(|text| format!("the caller says: {}\n", escaped(text)));
    head + &entry.checks.iter().map(describe).collect::<String>()
        + &decided_by_text(&entry.decided_by)
        + &alerts_text(alerts_of(entry))
        + &claim.unwrap_or_default()
}

/// A line for each statement that raises an alert.
pub fn alerts_text<'a>(statements: impl Iterator<Item = &'a str>) -> String {
    statements.map(|name| format!("alert: {}\n", escaped(name))).collect()
}

/// Like [`decision_text`], for scripts.
pub fn decision_json(entry: &Entry) -> Value {
    let mut json = json!({
        "principal": entry.principal,
        "roles": entry.roles,
        "action": entry.action,
        "time_ms": entry.time_ms,
        "source_address": entry.source_address,
        "outcome": outcome(entry),
        "reason": entry.reason,
        "checks": entry.checks.iter().map(check_json).collect::<Value>(),
        "decided_by": entry.decided_by,
        "alerts": alerts_of(entry).collect::<Value>(),
        "caller_reason": parameter(entry, CALLER_REASON),
    });
    if let Some(id) = caller_account(entry) {
        json["caller_account"] = json!(id);
    }
    json
}

/// A simulated or recorded check, with the condition values and the explanation.
pub fn check_text(check: &AccessCheck) -> String {
    let verdict = if check.allowed { "allow" } else { "deny" };
    let mut text = escaped(&format!("{verdict}: {} on {}", check.action, check.resource)) + "\n";
    for ConditionValue { key, values } in &check.values {
        let values = if values.is_empty() {
            "is absent".to_owned()
        } else {
            format!("= {}", values.join(", "))
        };
        text += &indented(&escaped(&format!("{key} {values}")));
    }
    text + &indented(&check.explanation)
}

/// Like [`check_text`], for scripts.
pub fn check_json(check: &AccessCheck) -> Value {
    json!({
        "action": check.action,
        "resource": check.resource,
        "allowed": check.allowed,
        "values": check.values.iter().map(|it| (&it.key, it.values.clone())).collect::<Value>(),
        "explanation": check.explanation,
    })
}

/// A line with the deciding statements.
pub fn decided_by_text(statements: &[String]) -> String {
    match statements {
        [] => "decided by: no statement\n".to_owned(),
        _ => format!("decided by: {}\n", escaped(&statements.join(", "))),
    }
}

/// A line for each setting and schedule.
pub fn settings_text(settings: &AccessSettings) -> String {
    let approvers = match settings.approvers.join(", ") {
        // A further account does not learn the names.
        names if names.is_empty() && settings.approval_threshold > 0 => {
            "of the first account".to_owned()
        }
        names => or_dash(&names),
    };
    let mut text = lines([
        ("mode", settings.mode.clone()),
        ("deletion protection", format!("{} days", settings.deletion_protection_days)),
        ("approvers", approvers),
        ("approval threshold", settings.approval_threshold.to_string()),
        ("approval lifetime", duration(settings.approval_lifetime_seconds)),
    ]);
    if let Some(tag) = settings.deletion_protection_except.as_ref().filter(|tag| !tag.is_empty()) {
        text += &lines([("deletion protection exempts the tag", tag.clone())]);
    }
    if let days @ 1.. = settings.access_key_days() {
        text += &lines([("access key lifetime", format!("{days} days"))]);
    }
    for (name, Schedule { days, opens, minutes, time_zone }) in &settings.schedules {
        let (days, length) = (days.join(","), duration(minutes.saturating_mul(60)));
        text += &lines([(
            &format!("schedule {name}"),
            format!("{days} {opens} for {length}, {time_zone}"),
        )]);
    }
    text
}
