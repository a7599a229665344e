//! Records in an audit entry which accounts it affects besides the caller's. `conclave_audit::accounts`
//! selects the entries for each account, and masks them.

use conclave_audit::accounts::{binds_all_accounts, replace_resource};
use conclave_audit::parameters::{ACCOUNT, ALL_ACCOUNTS, UNSHARED_KEY};
use conclave_proto::Feature;

use crate::engine::audit_fields::{AccessTargets, Target};
use crate::engine::plan::DecideError;
use crate::engine::txn_builder::TxnBuilder;
use crate::model::account::Account;

impl TxnBuilder<'_> {
    /// Names the further account in which the request of an outsider acts, so that its auditors see
    /// the entry.
    pub(crate) fn add_affected_account(&mut self, account: Account) {
        if let Some(id) = account.further().filter(|_| account != self.account()) {
            self.add_parameter(ACCOUNT, id.to_string());
        }
    }

    /// After a success, lets every account see a change that binds them all.
    pub(crate) fn add_bound_accounts(&mut self) -> Result<(), DecideError> {
        if binds_all_accounts(&self.entry.action)
            && self.reads.has(Feature::Accounts)?
            && self.reads.accounts()?.live_ids().next().is_some()
        {
            self.add_parameter(ACCOUNT, ALL_ACCOUNTS.to_owned());
        }
        Ok(())
    }

    /// After a refusal, gives the key of a ciphertext or a grant token its true ARN. Neither names an
    /// account, so the entry has assumed the caller's, and the owner would miss the sign of a leak.
    pub(crate) fn add_key_owner(&mut self, targets: &AccessTargets) -> Result<(), DecideError> {
        if !Feature::TrueKeyAccounts.is_in(self.reads.unguarded_feature_level()) {
            return Ok(());
        }
        let unplaced = targets.required.iter().find_map(|(_, target)| match target {
            Target::Key(key_ref) if key_ref.is_in_any_account => Some(key_ref),
            _ => None,
        });
        let Some(key_ref) = unplaced else { return Ok(()) };
        let Some(key) = self.find_foreign_key(key_ref, |_| true)? else { return Ok(()) };
        let arn = self.key_arn(&key);
        // The key is shared, or the caller has written its ARN too. Masking that ARN would confirm it.
        if self.entry.resources.contains(&arn)
            || self.entry.checks.iter().any(|check| check.resource == arn)
        {
            return Ok(());
        }
        replace_resource(&mut self.entry, &key_ref.arn(self.domain), &arn);
        self.add_parameter(UNSHARED_KEY, arn);
        Ok(())
    }
}
