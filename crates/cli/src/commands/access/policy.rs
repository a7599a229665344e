//! `conclave policy`: checks policy files, and explains past decisions.

use clap::Subcommand;
use conclave_analysis::access::{decision_json, decision_text};
use conclave_analysis::account::CallerAccount;
use conclave_audit::accounts::caller_account;
use conclave_inspect::audit::AuditSource;
use conclave_proto::{audit::Entry, v1::ListAuditRequest};
use serde_json::{Value, json};

use super::{
    replay::{self, ReplayArgs},
    review::files::{self, CheckArgs},
    simulate::{self, SimulateArgs},
};
use crate::{
    app::App,
    commands::answers::history::{self, HistoryArgs},
    commands::audit::search::Search,
    commands::status,
    error::CliError,
};

#[derive(Debug, Subcommand)]
pub(crate) enum PolicyCommand {
    /// Find errors and traps in key policies and identity policies. Files need no cluster.
    Check(CheckArgs),
    /// Decide a request without sending the request. Exits with 1 for a denial.
    Simulate(Box<SimulateArgs>),
    /// Explain the decision about a past request, from the audit log.
    Explain {
        /// The request id, from the error message or from `conclave audit list`.
        #[arg(value_name = "REQUEST-ID", value_parser = clap::builder::NonEmptyStringValueParser::new())]
        id: String,
    },
    /// List the past requests that a directory of files would decide differently.
    ///
    /// Exits with 1 if the files would deny a request that has succeeded.
    Replay(ReplayArgs),
    /// Show the past policies of a key or a role with their diffs, from the audit log.
    History(HistoryArgs),
}

pub(crate) async fn run(app: &App, command: PolicyCommand) -> Result<(), CliError> {
    match command {
        PolicyCommand::Check(args) => files::run(app, &args).await,
        PolicyCommand::Simulate(args) => simulate::run(app, &args).await,
        PolicyCommand::Explain { id } => explain(app, &id).await,
        PolicyCommand::History(args) => history::run(app, &args).await,
        PolicyCommand::Replay(args) => replay::run(app, &args).await,
    }
}

/// Shows every entry with the request id, because clients choose the ids.
async fn explain(app: &App, request_id: &str) -> Result<(), CliError> {
    let source = app.audit_source(&app.client_without_request_id()?).await?;
    let entries = app.wait("reading the log", find_entries(&source, request_id)).await?;
    let reader = match entries.is_empty() || entries.iter().any(|it| caller_account(it).is_some()) {
        true => status::caller_account(app).await.unwrap_or_default(),
        false => CallerAccount::Only,
    };
    if entries.is_empty() {
        return Err(CliError::NotDone(describe_absence(request_id, &source, reader.is_further())));
    }
    app.show(&json!({ "entries": entries.iter().map(decision_json).collect::<Value>() }), |out| {
        let texts: Vec<_> = entries.iter().map(|entry| decision_text(entry, &reader)).collect();
        write!(out, "{}", texts.join("\n"))
    })
}

fn describe_absence(request_id: &str, source: &AuditSource, is_team: bool) -> String {
    let unread = match (source.covers_archive(), is_team) {
        (true, _) => source.gaps().iter().map(|(_, gap)| format!("; {gap}")).collect(),
        (false, true) => ", or the entry is archived (add --audit-archive nodes)".to_owned(),
        (false, false) => ", or the entry is archived".to_owned(),
    };
    let advice = "see `conclave audit list --outcome denied`";
    match is_team {
        true => format!(
            "your account's entries have no request {request_id}{unread}. Another account's request \
             for your key shows its id only once both accounts have named each other; {advice}"
        ),
        false => format!("the audit log has no request {request_id}{unread}; {advice}"),
    }
}

async fn find_entries(source: &AuditSource, request_id: &str) -> Result<Vec<Entry>, CliError> {
    // Only the entries themselves have request ids, so the archive would be read in full.
    if source.covers_archive() {
        let kept = Box::pin(find_entries(&(&source.client).into(), request_id)).await?;
        if !kept.is_empty() {
            return Ok(kept);
        }
    }
    let request = ListAuditRequest { request_id: request_id.to_owned(), ..Default::default() };
    let mut stream = Search::start(source, request).await?;
    let mut entries = Vec::new();
    while let Some(item) = stream.next().await? {
        entries.extend(item.entry);
    }
    Ok(entries)
}
