//! `conclave report`: one HTML file with the evidence for an auditor.

use std::path::{Path, PathBuf};

use clap::Args;
use conclave_analysis::evidence::{
    Evidence, Finding, LogEvidence, describe_cuts, is_report, render,
};
use conclave_analysis::residency::{Page, Part};
use conclave_audit::{
    VerifierKey,
    export::Line,
    residency::{Verdict, report_domains},
};
use serde_json::{Value, json};

use super::answers::keys::{read_keys, read_model};
use super::residency::logs::{DomainExpectation, LogReaders, check_output_path};
use crate::{
    app::App,
    error::CliError,
    files::{AtomicFile, SECRET, read_start},
    output::{lines, printable, table},
    time::PastTime,
};

#[derive(Debug, Args)]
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
    /// The audit key of a linked domain whose exports are in --history; repeat for each domain.
    #[arg(long = "linked-audit-key", value_name = "KEY", requires = "history")]
    linked_audit_keys: Vec<VerifierKey>,
    /// The checkpoint of an earlier report. The log must extend that earlier log.
    #[arg(long, value_name = "SIZE:HASH")]
    expect: Vec<DomainExpectation>,
}

/// Writes no file unless the log passes its verification.
pub(crate) async fn run(app: &App, args: &ReportArgs) -> Result<(), CliError> {
    let mut log = LogEvidence::new(args.since.checked_ms("--since")?);
    check_output_path("--out", &args.out, &args.history)?;
    require_replaceable(&args.out)?;
    let mut readers = LogReaders::new(app.audit_key()?, &args.linked_audit_keys, &args.expect)?;
    let mut file = AtomicFile::create(&args.out, SECRET)?;
    let client = app.client_without_request_id()?;
    let mut model = read_model(app, &client).await?;
    let mut visit = |line: &Line| {
        if let Line::Entry(exported) = line {
            log.add(exported.index, &exported.entry);
        }
    };
    readers.read_files(&args.history, &mut visit)?;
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
        verified: &verified[0],
        residency: residency.iter().map(|(_, it)| it.verdict).fold(Verdict::Ok, Verdict::max),
    };
    let parts = residency.iter().map(|(at, report)| Part {
        name: &logs[*at].name,
        report,
        verified: &verified[*at],
    });
    let mut chapters = evidence.chapters();
    chapters.push(Page::new(&parts.collect::<Vec<_>>()).into_chapter());
    let findings = evidence.findings(&chapters);
    let attention = Finding::to_table(&findings);
    file.write(render(&status.domain, &attention, &evidence.scope(), &chapters).as_bytes())?;
    file.commit()?;

    let path = args.out.display().to_string();
    let gaps = [describe_cuts(&chapters), evidence.gaps()].concat();
    let json = json!({
        "file": path,
        "expect": evidence.expectation(),
        "attention": findings,
        "summary": chapters.iter().map(|it| (it.title, it.summary.as_str())).collect::<Value>(),
        "complete": gaps.is_empty(),
        "notes": gaps,
    });
    app.show(&json, |out| {
        if !findings.is_empty() {
            let rows = findings
                .iter()
                .map(|it| [it.message.to_owned(), it.count.to_string(), it.chapter.to_owned()]);
            writeln!(out, "{}\n", table(["NEEDS ATTENTION", "CASES", "CHAPTER"], rows).trim_fmt())?;
        }
        let rows = chapters.into_iter().map(|it| [it.title.to_owned(), it.summary]);
        writeln!(out, "{}\n", table(["CHAPTER", "SUMMARY"], rows).trim_fmt())?;
        write!(out, "{}", lines([("report", path), ("checkpoint", evidence.expectation())]))?;
        gaps.iter().try_for_each(|gap| writeln!(out, "note: {}", printable(gap)))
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
