//! Implements openraft's state machine trait. Passes committed entries to [`AppliedState`] and
//! snapshots to [`SnapshotStore`], without logic of its own.

use std::io;
use std::sync::Arc;

use futures::{Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};

use crate::counters::Counters;
use crate::panics::catch_panic;
use crate::readiness::ReadinessTracker;
use crate::snapshot::{Snapshot, SnapshotBuilder, SnapshotData, SnapshotStore};
use crate::state_machine::AppliedState;
use crate::types::{LogId, SnapshotMeta, StoredMembership, Types};

/// The limit for entries in one round. A round is a group of entries that is applied under one
/// lock, with one write to the audit log.
const ROUND_ENTRIES_MAX: usize = 64;
/// A round ends once its commands have this many bytes.
const ROUND_BYTES_MAX: usize = 4 << 20;

pub(crate) struct StateMachineAdapter {
    pub(crate) applied: Arc<AppliedState>,
    pub(crate) snapshots: Arc<SnapshotStore>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) readiness: Arc<ReadinessTracker>,
}

impl StateMachineAdapter {
    fn apply_round(&self, round: &mut Vec<EntryResponder<Types>>) -> Result<(), io::Error> {
        if round.is_empty() {
            return Ok(());
        }
        let (entries, responders): (Vec<_>, Vec<_>) = round.drain(..).unzip();
        // openraft does not watch the task that applies entries.
        let applied = catch_panic("the state machine", || self.applied.apply(&entries));
        let replies = applied.map_err(io::Error::other)?.map_err(|error| {
            tracing::error!(%error, "cannot apply the Raft log: this node stops replicating");
            io::Error::other(error)
        })?;
        for (responder, reply) in responders.into_iter().zip(replies) {
            if let Some(responder) = responder {
                responder.send(reply);
            }
        }
        Ok(())
    }
}

impl RaftStateMachine<Types> for StateMachineAdapter {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok(self.applied.read(|content| (content.last_applied, content.membership.clone())))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + Send,
    {
        let (mut round, mut bytes) = (Vec::new(), 0);
        while let Some(entry) = entries.next().await {
            let entry = entry?;
            bytes += entry.0.payload.command.as_ref().map_or(0, |command| command.bytes().len());
            round.push(entry);
            if round.len() >= ROUND_ENTRIES_MAX || bytes >= ROUND_BYTES_MAX {
                self.apply_round(&mut round)?;
                bytes = 0;
            }
        }
        self.apply_round(&mut round)
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder {
            store: self.snapshots.clone(),
            applied: self.applied.clone(),
            counters: self.counters.clone(),
            readiness: self.readiness.clone(),
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotData,
    ) -> Result<(), io::Error> {
        let (store, applied) = (self.snapshots.clone(), self.applied.clone());
        let install = tokio::task::spawn_blocking(move || store.install(&applied, snapshot));
        install.await.map_err(io::Error::other)?.inspect_err(|error| {
            tracing::error!(%error, "cannot install a snapshot: this node stops replicating");
        })?;
        self.counters.snapshots_installed.increment();
        tracing::info!(last_log_id = ?meta.last_log_id, "a snapshot was installed");
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        Ok(self.snapshots.get()?)
    }
}
