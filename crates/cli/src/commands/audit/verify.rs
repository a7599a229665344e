//! `conclave audit verify`: verifies exported files, or the log of a running cluster.
//!
//! The audit log is a hash chain. An *export* consists of a header, all entries, and a
//! *checkpoint*: a signed statement of the log's size, Merkle root and *head* (the last hash of the
//! chain). `Verifier` recomputes the hashes, and checks the signature with the key from
//! `--audit-key`. The signatures of approvers are checked too.

use std::{collections::BTreeMap, path::PathBuf};

use clap::Args;
use conclave_archive::read::{Archive, Branch, Census, CensusReport};
use conclave_audit::{
    Expectation, Finding, Head, Report, Verifier, action::AuditAction, export::Line,
    parameters::parameter,
};
use conclave_proto::{
    audit::{Entry, Outcome},
    v1::{AuditHeadRequest, StatusRequest},
};
use serde_json::{Value, json};

use super::{
    approvals::ApprovalVerifier,
    heads::{self, HeadComparison, NodeHead},
    history::{HistoryPart, HistoryReader, MissingFiles, peek_header},
};
use crate::{app::App, error::CliError, output::printable};

#[derive(Debug, Args)]
pub(crate) struct VerifyArgs {
    /// Exports to verify offline as one history, oldest first. With --audit-archive, the archive adds
    /// the entries around them. By default, the running cluster is verified.
    #[arg(long = "in", value_name = "FILE", num_args = 1..)]
    input: Vec<PathBuf>,
    /// The size and root hash from an earlier verification. The log must extend that earlier log.
    #[arg(long, value_name = "SIZE:HASH")]
    expect: Vec<Expectation>,
    /// Accept exports that begin after entry 0, without an --expect for their start, or an archive
    /// whose old files are expired or in a cold storage class.
    #[arg(long)]
    partial: bool,
    /// Verify only the archive of --audit-archive, and call no node.
    #[arg(long, conflicts_with = "input")]
    offline: bool,
}

pub(super) async fn run(app: &App, args: &VerifyArgs) -> Result<(), CliError> {
    let verifier = Verifier::new(Some(app.audit_key()?), args.expect.clone());
    if args.input.is_empty() && !args.offline {
        return verify_cluster(app, HistoryReader::new(verifier.partial()), args.partial).await;
    }
    let mut history = HistoryReader::new(if args.partial { verifier.partial() } else { verifier });
    if args.offline || app.has_typed_archive() {
        return verify_archive(app, history, args).await;
    }
    history.read_files(&args.input, |_, _| {})?;
    show(app, &history.verifier.finish()?, &history.approvals, None, None)
}

/// Verifies the archive together with the given exports, and calls no node.
async fn verify_archive(
    app: &App,
    mut history: HistoryReader,
    args: &VerifyArgs,
) -> Result<(), CliError> {
    let archive = app.offline_archive(app.audit_key()?).await?;
    let archive = archive.ok_or_else(|| {
        CliError::Usage("--offline needs --audit-archive; give exports with --in".to_owned())
    })?;
    let missing = match args.partial {
        true => MissingFiles::SkipExpired { first_kept: u64::MAX },
        false => MissingFiles::Fail,
    };
    let mut census = Census::list(&archive).await?;
    let read = async {
        for path in &args.input {
            let end = peek_header(path).map_or(0, |header| header.start.size);
            history.read_archive(&archive, end, missing, |part| count(&mut census, part)).await?;
            history.read_files(std::slice::from_ref(path), |line, before| {
                count(&mut census, HistoryPart::Line(line, before));
            })?;
        }
        history.read_archive(&archive, u64::MAX, missing, |part| count(&mut census, part)).await
    };
    read.await.map_err(|error| match error {
        CliError::Verification(Finding::Gap { .. }) if !archive.gaps().is_empty() => {
            let advice = if args.input.is_empty() { ", or add --partial" } else { "" };
            CliError::Unproven(format!(
                "{}. Give their exports with --in{advice}",
                archive.incomplete()
            ))
        }
        error => error,
    })?;
    if history.verifier.end().is_none() {
        return Err(CliError::Unproven(format!(
            "nothing is left to verify: {}",
            archive.incomplete()
        )));
    }
    history.check_losses()?;
    let report = history.verifier.finish()?;
    let rest = check_rest(census, &archive, &report, args.partial).await?;
    show(app, &report, &history.approvals, Some(&rest), None)
}

fn count(census: &mut Census, part: HistoryPart<'_>) {
    match part {
        HistoryPart::Line(Line::Entry(entry), _) => census.push(entry),
        HistoryPart::Line(..) => {}
        HistoryPart::Verified(summary) => census.push_summary(summary, true),
        HistoryPart::Unread(summary) => census.push_summary(summary, false),
    }
}

