//! `conclave residency report`: verifies the audit log, and folds the same entries into a report.

use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;

use clap::{ArgGroup, Args};
use conclave_analysis::residency::{Page, Part, all_regions, is_complete};
use conclave_audit::{
    Checkpoint, VerifierKey,
    residency::{LIMITS, Verdict, report_domains},
};
use serde_json::{Value, json};

use super::logs::{DomainExpectation, LinkedArchive, LogReaders, check_output_path};
use crate::{
    app::App,
    error::CliError,
    files::{SECRET, write_output},
    key_arg::OptionalKeyArg,
    output::{printable, table},
};

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("linked_logs").multiple(true).args(["history", "linked_archives"])))]
pub(crate) struct ReportArgs {
    #[command(flatten)]
    key: OptionalKeyArg,
    /// Exports of the audit log, oldest first. The cluster's log continues the exports, unless
    /// --offline is given. Also the exports of linked domains, each domain's oldest first.
    #[arg(long, value_name = "FILE", num_args = 1..)]
    history: Vec<PathBuf>,
    /// The audit key of a linked domain whose exports or archive are given; repeat for each domain.
    #[arg(long = "linked-audit-key", value_name = "KEY", requires = "linked_logs")]
    linked_audit_keys: Vec<VerifierKey>,
    /// The audit archive of the linked domain NAME; repeat for each domain.
    #[arg(
        long = "linked-audit-archive",
        value_name = "NAME=LOCATION",
        requires = "linked_audit_keys"
    )]
    linked_archives: Vec<LinkedArchive>,
    /// Read only the exports and the archive, and call no node.
    #[arg(long)]
    offline: bool,
    /// The size and root hash from an earlier report or verification. The log must extend that
    /// earlier log. For a linked domain, write NAME=SIZE:HASH.
    #[arg(long, value_name = "SIZE:HASH")]
    expect: Vec<DomainExpectation>,
    /// Also write the report to this file, as a self-contained web page with mode 600.
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
}

pub(super) async fn run(app: &App, args: ReportArgs) -> Result<(), CliError> {
    if let Some(path) = &args.html {
        check_output_path("--html", path, &args.history)?;
    }
    let mut readers = LogReaders::new(app.audit_key()?, &args.linked_audit_keys, &args.expect)?;
    let client = if args.offline { None } else { Some(app.client()?) };
    readers.open_linked(&args.linked_archives).await?;
    let archive = match &client {
        Some(client) => app.audit_source(client).await?.archive,
        None => app.offline_archive(app.audit_key()?).await?,
    };
    let reads_all = args.offline || !args.history.is_empty() || !args.expect.is_empty();
    match &archive {
        Some(archive) if reads_all => readers.set_own_archive(Arc::clone(archive)),
        Some(archive) => {
            app.wait("reading the archive", readers.read_summaries(archive, |_| {})).await?
        }
        None if args.offline && args.history.is_empty() => {
            return Err(CliError::Usage("--offline needs --history or --audit-archive".to_owned()));
        }
        None => {}
    }
    readers.read_history(&args.history, |_| {}).await?;
    if let Some(client) = client {
        app.wait("reading the audit log", readers.read_cluster(&client, |_| {})).await?;
    }
    let (logs, verified) = readers.finish()?;
    let reports = report_domains(&logs, args.key.name().as_deref());
    let reports = reports.map_err(|error| CliError::NotDone(printable(&error.to_string())))?;
    let parts: Vec<_> = reports
        .iter()
        .map(|(at, report)| Part { name: &logs[*at].name, report, verified: &verified[*at] })
        .collect();
    let page = Page::new(&parts);
    if let Some(path) = &args.html {
        write_output(Some(path), page.to_html().as_bytes(), SECRET)?;
    }
    app.show(&to_json(&page, &parts), |out| write_text(&page, out))?;
    let problem = match page.verdict {
        Verdict::Ok => return Ok(()),
        Verdict::Incomplete => "the report is incomplete, so a key may have been in other places",
        Verdict::Violated => "the report shows a violation of the allowed regions or of a rule",
    };
    Err(CliError::NotDone(problem.to_owned()))
}

fn write_text(page: &Page, out: &mut dyn Write) -> io::Result<()> {
    writeln!(out, "{}", printable(&page.title))?;
    for (name, value) in &page.facts {
        writeln!(out, "{:12}{}", format!("{name}:"), printable(value))?;
    }
    for section in &page.sections {
        writeln!(out, "\n{}", printable(&section.title))?;
        if section.columns.is_empty() {
            for item in section.rows.iter().flatten() {
                writeln!(out, "- {}", printable(item))?;
            }
            continue;
        }
        let mut text = table([], []);
        text.set_header(&section.columns);
        for row in &section.rows {
            text.add_row(row.iter().map(|cell| printable(cell)));
        }
        writeln!(out, "{text}")?;
    }
    Ok(())
}

/// The result has a list of domains, because each domain has its own log and checkpoint.
fn to_json(page: &Page, parts: &[Part<'_>]) -> Value {
    let describe = |Part { name, report, verified }: &Part<'_>| {
        let Checkpoint { origin, size, root, time_ms, .. } = &verified.checkpoint;
        let mut domain = json!(report);
        domain["name"] = json!(name);
        if verified.summarized > 0 {
            domain["summarized_entries"] = json!(verified.summarized);
        }
        domain["origin"] = json!(origin.as_str());
        domain["checkpoint"] = json!({
            "size": size,
            "time_ms": time_ms,
            "expect": format!("{size}:{}", hex::encode(root)),
            "audit_key": verified.signed_by.to_string(),
        });
        domain
    };
    json!({
        "verdict": page.verdict,
        "complete": is_complete(parts),
        "regions": all_regions(parts),
        "domains": parts.iter().map(describe).collect::<Vec<_>>(),
        "limits": LIMITS,
    })
}

#[cfg(test)]
mod tests {
    use conclave_analysis::table::Table;

    use super::*;

    #[test]
    fn text_from_the_log_cannot_drive_a_terminal() {
        let hostile = || "a\u{1b}\u{202e}\n".to_owned();
        let page = Page {
            title: hostile(),
            verdict: Verdict::Ok,
            facts: vec![("regions", hostile())],
            sections: vec![
                Table::without_header("Imports", [[hostile()]]),
                Table::new("Nodes", ["NODE"], [[hostile()]]),
            ],
        };
        let mut text = Vec::new();
        write_text(&page, &mut text).unwrap();
        let text = String::from_utf8(text).unwrap();
        assert_eq!(text.matches("a\u{fffd}\u{fffd}\u{fffd}").count(), 4, "{text:?}");
    }
}
