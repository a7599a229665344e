//! The real store as openraft's state machine.

use std::collections::BTreeMap;
use std::io;

use conclave_proto::{peer, store};
use conclave_replica::batcher::{Batcher, TxnResult};
use conclave_replica::types::{Entry, LogId, SnapshotMeta, StoredMembership};
use conclave_store::{MemoryStore, Restorer, View};
use futures::channel::oneshot;
use futures::{Stream, TryStreamExt};
use openraft::RaftSnapshotBuilder;
use openraft::storage::{EntryResponder, RaftStateMachine};
use prost::Message;

use super::disk::{Disk, Snapshot, SnapshotData};
use super::executor::Shared;
use super::runtime::Types;

/// For each log index, the log id and the audit head of the first node that applied the entry.
pub(super) type FirstApplied = BTreeMap<u64, (LogId, [u8; 32])>;

#[derive(Clone)]
pub(super) struct Machine {
    pub(super) store: Shared<MemoryStore>,
    pub(super) batcher: Shared<Batcher<oneshot::Sender<TxnResult>>>,
    pub(super) meta: Shared<SnapshotMeta>,
    pub(super) disk: Shared<Disk>,
    pub(super) agreed: Shared<FirstApplied>,
}

impl Machine {
    fn apply_entry(&self, store: &mut MemoryStore, entry: Entry) -> anyhow::Result<peer::Applied> {
        let mut reply = peer::Applied { log_index: store.applied().0 + 1, ..Default::default() };
        match &entry.payload.command {
            None => store.state_mut().apply_blank(reply.log_index)?,
            Some(command) => {
                let applied = store.apply(&store::Command::decode(command.bytes().clone())?)?;
                self.batcher.with(|batcher| match applied.registered {
                    Some(registered) => batcher.record_registration(registered),
                    None => batcher.record_outcomes(&applied.outcomes),
                });
                reply.outcomes = applied.outcomes;
            }
        }
        let own = (entry.log_id, store.state().head().hash);
        let first = self.agreed.with(|it| *it.entry(entry.log_id.index).or_insert(own));
        assert_eq!(own, first, "two nodes applied different histories");
        self.meta.with(|meta| {
            meta.last_log_id = Some(entry.log_id);
            if let Some(membership) = entry.payload.membership {
                meta.last_membership = StoredMembership::new(meta.last_log_id, membership);
            }
        });
        Ok(reply)
    }
}

/// Errors panic, because openraft would only stop this node, and a later crash would hide the failure.
impl RaftStateMachine<Types> for Machine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok(self.meta.with(|it| (it.last_log_id, it.last_membership.clone())))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + Send,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            let reply = self.store.with(|store| self.apply_entry(store, entry));
            let reply = reply.expect("the store applies each committed entry");
            if let Some(responder) = responder {
                responder.send(reply);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        data: SnapshotData,
    ) -> io::Result<()> {
        let (items, steps) = data.clone();
        let mut restorer = Restorer::new(self.store.with(|it| *it.state().domain_id()));
        let records = items.into_iter().filter_map(|it| restorer.push(it).expect("a valid item"));
        let blobs = records.map(|(id, blob)| (id, blob.into())).collect();
        let state = restorer.finish().expect("a snapshot restores its state");
        self.store.with(|it| *it = MemoryStore::restored(state, blobs, steps));
        self.meta.with(|it| it.clone_from(meta));
        self.disk.with(|it| it.snapshot = Some(Snapshot { meta: meta.clone(), snapshot: data }));
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        Ok(self.disk.with(|it| it.snapshot.clone()))
    }
}

impl RaftSnapshotBuilder<Types> for Machine {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let data = self.store.with(|store| {
            let blob = |id: &_| store.blob(id).map(|blob| blob.unwrap_or_default().to_vec());
            let items = store.state().snapshot_items(Vec::new(), blob).collect::<Result<_, _>>();
            (items.expect("the store has all its records"), store.chain_entries().to_vec())
        });
        let snapshot = Snapshot { meta: self.meta.with(|it| it.clone()), snapshot: data };
        self.disk.with(|it| it.snapshot = Some(snapshot.clone()));
        Ok(snapshot)
    }
}
