//! `conclave drill`: rehearses the loss of nodes on the live cluster, or the restore of a backup.
//!
//! The command is the drill's *controller*. The nodes inject and heal a fault by themselves, so the
//! controller only starts the drill, measures as a client (`canary`), judges (`failover`,
//! `aftermath`, `restore`), and publishes the report.

mod aftermath;
mod args;
mod canary;
mod failover;
#[cfg(target_os = "linux")]
mod journal;
#[cfg(target_os = "linux")]
mod key_stores;
mod probe;
mod publish;
#[cfg(target_os = "linux")]
mod restore;
mod routes;
#[cfg(target_os = "linux")]
mod sandbox;

use conclave_analysis::drill::{Summary, format_ms};
use conclave_proto::v1::{AbortDrillRequest, ListDrillsRequest};
use serde_json::json;

pub(crate) use self::args::DrillCommand;
use crate::app::App;
use crate::error::CliError;
use crate::output::{or_dash, printable, table};

const LIST_COLUMNS: [&str; 9] =
    ["DRILL", "TIME", "KIND", "VERDICT", "RTO", "RPO", "REPORT SHA-256", "RUN BY", "VERSION"];

pub(crate) async fn run(app: &App, command: DrillCommand) -> Result<(), CliError> {
    match command {
        DrillCommand::Leader(args) => failover::run(app, "leader", "", &args).await,
        DrillCommand::Node { name, args } => failover::run(app, "node", &name, &args).await,
        DrillCommand::Zone { zone, args } => failover::run(app, "zone", &zone, &args).await,
        DrillCommand::Region { region, args } => {
            failover::run(app, "region", region.as_ref(), &args).await
        }
        #[cfg(target_os = "linux")]
        DrillCommand::Restore(args) => restore::run(app, &args).await,
        DrillCommand::Abort => abort(app).await,
        DrillCommand::List => list(app).await,
    }
}

async fn abort(app: &App) -> Result<(), CliError> {
    let client = app.client()?;
    let id = app.wait("aborting", client.abort_drill(AbortDrillRequest::default())).await?.value.id;
    let id = Some(id).filter(|id| !id.is_empty());
    app.show(&json!({ "aborted": id }), |out| match &id {
        Some(id) => writeln!(out, "Drill {} is aborted, and its fault ends now.", printable(id)),
        None => writeln!(out, "No drill is running."),
    })
}

async fn list(app: &App) -> Result<(), CliError> {
    let listed = app.client()?.list_drills(ListDrillsRequest {}).await?;
    let domain = listed.revision.map(|revision| revision.domain).unwrap_or_default();
    let drills = Summary::list(listed.value);
    let rows = drills.iter().map(|drill| {
        [
            drill.id.clone(),
            drill.time.clone(),
            drill.kind.clone(),
            drill.verdict.clone(),
            format_ms(drill.rto_ms),
            drill.rpo(),
            or_dash(&drill.report_sha256.chars().take(12).collect::<String>()),
            or_dash(&drill.principal),
            or_dash(&drill.version),
        ]
    });
    let table = table(LIST_COLUMNS, rows);
    app.show(&json!({ "domain": domain, "drills": drills }), |out| {
        writeln!(out, "{table}\n\ndomain: {}", printable(&domain))
    })
}
