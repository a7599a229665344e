//! `conclave audit verify`: verifies exported files, or the log of a running cluster.
//!
//! The audit log is a hash chain. An *export* consists of a header, all entries, and a
//! *checkpoint*: a signed statement of the log's size, Merkle root and *head* (the last hash of the
//! chain). `Verifier` recomputes the hashes, and checks the signature with the key from
//! `--audit-key`. The signatures of approvers are checked too.

use std::{collections::BTreeMap, path::PathBuf};

use clap::Args;
use conclave_audit::{
    Expectation, Finding, Head, Report, Verifier, action::AuditAction, export::Line,
    parameters::parameter,
};
use conclave_proto::{
    audit::{Entry, Outcome},
    v1::StatusRequest,
};
use serde_json::{Value, json};

use super::{
    approvals::ApprovalVerifier,
    heads::{self, HeadComparison, NodeHead},
    history::HistoryReader,
};
use crate::{app::App, error::CliError};

#[derive(Debug, Args)]
pub(crate) struct VerifyArgs {
    /// Exports to verify offline as one history, oldest first. By default, the running cluster is
    /// verified.
    #[arg(long = "in", value_name = "FILE", num_args = 1..)]
    input: Vec<PathBuf>,
    /// The size and root hash from an earlier verification. The log must extend that earlier log.
    #[arg(long, value_name = "SIZE:HASH")]
    expect: Vec<Expectation>,
    /// Accept exports that begin after entry 0, without an --expect for their start.
    #[arg(long, requires = "input")]
    partial: bool,
}

pub(super) async fn run(app: &App, args: &VerifyArgs) -> Result<(), CliError> {
    let verifier = Verifier::new(Some(app.audit_key()?), args.expect.clone());
    if args.input.is_empty() {
        return verify_cluster(app, HistoryReader::new(verifier.partial())).await;
    }
    let mut history = HistoryReader::new(if args.partial { verifier.partial() } else { verifier });
    history.read_files(&args.input, |_, _| {})?;
    show(app, &history.verifier.finish()?, &history.approvals, None)
}

/// Verifies an export of the cluster, and compares the export with the chain head of every node.
///
/// The heads are fetched *before* the export, so that the export normally covers every head.
async fn verify_cluster(app: &App, mut history: HistoryReader) -> Result<(), CliError> {
    let client = app.client()?;
    let open = client.only_open();
    let status = open.status(StatusRequest { local_only: false });
    let nodes = app.wait("listing the nodes", status).await?.value.nodes;
    let mut node_heads =
        app.wait("fetching the chain heads", heads::fetch_heads(app, &nodes, None)).await?;
    // An export is an audited operation, which only a majority can commit.
    heads::check_majority_answers(&node_heads)?;
    let sizes: Vec<u64> = node_heads.iter().filter_map(|it| Some(it.head?.size)).collect();
    let mut hashes = BTreeMap::new();
    let (mut archived, mut lost) = (0, 0);
    let visit = |line: &Line, before: Option<&Head>| {
        let wanted = before.filter(|head| sizes.contains(&head.size));
        hashes.extend(wanted.map(|head| (head.size, head.hash)));
        if let Line::Entry(exported) = line {
            archived =
                removed_end(&exported.entry, AuditAction::ArchiveAudit, "end").unwrap_or(archived);
            lost = removed_end(&exported.entry, AuditAction::RecoverDomain, "lostAuditEnd")
                .unwrap_or(lost);
        }
    };
    app.wait("verifying", history.read_cluster(&client, visit)).await?;
    let (report, approvals) = (history.verifier.finish()?, history.approvals);
    // Only the signed log itself can excuse a missing beginning.
    if report.first > archived.max(lost) {
        return Err(Finding::Gap { index: archived.max(lost), first: report.first }.into());
    }
    if lost > archived {
        app.print_warning(&format!(
            "warning: a recovery has given up the audit entries before {lost}; see its entry RecoverDomain"
        ));
    }
    node_heads.iter_mut().for_each(|node_head| node_head.ignore_before(report.first));

    // The exporting node may lag. Nodes that are ahead are compared at the size of the export.
    let size = report.checkpoint.size;
    if node_heads.iter().any(|node_head| node_head.head.is_some_and(|head| head.size > size)) {
        let again = heads::fetch_heads(app, &nodes, Some(size));
        let again = app.wait("fetching the chain heads", again).await?;
        for (node_head, again) in node_heads.iter_mut().zip(again) {
            if node_head.head.is_some_and(|head| head.size > size) {
                *node_head = again;
            }
        }
    }
    hashes.insert(size, report.checkpoint.head);
    let comparison = HeadComparison::new(&node_heads, &hashes);
    show(app, &report, &approvals, Some((&node_heads, &comparison)))?;
    comparison.into_result()
}

/// The index before which an entry of `action` has removed the log, from its parameter `name`.
fn removed_end(entry: &Entry, action: AuditAction, name: &str) -> Option<u64> {
    if entry.action != action.name() || entry.outcome() != Outcome::Success {
        return None;
    }
    parameter(entry, name)?.parse().ok()
}

fn show(
    app: &App,
    report: &Report,
    approvals: &ApprovalVerifier,
    online: Option<(&[NodeHead], &HeadComparison)>,
) -> Result<(), CliError> {
    let point = &report.checkpoint;
    let mut json = json!({
        "verified": online.is_none_or(|(_, comparison)| comparison.is_confirmed()),
        "origin": point.origin.to_string(),
        "first": report.first,
        "size": point.size,
        "root": hex::encode(point.root),
        "head": hex::encode(point.head),
        "expect": format!("{}:{}", point.size, hex::encode(point.root)),
        "checkpoint_ms": point.time_ms,
        "first_ms": report.first_ms,
        "last_ms": report.last_ms,
        "expectations_met": report.expectations_met,
        "approval_signatures": approvals.signatures,
    });
    if let Some((node_heads, comparison)) = online {
        json["nodes"] =
            node_heads.iter().map(|node_head| node_head.to_json(comparison)).collect::<Value>();
        json["agreed_size"] = json!(comparison.agreed_size);
        json["voters"] = json!(comparison.voters);
        json["voters_agreeing"] = json!(comparison.agreeing);
    }
    app.show(&json, |out| {
        writeln!(out, "{report}")?;
        if approvals.signatures > 0 {
            writeln!(out, "Valid signatures of approvers: {}.", approvals.signatures)?;
        }
        if let Some((node_heads, comparison)) = online {
            writeln!(out, "\n{}", heads::to_table(node_heads, comparison))?;
            writeln!(
                out,
                "{} of {} voters confirm this log; a majority has the log up to entry {}.",
                comparison.agreeing, comparison.voters, comparison.agreed_size
            )?;
        }
        Ok(())
    })
}
