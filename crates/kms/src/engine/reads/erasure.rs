//! Reads of the records that decide about an erasure. All are public.

use conclave_proto::record::{Erasure, Member, Tombstone};
use conclave_seal::membership::Roster;
use conclave_store::{ChildSet, Kind, ReadError, RecordId, View, Write, public};
use prost::Message;

use super::Reads;
use crate::engine::plan::DecideError;
use crate::model::erasure::{Obstacle, Outside, SeenCopies, Sweeps, erased_by_ms};

/// The tombstones that await their erasure. Those of older versions have no parent until then.
pub const AWAITING: ChildSet = ChildSet::new(public::SWEEPS.id, Kind::Tombstone);
/// The parent of erased tombstones.
pub(crate) const ERASED: RecordId = public::UNWATCHED_UNTIL.id;

/// The sweeps, together with the members and the events that give them their meaning.
#[derive(Debug, Clone)]
pub struct ErasureState {
    /// The rounds and the reports.
    pub sweeps: Sweeps,
    /// The members, by Raft id.
    pub voters: Vec<Member>,
    /// The admitted nodes.
    pub learners: Vec<Member>,
    /// `None` until the domain begins to watch for copies.
    pub unwatched_ms: Option<u64>,
    seen: SeenCopies,
    recovery_ms: u64,
}

impl ErasureState {
    /// The records to guard.
    pub const RECORDS: [RecordId; 5] = [
        public::SWEEPS.id,
        public::UNWATCHED_UNTIL.id,
        public::LAST_MANUAL_BACKUP.id,
        public::MEMBERS.id,
        public::ADMISSIONS.id,
    ];

    /// Reads [`Self::RECORDS`].
    ///
    /// # Errors
    /// [`ReadError`] if one of them cannot be read.
    pub fn read(view: &(impl View + ?Sized)) -> Result<Self, ReadError> {
        let roster = Roster::read(view)?.unwrap_or_default();
        let recovery = roster.last_recovery();
        let admissions = public::ADMISSIONS.read(view)?.unwrap_or_default().admissions;
        let unwatched_ms = public::UNWATCHED_UNTIL.read(view)?;
        Ok(Self {
            sweeps: Sweeps::new(public::SWEEPS.read(view)?.unwrap_or_default(), recovery.log_index),
            voters: roster.voters().to_vec(),
            learners: admissions.into_iter().map(|it| it.member.unwrap_or_default()).collect(),
            unwatched_ms,
            seen: SeenCopies {
                unwatched_ms: unwatched_ms.unwrap_or(u64::MAX).max(recovery.time_ms),
                manual_backup_ms: public::LAST_MANUAL_BACKUP.read(view)?.unwrap_or_default(),
                former_node_ms: roster.last_departure_ms(),
            },
            recovery_ms: recovery.time_ms,
        })
    }

    /// The Raft ids of the voters.
    pub fn voter_ids(&self) -> Vec<u64> {
        self.voters.iter().map(|voter| voter.raft_id).collect()
    }

    /// The Raft ids of the voters, and 0 for each learner.
    pub fn replica_ids(&self) -> Vec<u64> {
        self.voter_ids().into_iter().chain(self.learners.iter().map(|_| 0)).collect()
    }

    /// See [`Sweeps::is_erased`].
    pub fn is_erased(&self, destroyed_ms: u64) -> bool {
        self.sweeps.is_erased(destroyed_ms, &self.voter_ids(), !self.learners.is_empty())
    }

    /// See [`Sweeps::find_obstacles`].
    pub fn find_obstacles(&self, destroyed_ms: u64, now_ms: u64) -> Vec<Obstacle> {
        self.sweeps.find_obstacles(destroyed_ms, &self.voters, &self.learners, now_ms)
    }

    /// See [`Sweeps::find_outside`].
    pub fn find_outside(&self, key: &Tombstone) -> Vec<Outside> {
        self.sweeps.find_outside(key, self.seen, &self.voter_ids())
    }

    /// The date of a destroyed key. For a tombstone of an older version, the time runs from the upgrade.
    pub fn erased_by_ms(&self, key: &Tombstone, now_ms: u64) -> u64 {
        let upgrade_ms = key.created_ms.map_or(self.unwatched_ms.unwrap_or(now_ms), |_| 0);
        let start_ms = key.destroyed_ms.max(self.recovery_ms).max(upgrade_ms);
        erased_by_ms(start_ms, self.sweeps.retention_ms())
    }
}

/// Says that the domain may have missed copies of its keys until `time_ms`. Needs no guard.
pub fn unwatched_until(time_ms: u64) -> Write {
    write_time(public::UNWATCHED_UNTIL.id, time_ms)
}

/// Notes the beginning of a backup by hand, or of a restore drill. Needs no guard.
pub fn manual_backup_at(time_ms: u64) -> Write {
    write_time(public::LAST_MANUAL_BACKUP.id, time_ms)
}

fn write_time(record: RecordId, time_ms: u64) -> Write {
    let erasure = Erasure { sweeps: None, time_ms: Some(time_ms) };
    Write::put(record, erasure.encode_to_vec())
}

impl Reads<'_> {
    /// Only for a domain with [`Feature::Erasure`](conclave_proto::Feature::Erasure), because older
    /// nodes do not know the kind of the guarded records.
    pub(crate) fn erasure(&mut self) -> Result<ErasureState, DecideError> {
        for record in ErasureState::RECORDS {
            self.guard(record);
        }
        self.unguarded_erasure()
    }

    pub(crate) fn unguarded_erasure(&self) -> Result<ErasureState, DecideError> {
        Ok(ErasureState::read(self.view)?)
    }

    pub(crate) fn unguarded_tombstone(
        &self,
        record: RecordId,
    ) -> Result<Option<Tombstone>, DecideError> {
        self.unguarded_message(record)
    }
}
