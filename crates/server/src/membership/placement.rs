//! `conclave domain set`: changes the allowed regions, the survival goal and the home region.
//!
//! The same txn records the region and the zone that each member reports with its proof of being
//! open. So no member is outside the list at any time, and a restart with a new certificate or zone
//! is enough to correct a member's record.

use std::time::Instant;

use conclave_api::error::{RequestError, invalid, precondition, unavailable, unfinished};
use conclave_audit::parameters::{APPROVED_BY, Step};
use conclave_kms::residency::RegionsCheck;
use conclave_proto::Feature;
use conclave_proto::record::{self, Member};
use conclave_proto::seal::AllowRegions;
use conclave_proto::v1::{SetPlacementRequest, SetPlacementResponse};
use conclave_seal::Roster;
use conclave_seal::approval::Action;
use conclave_seal::membership::Placement;
use conclave_store::{Kind, RecordId, View};
use futures::future::try_join_all;

use crate::admin::procedure::{AdminProcedure, STEP_TIMEOUT, StepError};
use crate::execute::commit::wait_applied;
use crate::hosted::records::{Guards, OrOmit};
use crate::hosted::region::describe;
use crate::status::{fetch_member_status, local_status};

/// A change of any of these records can give a node the root key, or change who may have the key.
const GUARDED: [Kind; 6] = [
    Kind::Placement,
    Kind::Members,
    Kind::Admissions,
    Kind::ShareEpoch,
    Kind::ShareCounter,
    Kind::Drills,
];

/// Commits the placement and the members' locations with an audit entry.
pub(crate) async fn set_placement(
    procedure: &AdminProcedure<'_>,
    request: SetPlacementRequest,
) -> Result<SetPlacementResponse, RequestError> {
    let hosted = procedure.hosted;
    let _admin_lock = procedure.lock_and_refresh().await?;
    let ids = GUARDED.map(RecordId::singleton);
    let mut guards: Guards = ids.map(|id| (id, hosted.replica.view().guard(&id))).into();
    check_settled(procedure)?;
    let current = hosted.placement();
    let before = current.as_ref().map(Placement::to_record).unwrap_or_default();
    let mut placement = parse(merge(&before, &request))?;

    let recorded = procedure.roster()?;
    let roster = locate_members(procedure, &recorded).await?;
    for Member { name, region, .. } in roster.voters() {
        placement.check(name, region).map_err(|error| {
            precondition(format!(
                "{error}; allow its region, give {name} a certificate of an allowed region, or remove {name}"
            ))
        })?;
    }
    let pairs = || roster.voters().iter().zip(recorded.voters());
    let moved: Vec<String> =
        pairs().filter(|(new, old)| new != old).map(|(new, _)| new.name.clone()).collect();
    let regions = placement.to_record().regions;
    let mut check = RegionsCheck::default();
    let rules_guard = loop {
        let checked = hosted.with_keyring(|keyring| {
            let keyring = keyring.ok_or_else(|| unavailable("this node was sealed meanwhile"))?;
            check
                .check_next_page(&hosted.replica.view(), keyring, &regions)
                .map_err(|error| precondition(error.to_string()))
        })?;
        match checked {
            Some(guard) => break guard,
            None => tokio::task::yield_now().await,
        }
    };
    guards.extend([rules_guard]);
    let mut parameters = placement.audit_parameters(roster.voters());
    parameters.push(Step::Commit.to_parameter());
    // A member's region can lift a Deny, so its change needs approvals too.
    let moving = pairs().find(|(new, old)| new.region != old.region);
    if regions != before.regions || moving.is_some() {
        let what = match moving.filter(|_| regions == before.regions) {
            Some((running, recorded)) => format!(
                "{0} runs with a certificate for {1}, but its record has {2}. Restart {0} with the right certificate, or have k operators approve {1}",
                running.name,
                running.region,
                describe(&recorded.region)
            ),
            None => format!("k operators must approve the allowed regions {}", regions.join(",")),
        };
        let action = Action::AllowRegions(AllowRegions { regions });
        let approved_by = procedure
            .check_approvals(&action, &request.approvals, before.changed_ms)
            .map_err(|error| precondition(format!("{what}: {}", error.message)))?;
        parameters.push((APPROVED_BY, approved_by));
        let changed_ms = procedure.change_time_ms().max(before.changed_ms);
        placement = parse(record::Placement { changed_ms, ..placement.to_record() })?;
    }

    let writes = vec![placement.to_write(), roster.to_write()];
    let revision = procedure.commit_as_audited(guards, writes, &parameters).await?;
    let deadline = Instant::now() + STEP_TIMEOUT;
    wait_applied(hosted, revision.log_index.0, deadline).await.map_err(unfinished)?;
    hosted.refresh_allowed_regions();
    // A restarted node applies its log only up to the commit index on its own disk.
    if hosted.replica.persist_commit_index(deadline).await.is_err() {
        tracing::warn!("after a crash, this node may use the old regions until it is open");
    }
    Ok(SetPlacementResponse { placement: hosted.placement_status().or_omit(), moved })
}

