//! The checks between the start of a node and its first request.
//!
//! 1. [`disk`]: the voters report the highest position seen on this node's disk. If the disk ends
//!    below a reported position, the disk was rolled back and the node stops.
//! 2. [`state`]: a majority of the voters must have the same state at a new checkpoint. Then the
//!    node serves. Later checkpoints are compared too.
//!
//! Meanwhile, [`audit`] verifies the older files of the audit log in the background.

mod audit;
mod disk;
mod state;
mod voters;

use std::sync::Arc;
use std::time::Duration;

use self::disk::{compare_disk, hear_silent};
use self::state::compare_states;
use self::voters::others;
use crate::core::Core;
use crate::rollback::Held;
use crate::types::Types;

pub(crate) use self::audit::{stop_if_damaged, verify_audit_files};
pub(crate) use self::state::propose_checkpoint;

const SAVE_EVERY: Duration = Duration::from_secs(1);

/// Runs until Raft stops. `position` and `last_log_index` describe the disk at the start of the
/// node.
pub(crate) async fn run_startup_checks(core: Arc<Core>, held_at_start: Held, floor: u64) {
    let silent = loop {
        core.standing.until_taking_part().await;
        // Read from Raft's state, since Raft's metrics are empty during the first moments.
        let membership = |state: &openraft::RaftState<Types>| {
            state.membership_state.effective().membership().clone()
        };
        let Ok(membership) = core.raft.with_raft_state(membership).await else { return };
        let silent = others(&core, &membership);
        let Ok(silent) = compare_disk(&core, held_at_start, silent).await else { return };
        if core.standing.disk_is_compared() {
            break silent;
        }
    };
    tokio::join!(
        hear_silent(&core, held_at_start, silent),
        compare_states(&core, floor),
        save_sightings(&core)
    );
}

async fn save_sightings(core: &Arc<Core>) {
    while !core.is_stopped() {
        tokio::time::sleep(SAVE_EVERY).await;
        let witness = core.witness.clone();
        let saved = tokio::task::spawn_blocking(move || witness.save()).await;
        if let Ok(Err(error)) = saved {
            tracing::warn!(%error, "cannot save the rollback detector's file: check this node's disk");
        }
    }
}
