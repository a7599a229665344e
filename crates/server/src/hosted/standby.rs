//! What the records say about fences and recoveries.

use conclave_api::error::{RequestError, unavailable};
use conclave_seal::membership::{Placement, RecoveryCheck, Roster, SurvivalGoal};
use conclave_store::ReadError;

use crate::hosted::HostedDomain;

impl HostedDomain {
    /// Whether the goal is `standby`, or may turn out to be so once the log is applied. A node with
    /// a pending recovery is the promoted standby itself.
    pub(crate) fn needs_fence(&self) -> bool {
        // The index is read first, so a placement that is applied in between counts twice.
        let applied = *self.replica.applied_watch().borrow();
        let unapplied = self.replica.unapplied_placements().iter();
        let unapplied = unapplied.filter(|write| write.log_index > applied);
        let mut placements =
            unapplied.map(|write| Placement::from_blob(&write.blob)).chain(self.placement());
        placements.any(|it| it.goal() == Some(SurvivalGoal::Standby))
            && (!self.is_recovery_pending() || self.known_roster().is_err())
    }

    /// Lets the group `recovered` ask the voters of the group `before`, if this node was promoted.
    /// A restore may be a trial, and so calls no node of the real cluster.
    pub(crate) fn mark_if_promoted(
        &self,
        before: &Roster,
        recovered: &mut Roster,
    ) -> Result<(), RequestError> {
        if self.dir.is_promoted().map_err(|error| unavailable(error.to_string()))? {
            let operators = self.operator_key()?;
            let operators =
                operators.ok_or_else(|| unavailable("the records have no operators"))?;
            let check = RecoveryCheck::new(self.domain_id(), self.raft_id(), before, operators);
            recovered.mark_promoted(before, check.oldest_valid_id());
        }
        Ok(())
    }

    /// The *recovery time*: when operators last recovered, restored or promoted the domain, as Unix
    /// time. 0: never.
    pub(crate) fn recovery_ms(&self) -> Result<u64, ReadError> {
        if let Some(recovery_ms) = self.final_recovery_ms.get() {
            return Ok(*recovery_ms);
        }
        // An open node has caught up, and only a node's own recovery changes the time.
        let is_final = self.is_open() && !self.is_recovery_pending();
        let recovery_ms = self.roster()?.last_recovery().time_ms;
        Ok(if is_final { *self.final_recovery_ms.get_or_init(|| recovery_ms) } else { recovery_ms })
    }
}
