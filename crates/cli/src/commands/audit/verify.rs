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
use conclave_inspect::audit::{Archive, Branch, BranchFinder};
use conclave_proto::{
    audit::{Entry, Outcome},
    v1::StatusRequest,
};
use serde_json::{Value, json};

use super::{
    approvals::ApprovalVerifier,
    heads::{self, HeadComparison, NodeHead},
    history::{HistoryReader, MissingFiles},
};
use crate::{app::App, error::CliError, output::printable};

#[derive(Debug, Args)]
pub(crate) struct VerifyArgs {
    /// Exports to verify offline as one history, oldest first. By default, the running cluster is
    /// verified.
    #[arg(long = "in", value_name = "FILE", num_args = 1..)]
    input: Vec<PathBuf>,
    /// The size and root hash from an earlier verification. The log must extend that earlier log.
    #[arg(long, value_name = "SIZE:HASH")]
    expect: Vec<Expectation>,
    /// Accept exports that begin after entry 0, without an --expect for their start, or an archive
    /// whose oldest files have expired.
    #[arg(long)]
    partial: bool,
    /// Verify only the archive of --audit-archive, and call no node.
    #[arg(long, conflicts_with = "input")]
    offline: bool,
}

/// What the archive has, or once had, beside the verified entries.
struct ArchiveRest {
    branches: Vec<Branch>,
    /// A clause for each part of the same history that was not verified.
    left_out: Vec<String>,
}

pub(super) async fn run(app: &App, args: &VerifyArgs) -> Result<(), CliError> {
    let verifier = Verifier::new(Some(app.audit_key()?), args.expect.clone());
    let missing = if args.partial { MissingFiles::SkipOldest } else { MissingFiles::Fail };
    if args.input.is_empty() && !args.offline {
        return verify_cluster(app, HistoryReader::new(verifier.partial()), missing).await;
    }
    let mut history = HistoryReader::new(if args.partial { verifier.partial() } else { verifier });
    if args.offline {
        return verify_archive(app, history, missing).await;
    }
    if app.has_typed_archive() {
        return Err(CliError::Usage(
            "--in verifies only the given exports; leave out either --in or --audit-archive"
                .to_owned(),
        ));
    }
    history.read_files(&args.input, |_, _| {})?;
    show(app, &history.verifier.finish()?, &history.approvals, None, None)
}

async fn verify_archive(
    app: &App,
    mut history: HistoryReader,
    missing: MissingFiles,
) -> Result<(), CliError> {
    let archive = app.offline_archive(app.audit_key()?).await?;
    let archive = archive.ok_or_else(|| {
        CliError::Usage("--offline needs --audit-archive; give exports with --in".to_owned())
    })?;
    let mut finder = BranchFinder::list(&archive).await?;
    let visit = |line: &Line, _: Option<&Head>| {
        if let Line::Entry(entry) = line {
            finder.push(entry);
        }
    };
    history.read_archive(&archive, missing, visit).await?;
    if history.verifier.end().is_none() {
        return Err(CliError::Unproven(format!(
            "nothing is left to verify: {}",
            archive.incomplete()
        )));
    }
    let report = history.verifier.finish()?;
    let successor = finder.take_successor(&archive, &report.end).await?;
    let mut rest = check_rest(finder, &archive, &report).await?;
    rest.left_out.extend(successor.map(|path| format!("the newest file, {path}, has a valid signature, but its summary is damaged, lost or not yet written")));
    show(app, &report, &history.approvals, Some(&rest), None)
}

/// Fails if another history in the archive shows a truncation.
async fn check_rest(
    finder: BranchFinder,
    archive: &Archive,
    report: &Report,
) -> Result<ArchiveRest, CliError> {
    let branches = finder.finish(archive, report.first).await?;
    match branches.iter().find(|branch| branch.is_signed && !branch.is_explained) {
        Some(Branch { entries, path, .. }) => Err(CliError::Unproven(format!(
            "the log is truncated or rewritten: the archive has signed entries up to {} that the log of {} entries lacks, and no recovery explains them; see {}",
            entries.end - 1,
            report.end.size,
            printable(path)
        ))),
        None => Ok(ArchiveRest {
            branches,
            left_out: archive.gaps().into_iter().map(|(_, gap)| gap).collect(),
        }),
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
    missing: MissingFiles,
) -> Result<(), CliError> {
    let client = app.client()?;
    let archive = app.audit_source(&client).await?.archive;
    let mut finder = match &archive {
        Some(archive) => Some(app.wait("listing the archive", BranchFinder::list(archive)).await?),
        None if missing == MissingFiles::Fail => None,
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
    let mut visit = |line: &Line, before: Option<&Head>| {
        let wanted = before.filter(|head| sizes.contains(&head.size));
        hashes.extend(wanted.map(|head| (head.size, head.hash)));
        if let Line::Entry(exported) = line {
            finder.iter_mut().for_each(|finder| finder.push(exported));
            archived =
                removed_end(&exported.entry, AuditAction::ArchiveAudit, "end").unwrap_or(archived);
            lost = removed_end(&exported.entry, AuditAction::RecoverDomain, "lostAuditEnd")
                .unwrap_or(lost);
        }
    };
    if let Some(archive) = &archive {
        history.read_archive(archive, missing, &mut visit).await?;
    }
    let start = history.verifier.end().cloned();
    app.wait("verifying", history.read_cluster_from(&client, start.as_ref(), visit)).await?;
    let (report, approvals) = (history.verifier.finish()?, history.approvals);
    // Only the signed log itself can excuse a missing beginning.
    if report.first > archived.max(lost) && missing == MissingFiles::Fail {
        return Err(Finding::Gap { index: archived.max(lost), first: report.first }.into());
    }
    if lost > archived {
        app.print_warning(&format!(
            "warning: a recovery has given up the audit entries before {lost}; see its entry RecoverDomain"
        ));
    }
    let rest = match finder.zip(archive) {
        Some((finder, archive)) => Some(check_rest(finder, &archive, &report).await?),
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
    rest: Option<&ArchiveRest>,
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
    if let Some(ArchiveRest { branches, left_out }) = rest {
        let to_json = |it: &Branch| json!({ "first": it.entries.start, "end": it.entries.end, "file": it.path, "signed": it.is_signed });
        json["other_histories"] = branches.iter().map(to_json).collect();
        json["left_out"] = json!(left_out);
    }
    app.show(&json, |out| {
        writeln!(out, "{report}")?;
        if let Some(ArchiveRest { branches, left_out }) = rest {
            writeln!(out, "The archive's summaries match these entries.")?;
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
