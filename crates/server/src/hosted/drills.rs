//! Reads of the public record of drills, as applied on this node.

use conclave_crypto::sha256;
use conclave_kms::erasure::manual_backup_at;
use conclave_proto::Feature;
use conclave_proto::record::{Drill, Drills};
use conclave_store::{Kind, ReadError, RecordId, View, Write, public};

use crate::hosted::HostedDomain;
use crate::hosted::records::Guards;

/// How long after the fault a drill waits for its report, and keeps other drills out.
const REPORT_TIMEOUT_MS: u64 = 180_000;

/// Every change of the members or of their shares begins with a write to one of these records.
const MEMBERSHIP_RECORDS: [Kind; 4] =
    [Kind::Members, Kind::Admissions, Kind::ShareEpoch, Kind::ShareCounter];

impl HostedDomain {
    /// The write that lets later erasures list a copy that a person is about to make. `None` below the
    /// feature level of erasure, whose entries list every kind of copy.
    pub(crate) fn note_manual_backup(&self) -> Option<Write> {
        let has_erasure = Feature::Erasure.is_in(self.feature_level());
        has_erasure.then(|| manual_backup_at(self.best_time_ms()))
    }

    pub(crate) fn drills(&self) -> Result<Drills, ReadError> {
        Ok(self.public_record(&public::DRILLS)?.unwrap_or_default())
    }

    /// The drill in the record, unless the report is overdue or the members have changed.
    pub(crate) fn running_drill(&self) -> Result<Option<Drill>, ReadError> {
        let Some(drill) = self.drills()?.running else { return Ok(None) };
        let Some(now_ms) = self.replica.now_ms() else { return Ok(None) };
        let is_overdue = now_ms > lease_end_ms(&drill) + REPORT_TIMEOUT_MS;
        let is_current = drill.membership == membership_digest(&self.membership_guards());
        Ok((is_current && !is_overdue).then_some(drill))
    }

    /// The running drill, until the end of its lease.
    pub(crate) fn leased_drill(&self) -> Result<Option<Drill>, ReadError> {
        let Some(now_ms) = self.replica.now_ms() else { return Ok(None) };
        Ok(self.running_drill()?.filter(|drill| now_ms < lease_end_ms(drill)))
    }

    /// The guards for the records of the members and their shares.
    pub(crate) fn membership_guards(&self) -> Guards {
        let view = self.replica.view();
        MEMBERSHIP_RECORDS.map(RecordId::singleton).map(|id| (id, view.guard(&id))).into()
    }
}

/// The value of `Drill::membership`.
pub(crate) fn membership_digest(guards: &Guards) -> [u8; 32] {
    let digests: Vec<_> = guards.values().map(|guard| guard.map_or([0; 16], |it| it.0)).collect();
    sha256(&[digests.as_flattened()])
}

/// The cluster time at which the fault of `drill` ends.
pub(crate) fn lease_end_ms(drill: &Drill) -> u64 {
    drill.fault_ms.saturating_add(drill.lease_ms)
}
