//! `conclave upgrade finalize`: raises the feature level of the domain.
//!
//! A node that does not support the new level can take no further part, and the level never falls.
//! So every member must first prove to be open, and report support for the level.

use std::time::Instant;

use conclave_api::error::{RequestError, precondition};
use conclave_proto::record::Member;
use conclave_store::{FEATURE_LEVEL, Kind, RecordId, View, feature_level};
use futures::future::join_all;

use crate::admin::procedure::{AdminProcedure, STEP_TIMEOUT};
use crate::execute::commit::wait_applied;
use crate::hosted::records::Guards;
use crate::status::fetch_member_status;

/// Raises the level to `level`. Succeeds without a change if the domain has this level already.
pub(crate) async fn raise_feature_level(
    procedure: &AdminProcedure<'_>,
    level: u32,
) -> Result<(), RequestError> {
    let hosted = procedure.hosted;
    let resource = format!("feature-level/{level}");
    procedure.set_resources(&[&resource]);
    let _admin_lock = procedure.lock_and_refresh().await?;
    // The guards come first, so the commit fails if a node joins during the checks.
    let records = [Kind::Members, Kind::Admissions, Kind::FeatureLevel].map(RecordId::singleton);
    let guards = Guards::from(records.map(|id| (id, hosted.replica.view().guard(&id))));
    let current = hosted.feature_level();
    let mut writes = Vec::new();
    if level != current {
        check_raise(procedure, current, level).await?;
        writes.push(feature_level::raise_to(level));
    }
    let parameters = [("from", current.to_string())];
    let revision = procedure.commit_result(guards, writes, &parameters, &[&resource]).await?;
    wait_applied(hosted, revision.log_index.0, Instant::now() + STEP_TIMEOUT).await
}

async fn check_raise(
    procedure: &AdminProcedure<'_>,
    current: u32,
    level: u32,
) -> Result<(), RequestError> {
    if level < current {
        return Err(precondition(format!(
            "the domain has feature level {current}, and the level never falls"
        )));
    }
    let admissions = procedure.hosted.admissions()?.admissions;
    if let Some(Member { name, .. }) = admissions.into_iter().find_map(|it| it.member) {
        return Err(precondition(format!(
            "{name} is still joining; repeat `conclave node add`, or run `conclave node remove {name}`"
        )));
    }
    let roster = procedure.roster()?;
    let members = roster.voters();
    let obstacles = join_all(members.iter().map(|it| find_obstacle(procedure, it, level))).await;
    let obstacles: Vec<String> = obstacles.into_iter().flatten().collect();
    if obstacles.is_empty() {
        return Ok(());
    }
    Err(precondition(format!(
        "the feature level stays {current}: {}. Upgrade and open every member first; see `conclave upgrade status`",
        obstacles.join("; ")
    )))
}

/// The reason why `member` may be unable to follow to `level`, if any.
async fn find_obstacle(
    AdminProcedure { node, hosted, .. }: &AdminProcedure<'_>,
    member: &Member,
    level: u32,
) -> Option<String> {
    let name = &member.name;
    let supported = if *name == node.name {
        FEATURE_LEVEL
    } else {
        match fetch_member_status(node, hosted, member).await {
            Some((report, true)) => report.feature_level,
            // An attacker with the member's TLS key could report any level.
            Some((_, false)) => return Some(format!("{name} is not open")),
            None => return Some(format!("{name} does not answer")),
        }
    };
    (supported < level).then(|| format!("{name} supports only level {supported}"))
}
