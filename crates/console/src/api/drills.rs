//! Drills, and the history of backups.

use std::collections::BTreeSet;

use conclave_analysis::access::{Kinds, Manifest};
use conclave_analysis::{audit::EntryJson, drill::Summary};
use conclave_audit::action::AuditAction;
use conclave_audit::parameters::Step;
use conclave_client::Client;
use conclave_inspect::InspectError;
use conclave_inspect::access::load;
use conclave_inspect::audit::Search;
use conclave_inspect::calls::{ACCESS_DENIED, except};
use conclave_proto::audit::{Entry, Outcome};
use conclave_proto::v1::{
    AbortDrillRequest, ListAuditRequest, ListDrillsRequest, NodeEventKind, StatusRequest,
    StatusResponse,
};
use serde::{Deserialize, Serialize};

use super::action::Action;
use super::call::Call;
use crate::drill::{DrillPlan, DrillProgress, Preflight};
use crate::{command::Command, error::CallError, web::response::CallResult};

/// A backup has an audit entry for its begin, and another for its end.
const BACKUP_ENTRIES_MAX: u64 = 60;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct StartRequest {
    plan: DrillPlan,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct AbortRequest {}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(super) struct Backups {
    /// The newest verified and failed backups. Null if the person may not read the audit log.
    entries: Option<Vec<EntryJson>>,
    /// The times of the last verified backups, from the status. Newest first.
    verified_ms: Vec<u64>,
}

pub(super) async fn list(call: Call) -> CallResult<Vec<Summary>> {
    Ok(Summary::list(call.client().list_drills(ListDrillsRequest {}).await?.value))
}

pub(super) async fn check(call: Call, plan: DrillPlan) -> CallResult<Preflight> {
    call.certificate()?.drills.check(&plan).await
}

impl Action for StartRequest {
    type Output = ();

    fn commands(&self) -> Vec<Command> {
        vec![self.plan.command()]
    }

    fn phrase(&self) -> Option<String> {
        Some(format!("drill {}", self.plan.subject()))
    }

    async fn perform(self, call: Call) -> CallResult<()> {
        let runner = &call.certificate()?.drills;
        // A missing right or a wrong target is an error of this call, and not of the background run.
        runner.check(&self.plan).await?;
        runner.start(self.plan)
    }
}

pub(super) fn progress(call: &Call) -> CallResult<Option<DrillProgress>> {
    Ok(call.domain.certificate.as_ref().and_then(|it| it.drills.progress()))
}

impl Action for AbortRequest {
    type Output = ();

    fn commands(&self) -> Vec<Command> {
        vec![Command::new("drill abort")]
    }

    async fn perform(self, call: Call) -> CallResult<()> {
        match call.client().abort_drill(AbortDrillRequest::default()).await?.value.id.as_str() {
            "" => Err(CallError::not_done("No fault is scheduled at the moment; try again.")),
            _ => Ok(()),
        }
    }
}

/// Neither source needs access to a bucket. An operator lacks the right to read the audit log, and to
/// try would add a denial to it.
pub(super) async fn backups(call: Call) -> CallResult<Backups> {
    let client = call.client();
    let model = load(client, Kinds::default(), &Manifest::default()).await?;
    let entries = match model.denial_of_caller("conclave:ListAudit", "*") {
        Some(_) => None,
        None => except(ACCESS_DENIED, search_backups(client).await)?,
    };
    let status = client.only_open().status(StatusRequest { local_only: true }).await?.value;
    Ok(Backups { entries, verified_ms: list_verified(&status) })
}

fn list_verified(status: &StatusResponse) -> Vec<u64> {
    let events = status.nodes.iter().flat_map(|node| &node.activity).flat_map(|it| &it.events);
    let backups = events.filter(|event| event.kind() == NodeEventKind::Backup);
    let mut times: BTreeSet<u64> = backups.map(|event| event.time_ms).collect();
    // A node that has just started reports no events.
    times.extend(status.restart_readiness.as_ref().map(|it| it.backup_ms));
    times.into_iter().rev().filter(|ms| *ms != 0).collect()
}

async fn search_backups(client: &Client) -> Result<Vec<EntryJson>, InspectError> {
    let request = ListAuditRequest {
        action: AuditAction::CreateBackup.name().to_owned(),
        newest_first: true,
        limit: BACKUP_ENTRIES_MAX,
        ..Default::default()
    };
    let mut search = Search::start(&client.into(), request).await?;
    let mut entries = Vec::new();
    while let Some(item) = search.next().await? {
        if item.entry.as_ref().is_some_and(ends_backup) {
            entries.push(EntryJson::from(&item));
        }
    }
    Ok(entries)
}

fn ends_backup(entry: &Entry) -> bool {
    entry.outcome() == Outcome::Refused || Step::of(entry) == Some(Step::Verified)
}
