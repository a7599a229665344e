//! What a suspension stops. Each read guards the account's record, so no request that the
//! suspension forbids commits after it.

use std::ops::Range;
use std::sync::Arc;

use conclave_input::time::DAY_MS;
use conclave_proto::record;

use crate::engine::plan::DecideError;
use crate::engine::txn_builder::{Abort, TxnBuilder};
use crate::model::account::Account;
use crate::model::account::suspension::{WAITING_DAYS_MAX, delay_deletion, suspended_since_ms};
use crate::model::action::Action;
use crate::model::key_state::KeyState;
use crate::model::period::Days;
use crate::model::records::KeyRecord;
use crate::model::refusal::account::AccountRefusal;
use crate::model::stored_key::{StoredKeyRecord, UNDELETE_DAYS};

const _: () = assert!(
    Days::LONGEST.get() as u64 <= WAITING_DAYS_MAX && UNDELETE_DAYS as u64 <= WAITING_DAYS_MAX
);

/// With these, a team keeps its certificates for the time after the suspension, and finds and
/// revokes the credentials of an attacker.
const OPEN_TO_SUSPENDED: [Action; 8] = [
    Action::RenewCertificate,
    Action::ListCertificates,
    Action::RevokeCertificate,
    Action::DeleteAccessKey,
    Action::RemoveTrust,
    Action::GetCallerIdentity,
    Action::ListPrincipals,
    Action::ListRoles,
];

impl TxnBuilder<'_> {
    /// Refuses a caller whose account is suspended, or was removed in that state.
    pub(crate) fn check_own_account(&mut self, action: Action) -> Result<(), Abort> {
        let Some(stored) = self.find_suspended(self.account())? else { return Ok(()) };
        let name = stored.name.clone();
        let refusal = if stored.removed {
            AccountRefusal::Removed { name }
        } else if self.caller.certificate.is_some() && OPEN_TO_SUSPENDED.contains(&action) {
            return Ok(());
        } else {
            AccountRefusal::Suspended { name }
        };
        self.mark_principal_unknown();
        self.entry.decided_by = vec!["account:suspended".to_owned()];
        Err(refusal.into())
    }

    /// The record of `account`, if it is suspended.
    pub(crate) fn find_suspended(
        &mut self,
        account: Account,
    ) -> Result<Option<Arc<record::Account>>, DecideError> {
        let Some(id) = account.further() else { return Ok(None) };
        Ok(self.reads.account(id)?.filter(|stored| suspended_since_ms(stored).is_some()))
    }

    /// The end of a key's waiting period, with the suspensions so far.
    pub(crate) fn key_deletion_ms(&mut self, key: &KeyRecord) -> Result<Option<u64>, DecideError> {
        let KeyState::PendingDeletion { deletion_ms } = key.state else { return Ok(None) };
        let scheduled_ms = deletion_ms.saturating_sub(u64::from(key.deletion_days) * DAY_MS);
        self.delay(key.account, scheduled_ms..deletion_ms).map(Some)
    }

    /// Likewise for a destroyed stored key of `account`.
    pub(crate) fn stored_key_deletion_ms(
        &mut self,
        account: Account,
        stored: &StoredKeyRecord,
    ) -> Result<Option<u64>, DecideError> {
        let Some(deletion_ms) = stored.deletion_ms() else { return Ok(None) };
        self.delay(account, stored.dates.destroyed_ms..deletion_ms).map(Some)
    }

    fn delay(&mut self, account: Account, period_ms: Range<u64>) -> Result<u64, DecideError> {
        let Some(id) = account.further() else { return Ok(period_ms.end) };
        let stored = self.reads.account(id)?.unwrap_or_default();
        Ok(delay_deletion(&stored.suspensions, period_ms, self.now_ms))
    }
}