/// Fails if the archive has an unproven file, shows a truncation, or has files that somebody has hidden.
async fn check_rest(
    census: Census,
    archive: &Archive,
    report: &Report,
    is_partial: bool,
) -> Result<CensusReport, CliError> {
    let rest = census.finish(archive, report, is_partial).await?;
    match archive.describe_hidden() {
        Some(hidden) => Err(CliError::Unproven(format!(
            "the log of {} entries is intact, but {}{}",
            report.end.size,
            printable(&hidden),
            if is_partial || !archive.is_hidden_from(report.first) {
                ""
            } else {
                ". If the oldest files have expired, add --partial"
            }
        ))),
        None => Ok(rest),
    }
}

fn describe_branch(Branch { entries, path, is_signed, .. }: &Branch) -> String {
    let origin = match is_signed {
        true => "another history, which a recovery or a restore has left behind",
        false => "another history, which the given audit key has not signed",
    };
    format!(
        "The archive also has the entries {} to {} of {origin}. It begins in {}.",
        entries.start,
        entries.end - 1,
        printable(path)
    )
}

/// Verifies an export of the cluster, and compares the export with the chain head of every node.
///
/// The heads are fetched *before* the export, so that the export normally covers every head.
async fn verify_cluster(
    app: &App,
    mut history: HistoryReader,
    is_partial: bool,
) -> Result<(), CliError> {
    let client = app.client()?;
    let archive = app.audit_source(&client).await?.archive;
    let mut census = match &archive {
        Some(archive) => Some(app.wait("listing the archive", Census::list(archive)).await?),
        None if !is_partial => None,
        None => return Err(CliError::Usage("--partial needs --in or --audit-archive".to_owned())),
    };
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
    let mut visit = |part: HistoryPart<'_>| {
        census.iter_mut().for_each(|census| count(census, part));
        let HistoryPart::Line(line, before) = part else { return };
        let wanted = before.filter(|head| sizes.contains(&head.size));
        hashes.extend(wanted.map(|head| (head.size, head.hash)));
        if let Line::Entry(exported) = line {
            archived =
                removed_end(&exported.entry, AuditAction::ArchiveAudit, "end").unwrap_or(archived);
            lost = removed_end(&exported.entry, AuditAction::RecoverDomain, "lostAuditEnd")
                .unwrap_or(lost);
        }
    };
    if let Some(archive) = &archive {
        let first_kept = client.head(AuditHeadRequest::default()).await?.value.first;
        let missing = match is_partial {
            true => MissingFiles::SkipExpired { first_kept },
            false => MissingFiles::Fail,
        };
        history.read_archive(archive, u64::MAX, missing, &mut visit).await?;
    }
    let visit = |line: &Line, before: Option<&Head>| visit(HistoryPart::Line(line, before));
    let start = history.verifier.end().cloned();
    app.wait("verifying", history.read_cluster_from(&client, start.as_ref(), visit)).await?;
    history.check_losses()?;
    let (report, approvals) = (history.verifier.finish()?, history.approvals);
    // Only the signed log itself can excuse a missing beginning.
    if report.first > archived.max(lost) && !is_partial {
        return Err(Finding::Gap { index: archived.max(lost), first: report.first }.into());
    }
    if lost > archived {
        app.print_warning(&format!(
            "warning: a recovery has given up the audit entries before {lost}; see its entry RecoverDomain"
        ));
    }
    let rest = match census.zip(archive) {
        Some((census, archive)) => Some(check_rest(census, &archive, &report, is_partial).await?),
        None => None,
    };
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
    show(app, &report, &approvals, rest.as_ref(), Some((&node_heads, &comparison)))?;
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
    rest: Option<&CensusReport>,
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
    if let Some(CensusReport { branches, left_out, remarks, entries }) = rest {
        let to_json = |it: &Branch| json!({ "first": it.entries.start, "end": it.entries.end, "file": it.path, "signed": it.is_signed });
        json["other_histories"] = branches.iter().map(to_json).collect();
        json["left_out"] = json!(left_out);
        json["remarks"] = json!(remarks);
        json["archived_entries"] = json!(entries);
    }
    app.show(&json, |out| {
        writeln!(out, "{report}")?;
        if let Some(CensusReport { branches, left_out, remarks, entries }) = rest {
            writeln!(out, "The archive's summaries match these entries.")?;
            writeln!(out, "Its readable files have {entries} entries of this history.")?;
            remarks.iter().try_for_each(|it| writeln!(out, "WARNING: {}.", printable(it)))?;
            left_out
                .iter()
                .try_for_each(|part| writeln!(out, "INCOMPLETE: {}.", printable(part)))?;
            branches.iter().try_for_each(|branch| writeln!(out, "{}", describe_branch(branch)))?;
        }
        if online.is_some() && rest.is_none() && report.first > 0 {
            writeln!(
                out,
                "To verify the older entries, pass --audit-archive, or their exports with --in."
            )?;
        }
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
