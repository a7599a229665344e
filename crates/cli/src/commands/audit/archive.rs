//! `conclave audit archive`: removes the oldest entries from all nodes, after a verified export.

use std::path::PathBuf;

use clap::Args;
use conclave_audit::export::Line;
use conclave_client::Client;
use conclave_platform::files::sync_content;
use conclave_proto::v1::{ArchiveAuditRequest, AuditHeadRequest};
use serde_json::json;

use super::history::HistoryReader;
use crate::{app::App, error::CliError, output::printable};

#[derive(Debug, Args)]
pub(crate) struct ArchiveArgs {
    /// The exports with the entries to remove, oldest first. These files become the only copy.
    #[arg(long = "in", value_name = "FILE", required_unless_present_any = ["forget_target", "adopt_location"], num_args = 1..)]
    input: Vec<PathBuf>,
    /// Stop waiting for a shipping target that no node's configuration has any more. With
    /// audit.archive_to, this needs no --in.
    #[arg(long, value_name = "NAME")]
    forget_target: Vec<String>,
    /// Remove nothing, and make the leader's audit.archive_to the archive, although it lacks the earlier
    /// files. Use it only if the old location is gone for good, and not merely unmounted.
    #[arg(long, conflicts_with_all = ["input", "forget_target", "check"])]
    adopt_location: bool,
    /// Only show which entries can be removed.
    #[arg(long, requires = "input")]
    check: bool,
    /// Do not ask for confirmation.
    #[arg(long, conflicts_with = "check")]
    yes: bool,
}

pub(super) async fn run(app: &App, args: ArchiveArgs) -> Result<(), CliError> {
    if args.adopt_location {
        return adopt_location(app, args.yes).await;
    }
    if args.input.is_empty() {
        return forget_targets(app, args).await;
    }
    let (mut history, mut export_checkpoint) = (HistoryReader::partial(app)?, String::new());
    history.read_files(&args.input, |line, _| {
        if let Line::Checkpoint(note) = line {
            export_checkpoint.clone_from(note);
        }
    })?;
    let report = history.verifier.finish()?;
    let mut names = Vec::new();
    for path in &args.input {
        let failed = |source| CliError::File { verb: "sync", path: path.clone(), source };
        sync_content(path).map_err(failed)?;
        names.push(std::path::absolute(path).map_err(failed)?.display().to_string());
    }
    let mut request = ArchiveAuditRequest {
        export_first: report.first,
        export_checkpoint,
        export_location: match names.as_slice() {
            [first, _, .., last] => format!("{first} to {last}"),
            names => names.join(", "),
        },
        end: 0,
        forget_targets: args.forget_target,
        adopt_location: false,
    };

    let client = app.client_without_request_id()?;
    let plan = app.wait("checking", client.archive_audit(request.clone())).await?.value;
    warn_of_unknown_targets(app, &client, &request.forget_targets).await?;
    let (first, end, limit) = (plan.first, plan.removable_end, printable(&plan.limit));
    let text = match first < end {
        true => format!("Entries {first} to {} can leave the nodes. No more: {limit}.\n", end - 1),
        false => format!("No entry can leave the nodes: {limit}.\n"),
    };
    let is_wanted = first < end && !args.check;
    app.show_for_review(&text, is_wanted && !args.yes)?;
    if is_wanted && !args.yes {
        app.confirm("Afterwards, only the exports have these entries.")?;
    }
    request.end = end;
    let mut kept_from = first;
    while is_wanted && kept_from < end {
        let done = app.wait("archiving", client.archive_audit(request.clone())).await?.value;
        if done.first <= kept_from {
            let limit = printable(&done.limit);
            return Err(CliError::NotDone(format!("stopped before entry {kept_from}: {limit}")));
        }
        kept_from = done.first;
    }
    let removed = kept_from - first;
    if removed == 0 && !args.check && !request.forget_targets.is_empty() {
        app.print_warning(
            "warning: --forget-target had no effect, because no entry was archived; give the option again next time",
        );
    }
    let json =
        json!({ "first": kept_from, "removed": removed, "removable_end": end, "limit": limit });
    app.show(&json, |out| match removed {
        0 => Ok(()),
        _ => {
            writeln!(out, "Archived {removed} entries. The nodes keep entry {kept_from} and later.")
        }
    })
}

async fn adopt_location(app: &App, is_confirmed: bool) -> Result<(), CliError> {
    let client = app.client_without_request_id()?;
    if !is_confirmed {
        app.confirm(
            "Entries then leave the nodes for this location, even if it is an empty mount point.",
        )?;
    }
    let request = ArchiveAuditRequest { adopt_location: true, ..Default::default() };
    let done = app.wait("waiting for the cluster", client.archive_audit(request)).await?.value;
    app.show(&json!({ "adopted": true, "first": done.first }), |out| {
        writeln!(
            out,
            "The leader writes the entries from {} on to its location, unless they are there.",
            done.first
        )?;
        match done.first {
            0 => Ok(()),
            _ => writeln!(
                out,
                "Copy the files of the earlier entries there, if you still have them."
            ),
        }
    })
}

async fn forget_targets(app: &App, args: ArchiveArgs) -> Result<(), CliError> {
    let client = app.client_without_request_id()?;
    warn_of_unknown_targets(app, &client, &args.forget_target).await?;
    if !args.yes {
        app.confirm("Entries may then leave the nodes although these targets lack them.")?;
    }
    let request = ArchiveAuditRequest { forget_targets: args.forget_target, ..Default::default() };
    let done = app.wait("waiting for the cluster", client.archive_audit(request)).await?.value;
    let json = json!({ "first": done.first, "removed": 0, "removable_end": done.first, "limit": done.limit });
    app.show(&json, |out| writeln!(out, "The nodes no longer keep entries for these targets."))
}

/// An unknown name is no error, because a repeated command has already forgotten the target.
async fn warn_of_unknown_targets(
    app: &App,
    client: &Client,
    names: &[String],
) -> Result<(), CliError> {
    if names.is_empty() {
        return Ok(());
    }
    let cursors = client.head(AuditHeadRequest::default()).await?.value.shipped;
    for name in names.iter().filter(|name| cursors.iter().all(|it| it.target != **name)) {
        app.print_warning(&format!(
            "warning: --forget-target {name:?}: no target has this name; see `conclave audit status`"
        ));
    }
    Ok(())
}
