//! `conclave policy history`: the past policies of a key or a role.

use clap::Args;
use conclave_analysis::access::{PolicyHistory, PolicyVersion};
use conclave_analysis::text::canonical;
use conclave_inspect::access::all_roles;
use conclave_inspect::audit::{
    AuditSource, policy_history, read_coverage, read_key_scope, role_history,
};
use serde_json::json;

use super::print::CsvArg;
use crate::{
    app::App,
    commands::scope::Scope,
    error::CliError,
    key_arg::OptionalKeyArg,
    output::{indented, lines, or_dash},
    time::{PastTime, utc},
};

#[derive(Debug, Args)]
pub(crate) struct HistoryArgs {
    #[command(flatten)]
    key: OptionalKeyArg,
    /// The policies of this role, instead of a key's policy.
    #[arg(long, value_name = "NAME", conflicts_with = "any_key")]
    role: Option<String>,
    /// Show the policy that was in force at this time, and its changes since then:
    /// 2026-03-01T12:00:00Z, 2026-03-01 (midnight in UTC), or 30d ago.
    #[arg(long, value_name = "TIME")]
    at: Option<PastTime>,
    #[command(flatten)]
    format: CsvArg,
}

pub(crate) async fn run(app: &App, args: &HistoryArgs) -> Result<(), CliError> {
    args.format.check(app)?;
    let at_ms = args.at.map(|at| at.checked_ms("--at")).transpose()?;
    let source = app.audit_source(&app.client_without_request_id()?).await?;
    let (history, alias_note) = app.wait("reading the log", read(&source, args)).await?;
    let coverage = app.wait("reading the log", read_coverage(&source, 0)).await?;
    let mut notes = coverage.notes(at_ms.unwrap_or(0));
    let versions = match at_ms {
        Some(ms) if ms < coverage.start_ms() && !notes.is_empty() => {
            return Err(CliError::NotDone(format!(
                "the log in the cluster begins at {}, so the policy at {} is unknown; give --audit-archive, or read the exports, for example with `conclave report --history`",
                utc(coverage.start_ms()),
                utc(ms.max(1))
            )));
        }
        Some(ms) => history.in_force_at(ms),
        None => history.versions(|_| true),
    };
    let json = json!({ "at_ms": at_ms, "versions": versions, "complete": notes.is_empty() });
    notes.splice(..0, alias_note);
    notes.extend(source.note());
    if versions.is_empty() {
        let log = match Scope::of_log(app).await?.is_account() {
            true => "Your account's part of the log",
            false => "The log",
        };
        notes.push(format!("{log} shows no policy. Check the name, and that the key or the role existed at that time."));
    }
    let table = PolicyVersion::to_table(&versions).with_notes(&notes);
    args.format.show_with_text(app, json, &table, || {
        versions
            .iter()
            .map(|version| to_text(version, at_ms.is_some()))
            .collect::<Vec<_>>()
            .join("\n")
    })
}

/// The history, and a note if an alias has named several keys.
async fn read(
    source: &AuditSource,
    args: &HistoryArgs,
) -> Result<(PolicyHistory, Option<String>), CliError> {
    let Some(name) = &args.role else {
        let missing = || CliError::Usage("give a key, or a role with --role".to_owned());
        let scope = read_key_scope(source, &args.key.clone().name().ok_or_else(missing)?).await?;
        return Ok((policy_history(source, &scope).await?, scope.note));
    };
    let role = all_roles(&source.client)
        .await?
        .into_iter()
        .find(|role| role.name == *name)
        .unwrap_or_default();
    if role.built_in {
        return Err(CliError::NotDone(format!(
            "the role {name} is built in, and changes only with upgrades; see `conclave role show {name}`"
        )));
    }
    let history = role_history(source, name, &role.policies).await?;
    // A deleted role is known only from the log.
    if role.name.is_empty() && history.versions(|_| true).is_empty() {
        return Err(CliError::NotDone(format!(
            "no role is named {name}, and the kept log shows none; see `conclave role list`"
        )));
    }
    Ok((history, None))
}

fn to_text(version: &PolicyVersion, shows_policy: bool) -> String {
    let until = version.until_ms.map_or("now".to_owned(), utc);
    let cause =
        [&version.principal, &version.action, &version.request_id].map(String::as_str).join(" ");
    let mut text = lines([
        ("policy", format!("{} of {}", version.name, version.resource)),
        (
            if version.sha256.is_some() { "in force" } else { "removed" },
            format!("from {} until {until}", version.start_text()),
        ),
        ("request", or_dash(cause.trim())),
    ]);
    if shows_policy {
        let digest = || format!("SHA-256 {}", version.sha256.as_deref().unwrap_or_default());
        text += &indented(&version.policy.as_deref().map_or_else(digest, canonical));
        text += "changes since then:\n";
    }
    text + &indented(version.diff_text())
}
