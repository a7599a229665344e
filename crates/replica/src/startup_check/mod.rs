//! The checks between the start of a node and its first request. `Replica::start` spawns them. They
//! begin once the node has the root key and may take part in Raft.
//!
//! 1. [`disk`]: the voters report the highest *disk position* (durable vote and log end) that they
//!    have seen from this node. If the disk ends below a reported position, the disk was rolled
//!    back and the node stops. Otherwise the node begins to vote.
//! 2. [`state`]: a majority of the voters must have the same state at a new *checkpoint*, a log
//!    entry at which every replica notes the digests of its state. Then the node serves. Later
//!    checkpoints are compared too.

mod disk;
mod state;
mod voters;

use std::sync::Arc;
use std::time::Duration;

use self::disk::{check_disk, check_disk_late};
use self::state::check_state;
use self::voters::other_voters;
use crate::core::Core;
use crate::rollback::DiskPosition;
use crate::tasks::run_blocking;
use crate::types::Types;

pub(crate) use self::state::{hash_checkpoints, propose_checkpoint};

/// How often the disk positions seen from the other nodes are written to the disk.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);

/// Runs until Raft stops. `position` and `last_log_index` describe the disk at the start of the
/// node.
pub(crate) async fn run_startup_checks(
    core: Arc<Core>,
    position: DiskPosition,
    last_log_index: u64,
) {
    let silent = loop {
        core.readiness.wait_until_participating().await;
        // Read from Raft's state, since Raft's metrics are empty during the first moments.
        let membership = |state: &openraft::RaftState<Types>| {
            state.membership_state.effective().membership().clone()
        };
        let Ok(membership) = core.raft.with_raft_state(membership).await else { return };
        let silent = other_voters(&core, &membership);
        let Ok(silent) = check_disk(&core, position, silent).await else { return };
        // If the node was sealed (lost its root key) during the check, the check runs again.
        if core.readiness.finish_disk_check() {
            break silent;
        }
    };
    tokio::join!(
        check_disk_late(&core, position, silent),
        check_state(&core, last_log_index),
        save_peer_positions(&core)
    );
}

async fn save_peer_positions(core: &Arc<Core>) {
    while !core.is_stopped() {
        tokio::time::sleep(SAVE_INTERVAL).await;
        let rollback = core.rollback.clone();
        if let Some(Err(error)) = run_blocking(move || rollback.save()).await {
            tracing::warn!(%error, "cannot save the rollback detector's file: check this node's disk");
        }
    }
}
