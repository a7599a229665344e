//! Puts principals, roles and certificates into their accounts. `reads/owners.rs` finds them there.

use conclave_crypto::Secret;
use conclave_proto::{Feature, record};
use conclave_store::{Kind, RecordId};
use prost::Message;

use crate::engine::plan::DecideError;
use crate::engine::reads::{ACCOUNT_INDEX, DOMAIN};
use crate::engine::txn_builder::{Abort, TxnBuilder};
use crate::model::account::{ACCOUNT_PRINCIPALS_MAX, ACCOUNT_ROLES_MAX, Account};
use crate::model::refusal::account::AccountRefusal;

/// The parent of the deleted principals and roles of all further accounts. Their names stay taken,
/// but they no longer count towards a limit, and do not keep an account from its removal.
const DELETED_NAMES: RecordId = ACCOUNT_INDEX;

impl TxnBuilder<'_> {
    /// Refuses a principal's name that belongs to another account than the caller's. The refusal does
    /// not depend on whether the principal exists.
    pub(crate) fn require_own_name(&mut self, name: &str) -> Result<(), Abort> {
        let own = self.account();
        // A concurrent CreateAccount can take the name away only from the first account.
        if own.is_first() && name.contains('.') && self.reads.has(Feature::Accounts)? {
            self.reads.guard(ACCOUNT_INDEX);
        }
        let accounts = self.reads.unguarded_accounts()?;
        let owner = accounts.account_of_name(name);
        if owner == own {
            return Ok(());
        }
        let refusal = match accounts.name_of(own) {
            Some(account) => {
                AccountRefusal::LacksPrefix { account: account.to_owned(), name: name.to_owned() }
            }
            None => AccountRefusal::PrefixReserved {
                account: accounts.name_of(owner).unwrap_or_default().to_owned(),
            },
        };
        Err(refusal.into())
    }

    /// Refuses a further principal in a full account. The first account has no limit.
    pub(crate) fn require_room_for_principal(&mut self) -> Result<(), Abort> {
        let max = ACCOUNT_PRINCIPALS_MAX;
        match self.account().is_first()
            || self.reads.has_fewer(self.account(), Kind::Principal, max)
        {
            true => Ok(()),
            false => Err(AccountRefusal::PrincipalLimit { max }.into()),
        }
    }

    /// Writes a new principal of `account`. The caller has checked the name.
    pub(crate) fn put_new_principal(
        &mut self,
        account: Account,
        stored: record::Principal,
    ) -> Result<(), DecideError> {
        let parent = match account {
            Account::Further(_) => Some(account.parent()),
            // CreateAccount guards this set, so no account gets the prefix of a name that it missed.
            Account::First if stored.name.contains('.') => {
                self.reads.has(Feature::Accounts)?.then_some(DOMAIN)
            }
            Account::First => None,
        };
        let record = self.reads.principal_record_id(&stored.name);
        self.put_under(
            parent,
            record,
            &record::Principal { account: account.to_stored(), ..stored },
        );
        Ok(())
    }

    /// Replaces a principal of the caller's account by a record that keeps the name taken.
    pub(crate) fn put_deleted_principal(&mut self, name: &str) {
        let deleted = record::Principal {
            name: name.to_owned(),
            account: self.account().to_stored(),
            deleted: true,
            ..Default::default()
        };
        let parent = self.account().further().map(|_| DELETED_NAMES);
        self.put_under(parent, self.reads.principal_record_id(name), &deleted);
    }

    /// Like [`Self::require_room_for_principal`], for a stored role.
    pub(crate) fn require_room_for_role(&mut self) -> Result<(), Abort> {
        let max = ACCOUNT_ROLES_MAX;
        match self.account().is_first() || self.reads.has_fewer(self.account(), Kind::Role, max) {
            true => Ok(()),
            false => Err(AccountRefusal::RoleLimit { max }.into()),
        }
    }

    /// Creates, changes or deletes a role of the caller's account.
    pub(crate) fn put_role(&mut self, stored: record::Role) {
        let account = self.account();
        let parent = if stored.deleted { DELETED_NAMES } else { account.parent() };
        let record = self.reads.role_record_id(&stored.name);
        let stored = record::Role { account: account.to_stored(), ..stored };
        self.put_under(account.further().map(|_| parent), record, &stored);
    }

    /// Writes an entry of the inventory. A certificate belongs to the account of its name, and a token
    /// to that of its creator. The two differ if the token is older than an account.
    pub(crate) fn put_certificate_entry(
        &mut self,
        record: RecordId,
        entry: &record::CertificateEntry,
    ) -> Result<(), DecideError> {
        let holder = entry.token.as_ref().map_or(&entry.name, |terms| &terms.creator);
        let account = self.reads.unguarded_account_of(holder)?;
        let is_further = !entry.is_node && !account.is_first();
        self.put_under(is_further.then(|| account.parent()), record, entry);
        Ok(())
    }

    /// Writes a record that belongs to the caller's account.
    pub(crate) fn put_in_own_account(&mut self, record: RecordId, message: &impl Message) {
        self.put_in_account(self.account(), record, message);
    }

    /// Writes a record that belongs to `account`, which this transaction may create.
    pub(crate) fn put_in_account(
        &mut self,
        account: Account,
        record: RecordId,
        message: &impl Message,
    ) {
        self.put_under(account.further().map(|_| account.parent()), record, message);
    }

    fn put_under(&mut self, parent: Option<RecordId>, record: RecordId, message: &impl Message) {
        let plaintext = Secret::from_vec(message.encode_to_vec());
        match parent {
            Some(parent) => self.put_child(parent, record, &plaintext),
            None => self.put(record, &plaintext),
        }
    }
}
