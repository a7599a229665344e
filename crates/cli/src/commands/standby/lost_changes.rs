//! `conclave standby lost-changes`: the changes that only a disk of the old group has.

use std::path::PathBuf;

use clap::Args;
use conclave_analysis::change_list::{ChangeList, is_change};
use conclave_analysis::locked_out::LockedOutClients;
use conclave_proto::record::RecoveryPoint;
use conclave_proto::v1::StatusRequest;
use conclave_server::recovery::{Coverage, OldDisk};
use serde_json::json;

use crate::app::App;
use crate::commands::operator::shares::read_or_prompt;
use crate::error::CliError;
use crate::time::utc;

#[derive(Debug, Args)]
pub(crate) struct LostChangesArgs {
    /// The data directory of a stopped node of the old group, or a copy. It is only read.
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// A file with an operator share from the time of the disk; repeat for k shares. By default,
    /// the command prompts. The shares stay on this machine.
    #[arg(long = "share-file", value_name = "FILE")]
    share_files: Vec<PathBuf>,
    /// Work without the cluster: list the changes after this log entry, which `standby promote`
    /// has printed as committed.
    #[arg(long, value_name = "INDEX")]
    after_index: Option<u64>,
}

pub(super) async fn run(app: &App, args: &LostChangesArgs) -> Result<(), CliError> {
    let shares = read_or_prompt(app, &args.share_files)?;
    let disk = app.wait("reading", OldDisk::open(&args.data_dir, &shares)).await?;
    let mut changes = ChangeList::default();
    let mut clients = LockedOutClients::default();
    let mut entries = 0_u64;
    let point = match args.after_index {
        Some(_) => RecoveryPoint::default(),
        None => fetch_point(app).await?,
    };
    let take = |log_index, entry: &_| {
        if log_index > point.replayed_index || !is_change(entry) {
            entries += 1;
            changes.add(entry);
            clients.add_entry(entry);
        }
    };
    let coverage = match args.after_index {
        Some(index) => app.wait("reading", disk.read_after(index, take)).await?,
        None => app.wait("reading", disk.read_lost(&point, take)).await?,
    };
    let last_write = utc(disk.summary().time_ms);
    let json = json!({
        "changes": changes.to_json(),
        "locked_out": clients.to_json(),
        "lost_audit_entries": entries,
        "exact": coverage == Coverage::Exact,
        "complete": !matches!(coverage, Coverage::Archived(_)),
        "last_write": last_write,
        "last_index": disk.summary().last_index,
        "last_term": disk.summary().last_term,
    });
    app.show(&json, |out| {
        let text = changes.to_text();
        let has_changes = !text.is_empty();
        match has_changes {
            true => writeln!(out, "Only this disk has these changes:\n{text}{}", clients.to_text())?,
            false => writeln!(out, "This disk has no lost change.")?,
        }
        if has_changes && disk.summary().terms.has_journal() {
            writeln!(out, "The list includes the keys and versions that were salvaged from the key journal; `conclave audit list --action RestoreKey` names those.")?;
        }
        writeln!(out, "Lost audit entries, with reads and uses of keys: {entries}")?;
        write!(out, "{}", describe_coverage(coverage, has_changes))?;
        writeln!(out, "The disk ends at {last_write}. Other old disks may have later changes.")
    })
}

/// The lines on the limits of the answer. Empty if it is exact.
fn describe_coverage(coverage: Coverage, has_changes: bool) -> String {
    let (Coverage::AfterIndex(index) | Coverage::Archived(index)) = coverage else {
        return String::new();
    };
    let mut text = match has_changes {
        true => format!(
            "The list begins after log entry {index}, so the domain may have its first changes.\n"
        ),
        false => format!("The search began after log entry {index}.\n"),
    };
    if let Coverage::Archived(_) = coverage {
        text += if has_changes { "The list" } else { "The search" };
        text +=
            " may be incomplete: older entries are archived, or this node had not fetched them.\n";
    }
    text
}

/// Asks an open node where the history of the domain has left the history of the old group.
async fn fetch_point(app: &App) -> Result<RecoveryPoint, CliError> {
    const OFFLINE: &str = "To work without the cluster, give --after-index";
    let client = app.client().map_err(|error| CliError::Usage(format!("{error}. {OFFLINE}")))?;
    let client = client.only_open();
    let status = client.status(StatusRequest { local_only: true });
    let status = app.wait("waiting for the cluster", status).await?.value;
    status.recovery_point.ok_or_else(|| {
        CliError::NotDone(format!(
            "the answering node knows of no promotion; give the endpoint of the promoted node, after `conclave recover finish`. {OFFLINE}"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_without_changes_names_its_limits_and_no_list() {
        assert_eq!(describe_coverage(Coverage::Exact, false), "");
        for has_changes in [false, true] {
            let text = describe_coverage(Coverage::Archived(7), has_changes);
            assert!(text.contains("after log entry 7") && text.contains("incomplete"), "{text}");
            assert_eq!(text.contains("list"), has_changes, "{text}");
        }
    }
}
