//! `conclave report`: one HTML file with the evidence for an auditor.

use std::path::{Path, PathBuf};

use clap::{ArgGroup, Args};
use conclave_analysis::access::Model;
use conclave_analysis::evidence::{
    Chapter, Evidence, Finding, LogEvidence, describe_cuts, is_report, render,
};
use conclave_analysis::residency::{Page, Part};
use conclave_audit::{
    VerifierKey,
    export::Line,
    residency::{Verdict, report_domains},
};
use conclave_client::Client;
use conclave_inspect::access::name_further_accounts;
use conclave_inspect::audit::read_listed_evidence;
use serde_json::{Value, json};

use super::answers::keys::{read_keys, read_model};
use super::audit::history::HistoryPart;
use super::residency::logs::{DomainExpectation, LinkedArchive, LogReaders, check_output_path};
use crate::{
    app::App,
    error::CliError,
    files::{AtomicFile, SECRET, read_start},
    output::{lines, printable, table},
    time::PastTime,
};

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("linked_logs").multiple(true).args(["history", "linked_archives"])))]
pub(crate) struct ReportArgs {
    /// The start of the period: 2026-03-01, or 30d ago. The period ends now.
    #[arg(long, value_name = "TIME", default_value = "90d")]
    since: PastTime,
    /// The file for the report, with mode 600.
    #[arg(long, value_name = "FILE", default_value = "conclave-report.html")]
    out: PathBuf,
    /// Exports with the archived entries, oldest first. For residency, also those of linked domains.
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
    /// The checkpoint of an earlier report. The log must extend that earlier log.
    #[arg(long, value_name = "SIZE:HASH")]
    expect: Vec<DomainExpectation>,
}

/// For the first account, writes no file unless the log passes its verification.
pub(crate) async fn run(app: &App, args: &ReportArgs) -> Result<(), CliError> {
    let mut log = LogEvidence::new(args.since.checked_ms("--since")?);
    check_output_path("--out", &args.out, &args.history)?;
    require_replaceable(&args.out)?;
    let file = AtomicFile::create(&args.out, SECRET)?;
    let client = app.client_without_request_id()?;
    let mut model = read_model(app, &client).await?;
    if model.account.is_further() {
        return report_further_account(app, args, &client, model, log, file).await;
    }
    let mut readers = LogReaders::new(app.audit_key()?, &args.linked_audit_keys, &args.expect)?;
    name_further_accounts(&client, &mut model).await?;
    readers.open_linked(&args.linked_archives).await?;
    match app.audit_source(&client).await?.archive {
        Some(archive) if args.history.is_empty() && args.expect.is_empty() => {
            let reading =
                readers.read_summaries(&archive, |summary| log.add_summary(&model, summary));
            app.wait("reading the archive", reading).await?;
        }
        Some(archive) => readers.set_own_archive(archive),
        None => {}
    }
    let mut visit = |part: HistoryPart<'_>| match part {
        HistoryPart::Line(Line::Entry(it), _) => log.add_for(&model, it.index, &it.entry),
        HistoryPart::Unread(summary) => log.add_summary(&model, summary),
        HistoryPart::Line(..) | HistoryPart::Verified(_) => {}
    };
    readers.read_history(&args.history, &mut visit).await?;
    let visit = |line: &Line| visit(HistoryPart::Line(line, None));
    app.wait("verifying the audit log", readers.read_cluster(&client, visit)).await?;
    let (logs, verified) = readers.finish()?;
    let (inventory, status) = read_keys(app, &client, Some(&mut model)).await?;

    let residency = report_domains(&logs, None)
        .map_err(|error| CliError::NotDone(printable(&error.to_string())))?;
    let evidence = Evidence {
        model: &model,
        inventory: &inventory,
        status: &status,
        log: &log,
        verified: Some(&verified[0]),
        residency: residency.iter().map(|(_, it)| it.verdict).fold(Verdict::Ok, Verdict::max),
    };
    let parts = residency.iter().map(|(at, report)| Part {
        name: &logs[*at].name,
        report,
        verified: &verified[*at],
    });
    let mut chapters = evidence.chapters();
    chapters.push(Page::new(&parts.collect::<Vec<_>>()).into_chapter());
    publish(app, &evidence, chapters, file, &args.out)
}

/// A further account gets no export, so its report rests on the listing of its own entries.
async fn report_further_account(
    app: &App,
    args: &ReportArgs,
    client: &Client,
    mut model: Model,
    mut log: LogEvidence,
    file: AtomicFile,
) -> Result<(), CliError> {
    if !args.history.is_empty() || !args.expect.is_empty() {
        return Err(CliError::Usage(
            "only the first account can verify the audit log; leave out --history and --expect"
                .to_owned(),
        ));
    }
    let source = app.audit_source(client).await?;
    app.wait("reading the audit log", read_listed_evidence(&source, &mut log)).await?;
    let (inventory, status) = read_keys(app, client, Some(&mut model)).await?;
    let evidence = Evidence {
        model: &model,
        inventory: &inventory,
        status: &status,
        log: &log,
        verified: None,
        residency: Verdict::Ok,
    };
    publish(app, &evidence, evidence.chapters(), file, &args.out)
}

/// Writes the file, and prints its summary.
fn publish(
    app: &App,
    evidence: &Evidence<'_>,
    chapters: Vec<Chapter>,
    mut file: AtomicFile,
    path: &Path,
) -> Result<(), CliError> {
    let findings = evidence.findings(&chapters);
    let attention = Finding::to_table(&findings);
    file.write(
        render(&evidence.status.domain, &attention, &evidence.scope(), &chapters).as_bytes(),
    )?;
    file.commit()?;

    let path = path.display().to_string();
    let gaps = [describe_cuts(&chapters), evidence.gaps()].concat();
    let is_complete = gaps.is_empty();
    let notes = [gaps, evidence.not_read()].concat();
    let mut json = json!({
        "file": path,
        "expect": evidence.expectation(),
        "attention": findings,
        "summary": chapters.iter().map(|it| (it.title, it.summary.as_str())).collect::<Value>(),
        "complete": is_complete,
        "notes": notes,
    });
    evidence.model.account.add_to(&mut json);
    app.show(&json, |out| {
        write!(out, "{}", evidence.model.account.heading())?;
        if !findings.is_empty() {
            let rows = findings
                .iter()
                .map(|it| [it.message.to_owned(), it.count.to_string(), it.chapter.to_owned()]);
            writeln!(out, "{}\n", table(["NEEDS ATTENTION", "CASES", "CHAPTER"], rows).trim_fmt())?;
        }
        let rows = chapters.into_iter().map(|it| [it.title.to_owned(), it.summary]);
        writeln!(out, "{}\n", table(["CHAPTER", "SUMMARY"], rows).trim_fmt())?;
        let place = match evidence.expectation() {
            Some(checkpoint) => lines([("report", path), ("checkpoint", checkpoint)]),
            None => lines([("report", path)]),
        };
        write!(out, "{place}")?;
        notes.iter().try_for_each(|note| writeln!(out, "note: {}", printable(note)))
    })
}

/// Refuses to put the report over a file with other content.
fn require_replaceable(path: &Path) -> Result<(), CliError> {
    let has_content = path.metadata().is_ok_and(|file| file.is_file() && file.len() > 0);
    if has_content && !is_report(&read_start(Some(path), 1024)?.0) {
        return Err(CliError::Usage(format!(
            "{} exists, and is no report; give another file with --out",
            path.display()
        )));
    }
    Ok(())
}