impl AdminProcedure<'_> {
    /// Refuses a change of the voters that breaks a met survival goal.
    pub(super) fn check_goal(
        &self,
        before: &Roster,
        after: impl Iterator<Item = Member>,
    ) -> Result<(), RequestError> {
        let Some(placement) = self.hosted.placement() else { return Ok(()) };
        let checked = placement.check_change(before.voters(), &after.collect::<Vec<_>>());
        checked.map_err(|error| precondition(error.to_string()))
    }
}

fn parse(record: record::Placement) -> Result<Placement, RequestError> {
    Placement::parse(&record).map_err(|error| invalid(error.to_string()))
}

fn merge(before: &record::Placement, request: &SetPlacementRequest) -> record::Placement {
    let SetPlacementRequest { regions, survive, home, .. } = request.clone();
    record::Placement {
        regions: if regions.is_empty() { before.regions.clone() } else { regions },
        survive: survive.unwrap_or_else(|| before.survive.clone()),
        home: home.unwrap_or_else(|| before.home.clone()),
        changed_ms: before.changed_ms,
    }
}

/// Refuses while a node outside the roster may have the root key, or an older node may take part.
fn check_settled(procedure: &AdminProcedure<'_>) -> Result<(), RequestError> {
    let hosted = procedure.hosted;
    let level = hosted.feature_level();
    Feature::Regions.require(level).map_err(|too_early| precondition(too_early.to_string()))?;
    let mut admitted = hosted.admissions()?.admissions.into_iter().filter_map(|it| it.member);
    if let Some(Member { name, .. }) = admitted.next() {
        return Err(precondition(format!(
            "{name} is admitted, but is no voter yet; finish its `conclave node add`, or run `conclave node remove {name}`"
        )));
    }
    let epochs = hosted.share_epochs()?.ok_or(StepError::Conflict)?;
    let roster = hosted.roster()?;
    let newest = epochs.newest().number.0;
    if let Some(name) =
        roster.removed_names().iter().find(|it| roster.may_know_root_key(it, newest))
    {
        return Err(precondition(format!(
            "{name} may still know the root key; finish `conclave node remove {name}`"
        )));
    }
    if epochs.pending.is_some() {
        return Err(precondition(
            "a new root key is pending; open the nodes that `conclave status` names, and repeat the command",
        ));
    }
    if hosted.running_drill()?.is_some() {
        return Err(precondition("a drill is running; repeat the command after its end"));
    }
    Ok(())
}

/// The roster with the regions and zones of the running processes.
async fn locate_members(
    procedure: &AdminProcedure<'_>,
    recorded: &Roster,
) -> Result<Roster, RequestError> {
    let AdminProcedure { node, hosted, .. } = *procedure;
    let calls = recorded.voters().iter().map(async |member| {
        if member.raft_id == hosted.raft_id().0 {
            return Ok(local_status(node, hosted));
        }
        match fetch_member_status(node, hosted, member).await {
            Some((report, true)) if Feature::Regions.is_in(report.feature_level) => Ok(report),
            _ => Err(precondition(format!(
                "{0} does not answer as an open node, so its region is not known; start and unseal {0}, or remove it",
                member.name
            ))),
        }
    });
    let reports = try_join_all(calls).await?;
    let mut roster = recorded.clone();
    for (recorded, report) in recorded.voters().iter().zip(reports) {
        if let Some(member) = roster.voter_mut(recorded.raft_id) {
            (member.region, member.zone) = (report.region, report.zone);
        }
    }
    Ok(roster)
}
