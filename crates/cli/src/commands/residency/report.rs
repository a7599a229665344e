//! `conclave residency report`: verifies the audit log, and folds the same entries into a report.

use std::path::PathBuf;

use clap::Args;
use conclave_audit::{
    Checkpoint, Expectation, Head, Verifier,
    export::Line,
    residency::{DomainHistory, DomainReport, LIMITS, Moment, Verdict},
};
use serde_json::{Value, json};

use super::{html, page::Page};
use crate::{
    app::App,
    commands::audit::history::HistoryReader,
    error::CliError,
    files::{SECRET, write_output},
    key_arg::OptionalKeyArg,
    output::printable,
};

#[derive(Debug, Args)]
pub(crate) struct ReportArgs {
    #[command(flatten)]
    key: OptionalKeyArg,
    /// Exports of the audit log, oldest first. The cluster's log continues the exports, unless
    /// --offline is given.
    #[arg(long, value_name = "FILE", num_args = 1..)]
    history: Vec<PathBuf>,
    /// Read only the exports, and call no node.
    #[arg(long, requires = "history")]
    offline: bool,
    /// The size and root hash from an earlier report or verification. The log must extend that
    /// earlier log.
    #[arg(long, value_name = "SIZE:HASH")]
    expect: Vec<Expectation>,
    /// Also write the report to this file, as a self-contained web page with mode 600.
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
}

pub(super) async fn run(app: &App, args: ReportArgs) -> Result<(), CliError> {
    check_html_path(&args)?;
    let (history, verified) = read_log(app, &args).await?;
    let report = match args.key.name() {
        Some(key) => history.report_key(&key),
        None => Ok(history.report()),
    };
    let report = report.map_err(|error| CliError::NotDone(printable(&error.to_string())))?;
    let page = Page::new(&report, &verified);
    if let Some(path) = &args.html {
        write_output(Some(path), html::render(&page).as_bytes(), SECRET)?;
    }
    app.show(&to_json(&report, &verified), |out| page.write_text(out))?;
    let problem = match report.verdict {
        Verdict::Ok => return Ok(()),
        Verdict::Incomplete => "the report is incomplete, so a key may have been in other places",
        Verdict::Violated => "the report shows a violation of the allowed regions or of a rule",
    };
    Err(CliError::NotDone(problem.to_owned()))
}

/// An export may be the only copy of archived entries.
fn check_html_path(args: &ReportArgs) -> Result<(), CliError> {
    let Some(html) = args.html.as_ref().and_then(|path| path.canonicalize().ok()) else {
        return Ok(());
    };
    match args.history.iter().any(|path| path.canonicalize().is_ok_and(|path| path == html)) {
        true => Err(CliError::Usage("--html would replace an export of --history".to_owned())),
        false => Ok(()),
    }
}

/// Returns the history only if all entries are verified.
async fn read_log(
    app: &App,
    args: &ReportArgs,
) -> Result<(DomainHistory, conclave_audit::Report), CliError> {
    let verifier = Verifier::new(Some(app.audit_key()?), args.expect.clone());
    let client = if args.offline { None } else { Some(app.client()?) };
    let mut reader = HistoryReader::new(verifier.with_gaps());
    let mut history = DomainHistory::default();
    let mut visit = |line: &Line, _: Option<&Head>| match line {
        Line::Header(header) => history.skip_to(header.start.size),
        Line::Entry(it) => {
            history.push(Moment { index: it.index, time_ms: it.data.time_ms }, &it.entry);
        }
        Line::Checkpoint(_) => {}
    };
    reader.read_files(&args.history, &mut visit)?;
    if let Some(client) = client {
        app.wait("reading the audit log", reader.read_cluster(&client, visit)).await?;
    }
    Ok((history, reader.verifier.finish()?))
}

/// The result has a list of domains, because each domain has its own log and checkpoint.
fn to_json(report: &DomainReport, verified: &conclave_audit::Report) -> Value {
    let Checkpoint { origin, size, root, time_ms, .. } = &verified.checkpoint;
    let mut domain = json!(report);
    domain["origin"] = json!(origin.as_str());
    domain["checkpoint"] = json!({
        "size": size,
        "time_ms": time_ms,
        "expect": format!("{size}:{}", hex::encode(root)),
        "audit_key": verified.signed_by.to_string(),
    });
    json!({
        "verdict": report.verdict,
        "complete": report.gaps.is_empty(),
        "domains": [domain],
        "limits": LIMITS,
    })
}
