//! `conclave policy replay`: finds the past requests that a directory of files would decide differently.

use std::{path::PathBuf, time::SystemTime};

use clap::Args;
use conclave_analysis::access::{Kinds, Plan, Replay, ReplayReport};
use conclave_inspect::access::{self, load};
use conclave_inspect::audit::AuditSource;

use super::manifest::read_manifest;
use crate::{
    app::{App, progress::Progress},
    error::CliError,
    time::PastTime,
};

#[derive(Debug, Args)]
pub(crate) struct ReplayArgs {
    /// The directory for `conclave apply`.
    #[arg(short = 'f', long = "files", value_name = "DIR")]
    dir: PathBuf,
    /// The time of the oldest request: 2026-03-01T12:00:00Z, 2026-03-01, or 15m, 2h, 7d ago.
    #[arg(long, value_name = "TIME", default_value = "90d")]
    since: PastTime,
    /// Include the deletions of `conclave apply --prune`.
    #[arg(long)]
    prune: bool,
}

pub(super) async fn run(app: &App, args: &ReplayArgs) -> Result<(), CliError> {
    let manifest = read_manifest(&args.dir)?;
    let client = app.client_without_request_id()?;
    let source = app.audit_source(&client).await?;
    let current = app.wait("reading the cluster", load(&client, Kinds::ALL, &manifest)).await?;
    let planned = Plan::new(&current, &manifest, args.prune)?.model;
    let since_ms = args.since.ms(SystemTime::now());
    let fold = Replay::new(current, planned).with_all_limits();
    let report = app.wait("replaying", replay(&source, fold, since_ms)).await?;
    app.show(&report.to_json(), |out| write!(out, "{}", report.to_text()))?;
    report.breakage().map_or(Ok(()), |breakage| Err(CliError::NotDone(breakage)))
}

/// Replays, and shows the progress.
pub(super) async fn replay(
    source: &AuditSource,
    fold: Replay,
    since_ms: u64,
) -> Result<ReplayReport, CliError> {
    let mut progress = Progress::start();
    let replaying =
        access::replay(source, fold, since_ms, |state| progress.update(|| state.to_string()));
    Ok(replaying.await?)
}
