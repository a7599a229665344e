//! The steps that all drills share: the preflight's output, the report's files and its audit entry.

use std::collections::BTreeSet;
use std::io::Write;

use conclave_analysis::drill::{Origin, Report, Summary, Verdict, render};
use conclave_client::Client;
use conclave_crypto::sha256;
use conclave_proto::DrillVerdict;
use conclave_proto::record::DrillResult;
use conclave_proto::v1::{
    FinishDrillRequest, ListDrillsRequest, ListDrillsResponse, StatusResponse,
};
use serde_json::json;

use super::args::ReportArgs;
use crate::app::App;
use crate::commands::status::current_status;
use crate::error::CliError;
use crate::files::{self, PUBLIC};
use crate::output::{lines, printable, table, with_meta};
use crate::time::{now_ms, utc};

pub(super) struct Publisher<'a> {
    app: &'a App,
    client: &'a Client,
    args: &'a ReportArgs,
    origin: Origin,
    earlier: Vec<Summary>,
    /// The cluster before the drill.
    pub(super) status: StatusResponse,
    /// The numbers of the operator shares that the drill uses.
    pub(super) shares: Vec<u32>,
}

impl<'a> Publisher<'a> {
    /// Fails before the drill if the caller may not run drills, or cannot write the report.
    pub(super) async fn prepare(
        app: &'a App,
        client: &'a Client,
        args: &'a ReportArgs,
    ) -> Result<Self, CliError> {
        let listed = app.wait("waiting for the cluster", client.list_drills(ListDrillsRequest {}));
        let listed = listed.await?;
        if !args.check {
            let dir = &args.report_dir;
            let created = std::fs::create_dir_all(dir).and_then(|()| tempfile::tempfile_in(dir));
            created.map_err(|source| CliError::File {
                verb: "write to",
                path: dir.clone(),
                source,
            })?;
        }
        let status = current_status(app, client).await?;
        let versions = status.nodes.iter().map(|node| node.version.as_str());
        let versions: BTreeSet<_> = versions.filter(|version| !version.is_empty()).collect();
        let origin = Origin {
            principal: app.tls()?.identity().name().to_owned(),
            domain: status.domain.clone(),
            domain_id: hex::encode(&status.domain_id),
            version: Vec::from_iter(versions).join(", "),
            command_version: env!("CARGO_PKG_VERSION").to_owned(),
        };
        let ListDrillsResponse { results, principals, .. } = listed.value;
        let earlier = results.into_iter().map(|it| Summary::new(it, &principals)).collect();
        Ok(Self { app, client, args, origin, earlier, status, shares: Vec::new() })
    }

    /// Records the result through `client`, instead of the command's endpoints.
    pub(super) fn through(self, client: &'a Client) -> Self {
        Self { client, ..self }
    }

    pub(super) fn show_preflight(&self, report: &Report) -> Result<(), CliError> {
        let checks = table(Report::CHECK_COLUMNS, report.check_rows());
        let plan = printable(&report.subject());
        self.app.show_for_review(&format!("Plan: {plan}\n{checks}\n\n"), false)
    }

    /// Ends a run with `--check`.
    pub(super) fn finish_check(&self, report: &Report) -> Result<(), CliError> {
        let failed = report.failed_checks();
        let Report { targets, backup, checks, .. } = report;
        let json = json!({ "ready": failed.is_empty(), "targets": targets, "backup": backup, "checks": checks });
        self.app.show(&json, |out| match failed.is_empty() {
            true => writeln!(out, "The drill can run."),
            false => Ok(()),
        })?;
        match failed.is_empty() {
            true => Ok(()),
            false => Err(not_done("the drill would be blocked", &failed)),
        }
    }

    /// Writes the report, and records its digest in the audit log. Only a successful drill returns
    /// `Ok`.
    pub(super) async fn publish(&self, mut report: Report) -> Result<(), CliError> {
        let is_comparable = |result: &&Summary| {
            let verdict = DrillVerdict::parse(&result.verdict);
            result.kind == report.kind
                && matches!(verdict, Some(DrillVerdict::Succeeded | DrillVerdict::Failed))
        };
        report.previous = self.earlier.iter().rfind(is_comparable).cloned();
        report.origin = self.origin.clone();
        let html = render(&report);
        report.html_sha256 = hex::encode(sha256(&[html.as_bytes()]));
        let mut json = json!(report);
        let text = format!("{json:#}\n");
        let digest = sha256(&[text.as_bytes()]);
        let name = format!("drill-{}-{}-{}", &report.time[..10], report.kind, report.id);
        let [html_file, json_file] = ["html", "json"]
            .map(|extension| self.args.report_dir.join(format!("{name}.{extension}")));
        files::write_output(Some(&html_file), html.as_bytes(), PUBLIC)?;
        files::write_output(Some(&json_file), text.as_bytes(), PUBLIC)?;

        let result = DrillResult {
            id: report.id.clone(),
            kind: report.kind.to_owned(),
            verdict: report.verdict.as_str().to_owned(),
            rto_ms: report.rto_ms,
            lost_writes: report.lost_writes,
            backup_age_ms: report.backup_age_ms,
            report_sha256: digest.to_vec(),
            ..DrillResult::default()
        };
        let request = FinishDrillRequest { result: Some(result), shares: self.shares.clone() };
        let finished = self.client.finish_drill(request);
        let finished = self.app.wait("recording the result", finished).await;
        json["html_file"] = json!(html_file.display().to_string());
        json["json_file"] = json!(json_file.display().to_string());
        json["report_sha256"] = json!(hex::encode(digest));
        if let Ok(reply) = &finished {
            json = with_meta(json, reply);
        }
        self.app.show(&json, |out| {
            write_summary(out, &report)?;
            let files = lines([
                ("report", html_file.display().to_string()),
                ("as JSON", json_file.display().to_string()),
                ("SHA-256", hex::encode(digest)),
            ]);
            write!(out, "\n{files}")
        })?;
        if finished.is_err() {
            self.app.print_warning("The audit log may lack the digest of this report.");
        }
        finished?;
        match report.verdict {
            Verdict::Succeeded => Ok(()),
            Verdict::Failed => Err(not_done("the drill failed", &report.findings)),
            verdict => {
                Err(not_done(&format!("the drill was {}", verdict.as_str()), &report.findings))
            }
        }
    }
}

/// The empty report of a drill that begins now.
pub(super) fn new_report(kind: &'static str, rto_target_ms: u64) -> Report {
    let id = format!("{:016x}", uuid::Uuid::new_v4().as_u64_pair().1);
    Report { id, kind, time: utc(now_ms()), rto_target_ms, ..Report::default() }
}

fn write_summary(out: &mut dyn Write, report: &Report) -> std::io::Result<()> {
    if !report.latency.is_empty() {
        writeln!(out, "\n{}\n", table(Report::LATENCY_COLUMNS, report.latency_rows()))?;
    }
    write!(out, "{}", lines(report.facts()))?;
    if report.targets.iter().any(|target| target.fault == "stop") {
        writeln!(
            out,
            "This is the RTO of a crash. A machine that falls silent takes longer; see --isolate."
        )?;
    }
    Ok(())
}

fn not_done(outcome: &str, findings: &[String]) -> CliError {
    let findings: String = findings.iter().map(|it| format!("\n- {}", printable(it))).collect();
    CliError::NotDone(format!("{outcome}:{findings}"))
}
