//! `conclave audit verify`: verifies an exported file, or the log of a running cluster.
//!
//! The audit log is a hash chain. An *export* consists of a header, all entries, and a
//! *checkpoint*: a signed statement of the log's size, Merkle root and *head* (the last hash of the
//! chain). `Verifier` recomputes the hashes, and checks the signature with the key from
//! `--audit-key`. The signatures of approvers are checked too.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io::{BufRead, BufReader, Read},
    path::{Path, PathBuf},
};

use clap::Args;
use conclave_audit::{
    Expectation, Hash, Head, Report, Verifier, decode_entry,
    export::{Line, MAX_LINE},
};
use conclave_client::Client;
use conclave_proto::audit::Entry;
use conclave_proto::v1::{StatusRequest, export_audit_response::Item};
use serde_json::{Value, json};

use super::{
    approvals::ApprovalVerifier,
    heads::{self, HeadComparison, NodeHead},
    stream::ExportStream,
};
use crate::{app::App, error::CliError};

#[derive(Debug, Args)]
pub(crate) struct VerifyArgs {
    /// An export to verify offline. By default, the running cluster is verified.
    #[arg(long = "in", value_name = "FILE")]
    input: Option<PathBuf>,
    /// The size and root hash from an earlier verification. The log must extend that earlier log.
    #[arg(long, value_name = "SIZE:HASH")]
    expect: Vec<Expectation>,
}

pub(super) async fn run(app: &App, args: &VerifyArgs) -> Result<(), CliError> {
    let verifier = Verifier::new(Some(app.audit_key()?), args.expect.clone());
    match &args.input {
        Some(path) => {
            let mut approvals = ApprovalVerifier::default();
            let report = verify_file(path, verifier, &mut approvals, |_, _| {})?;
            show(app, &report, &approvals, None)
        }
        None => verify_cluster(app, verifier).await,
    }
}

/// Verifies an exported file, and gives each entry with its index to `take`.
pub(crate) fn read_export(
    path: &Path,
    verifier: Verifier,
    take: impl FnMut(u64, &Entry),
) -> Result<Report, CliError> {
    verify_file(path, verifier, &mut ApprovalVerifier::default(), take)
}

fn verify_file(
    path: &Path,
    mut verifier: Verifier,
    approvals: &mut ApprovalVerifier,
    mut take: impl FnMut(u64, &Entry),
) -> Result<Report, CliError> {
    let failed = |source| CliError::File { verb: "read", path: path.to_owned(), source };
    let mut file = BufReader::new(File::open(path).map_err(failed)?);
    let mut line = Vec::new();
    // The verifier refuses a line that reaches the limit.
    while (&mut file).take(MAX_LINE as u64 + 1).read_until(b'\n', &mut line).map_err(failed)? > 0 {
        verifier.push(&line)?;
        match Line::parse(&line) {
            Ok(Line::Header(header)) => approvals.domain = header.domain,
            Ok(Line::Entry(exported)) => {
                approvals.verify(exported.index, &exported.entry)?;
                take(exported.index, &exported.entry);
            }
            _ => {}
        }
        line.clear();
    }
    Ok(verifier.finish()?)
}

/// Verifies an export of the cluster, and compares the export with the chain head of every node.
///
/// The heads are fetched *before* the export, so that the export normally covers every head.
async fn verify_cluster(app: &App, mut verifier: Verifier) -> Result<(), CliError> {
    let client = app.client()?;
    let open = client.only_open();
    let status = open.status(StatusRequest { local_only: false });
    let nodes = app.wait("listing the nodes", status).await?.value.nodes;
    let mut node_heads =
        app.wait("fetching the chain heads", heads::fetch_heads(app, &nodes, None)).await?;
    // An export is an audited operation, which only a majority can commit.
    heads::check_majority_answers(&node_heads)?;
    let sizes =
        node_heads.iter().filter_map(|node_head| node_head.head.map(|head| head.size)).collect();
    let mut approvals = ApprovalVerifier::default();
    let verified = verify_export(&client, &mut verifier, &mut approvals, &sizes);
    let mut hashes = app.wait("verifying", verified).await?;
    let report = verifier.finish()?;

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

/// Verifies a whole export, and returns the chain hash at each of `sizes`.
async fn verify_export(
    client: &Client,
    verifier: &mut Verifier,
    approvals: &mut ApprovalVerifier,
    sizes: &BTreeSet<u64>,
) -> Result<BTreeMap<u64, Hash>, CliError> {
    let mut export = ExportStream::begin(client).await?;
    verifier.push_header(&export.header)?;
    approvals.domain = export.header.domain;
    let mut hashes = BTreeMap::new();
    hashes.insert(0, Head::genesis(&export.header.domain).hash);
    while let Some(item) = export.next().await? {
        match item {
            Item::Header(_) => return Err(CliError::Protocol("a second header")),
            Item::Entry(chain_entry) => {
                verifier.push_entry(&chain_entry)?;
                if let Ok(entry) = decode_entry(&chain_entry.entry) {
                    approvals.verify(chain_entry.index, &entry)?;
                }
                // The verifier has just checked the hash of this entry.
                let size = chain_entry.index + 1;
                if sizes.contains(&size)
                    && let Ok(hash) = chain_entry.hash.as_slice().try_into()
                {
                    hashes.insert(size, hash);
                }
            }
            Item::Checkpoint(note) => verifier.push_checkpoint(&note)?,
        }
    }
    Ok(hashes)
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
