//! What the last recovery has left in this node's records.

use std::sync::atomic::Ordering;

use conclave_api::error::{RequestError, unavailable};
use conclave_backup::read_restores;
use conclave_store::{ReadError, View, public};

use crate::findings::{FindingKind, Findings};
use crate::hosted::HostedDomain;
use crate::hosted::status_texts::{RESTORING_KEYS, recovery_pending};

impl HostedDomain {
    /// Whether the node must refuse requests, because the txn of its recovery is still to come.
    /// That txn brings the client hold, the added region and the recovery time. If the key
    /// journal adds keys, the node also waits for the txn that ends their restore.
    pub(crate) fn awaits_recovery_txn(&self) -> bool {
        // Every request asks, so a finished recovery is remembered.
        if self.dir.recovered.is_none() || self.has_recovered.load(Ordering::Acquire) {
            return false;
        }
        // One txn brings the membership and begins the restore, so the order of the reads matters.
        let has_recovered = matches!(self.is_member(), Ok(true)) && !self.is_restoring_keys();
        self.has_recovered.fetch_or(has_recovered, Ordering::Release);
        !has_recovered
    }

    /// Whether this node has made itself the only member, and has yet to add keys of the journal.
    /// An unreadable record does not end that wait.
    pub(crate) fn is_restoring_keys(&self) -> bool {
        self.dir.recovered.is_some()
            && !matches!(self.is_member(), Ok(false))
            && !read_restores(&self.replica.view()).is_ok_and(|it| it.pending_sha256.is_empty())
    }

    /// The refusal of a request while [`Self::awaits_recovery_txn`] holds.
    pub(crate) fn recovery_refusal(&self) -> RequestError {
        match self.is_member() {
            Ok(true) => unavailable(format!("this node is {RESTORING_KEYS}")),
            Ok(false) => recovery_pending(),
            Err(error) => error.into(),
        }
    }

    /// Whether this node has applied `log_index` since the last recovery. False for the log indexes
    /// of the old group, and of any other recovery; and false if the node cannot read its history.
    pub(crate) fn is_in_own_history(&self, log_index: u64) -> bool {
        let applied = self.replica.view().state().applied().0;
        self.roster().is_ok_and(|it| it.last_recovery().precedes(log_index)) && log_index <= applied
    }

    /// The start of the client hold, as Unix time in milliseconds. `None` without a hold.
    pub(crate) fn clients_held_since_ms(&self) -> Result<Option<u64>, ReadError> {
        Ok(self.public_record(&public::CLIENT_HOLD)?.map(|hold| hold.since_ms))
    }

    /// Keeps the finding `ClientsHeld` in step with the record.
    pub(crate) fn report_hold(&self, findings: &Findings) {
        let hold = self.replica.view().digest(&public::CLIENT_HOLD.id);
        findings.set(FindingKind::ClientsHeld, "", hold.map(|_| ""));
    }
}
