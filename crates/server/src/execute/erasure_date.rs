//! Adds the date of the erasure to the response of ScheduleKeyDeletion.
//!
//! The date depends on the backup schedule of each member. The records have it only after that member's
//! first backup or sweep, so the node also asks the others.

use std::time::{Duration, Instant};

use conclave_kms::erasure::{ErasureState, erased_by_ms};
use conclave_proto::Feature;
use conclave_proto::v1::KeyChange;
use futures::future::join_all;
use tokio::time::timeout;

use crate::hosted::HostedDomain;
use crate::node::Node;
use crate::status::fetch_member_status;

/// A silent member must not hold up the response.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// A schedule changes only with a restart.
const ANSWER_AGE_MAX: Duration = Duration::from_secs(60);

pub(super) async fn add_erasure_date(node: &Node, hosted: &HostedDomain, key: &mut KeyChange) {
    let has_erasure = Feature::Erasure.is_in(hosted.feature_level());
    let Some(deletion_ms) = key.deletion_date_ms.filter(|_| has_erasure) else { return };
    // An unreadable record has its own finding.
    let Ok(state) = ErasureState::read(&hosted.replica.view()) else { return };
    let known = hosted.asked_retention.lock().filter(|(at, _)| at.elapsed() < ANSWER_AGE_MAX);
    let asked_ms = match known {
        Some((_, retention_ms)) => retention_ms,
        None => {
            let retention_ms = ask_members(node, hosted, &state).await;
            *hosted.asked_retention.lock() = Some((Instant::now(), retention_ms));
            retention_ms
        }
    };
    let retention_ms = asked_ms.max(state.sweeps.retention_ms());
    key.erased_by_date_ms = Some(erased_by_ms(deletion_ms, retention_ms));
}

/// The longest retention of this node, and of the members that answer.
async fn ask_members(node: &Node, hosted: &HostedDomain, state: &ErasureState) -> u64 {
    let mut questions = Vec::new();
    for voter in state.voters.iter().filter(|voter| voter.name != node.name) {
        questions.push(timeout(ANSWER_TIMEOUT, fetch_member_status(node, hosted, voter)));
    }
    let answers = join_all(questions).await.into_iter().flatten().flatten();
    let proven = answers.filter_map(|(status, is_open)| is_open.then_some(status.retention_ms));
    let own = node.config.backup.as_ref().map(|it| it.retention_ms(state.voters.len()));
    proven.chain(own).max().unwrap_or(0)
}
