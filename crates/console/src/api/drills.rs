//! Drills, and the history of backups.

use conclave_analysis::{audit::EntryJson, drill::Summary};
use conclave_audit::action::AuditAction;
use conclave_audit::parameters::Step;
use conclave_inspect::audit::Search;
use conclave_proto::audit::{Entry, Outcome};
use conclave_proto::v1::{AbortDrillRequest, ListAuditRequest, ListDrillsRequest};
use serde::Deserialize;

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

/// The newest verified and failed backups. The audit log has both, and needs no access to a bucket.
pub(super) async fn backups(call: Call) -> CallResult<Vec<EntryJson>> {
    let request = ListAuditRequest {
        action: AuditAction::CreateBackup.name().to_owned(),
        newest_first: true,
        limit: BACKUP_ENTRIES_MAX,
        ..Default::default()
    };
    let mut search = Search::start(&call.client().into(), request).await?;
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
