//! What the last recovery has left in this node's records.

use std::sync::atomic::Ordering;

use conclave_proto::record::ClientHold;
use conclave_store::Kind;

use crate::findings::{FindingKind, Findings};
use crate::hosted::HostedDomain;

impl HostedDomain {
    /// Whether the node must refuse requests, because the txn of its recovery is still to come.
    /// That txn brings the client hold, the added region and the recovery time.
    pub(crate) fn awaits_recovery_txn(&self) -> bool {
        // Every request asks, so a finished recovery is remembered.
        if self.dir.recovered.is_none() || self.has_recovered.load(Ordering::Acquire) {
            return false;
        }
        let is_member = self.is_member();
        self.has_recovered.fetch_or(is_member, Ordering::Release);
        !is_member
    }

    /// Whether this node has applied `log_index` since the last recovery. False for the log indexes
    /// of the old group, and of any other recovery.
    pub(crate) fn is_in_own_history(&self, log_index: u64) -> bool {
        let applied = self.replica.view().state().applied().0;
        self.roster().last_recovery().precedes(log_index) && log_index <= applied
    }

    /// The start of the client hold, as Unix time in milliseconds. `None` without a hold.
    pub(crate) fn clients_held_since_ms(&self) -> Option<u64> {
        self.public_record::<ClientHold>(Kind::ClientHold).map(|hold| hold.since_ms)
    }

    /// Keeps the finding `ClientsHeld` in step with the record.
    pub(crate) fn report_hold(&self, findings: &Findings) {
        findings.set(FindingKind::ClientsHeld, "", self.clients_held_since_ms().map(|_| ""));
    }
}
