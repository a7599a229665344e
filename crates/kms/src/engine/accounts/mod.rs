//! The parts of a transaction that depend on accounts.

mod affected;
mod departures;
mod owners;
mod suspension;

use std::borrow::Cow;

use conclave_crypto::Secret;
use conclave_policy::AccountId;
use conclave_proto::{Feature, record};
use prost::Message;

use super::plan::DecideError;
use super::reads::{ACCOUNT_INDEX, DOMAIN};
use super::txn_builder::{Abort, TxnBuilder};
use crate::model::account::{Account, MalformedAccount, account_record_id};
use crate::model::key_ref::DomainInfo;
use crate::model::records::KeyRecord;
use crate::model::refusal::Refusal;

impl<'a> TxnBuilder<'a> {
    /// The caller's account.
    pub(crate) fn account(&self) -> Account {
        self.reads.account
    }

    /// The parts of the ARNs of any account.
    pub(crate) fn domain_of(&self, account: Account) -> Cow<'a, DomainInfo> {
        match account == self.account() {
            true => Cow::Borrowed(self.domain),
            false => account.domain(self.first_domain),
        }
    }

    /// The ARN of an existing key, which may be in another account than the caller.
    pub(crate) fn key_arn(&self, key: &KeyRecord) -> String {
        self.domain_of(key.account).key_arn(key.id)
    }

    /// The account that would have this id.
    pub(crate) fn account_with_id(&self, id: AccountId) -> Account {
        match id.as_str() == self.first_domain.account {
            true => Account::First,
            false => Account::Further(id),
        }
    }

    /// Whether a key policy or a grant may name the account. It must exist or have existed, so that
    /// the creation of an account gives nobody access to a key.
    pub(crate) fn knows_account(&mut self, id: AccountId) -> Result<bool, DecideError> {
        let account = self.account_with_id(id);
        if account.is_first() || account == self.account() {
            return Ok(true);
        }
        Ok(self.reads.has(Feature::Accounts)? && self.reads.accounts()?.contains(id))
    }

    /// Refuses a further key in the caller's account beyond its quota. The first account has what
    /// the others leave of the domain's quota. That sum has no guard, so keys that are created
    /// together with a raise of another account's quota can exceed the rest a little.
    pub(crate) fn check_key_quota(&mut self) -> Result<(), Abort> {
        let max = match self.account() {
            Account::Further(id) => {
                self.reads.account(id)?.filter(|it| !it.removed).map_or(0, |it| it.keys_max)
            }
            Account::First => {
                let reserved = self.reads.unguarded_accounts()?.keys_reserved();
                self.keys_max.saturating_sub(reserved.try_into().unwrap_or(u32::MAX))
            }
        };
        if self.reads.has_room_for_key(max) {
            return Ok(());
        }
        if self.account().is_first() && max == self.keys_max {
            return Err(Refusal::KeyLimit { max }.into());
        }
        Err(Refusal::AccountKeyLimit { max }.into())
    }

    /// Creates or overwrites a further account, together with its entry in the index. The domain
    /// must have [`Feature::Accounts`], and a txn can write only one account.
    pub(crate) fn put_account(&mut self, account: &record::Account) -> Result<(), DecideError> {
        let malformed =
            DecideError::Record { record: ACCOUNT_INDEX, source: MalformedAccount.into() };
        let record = account_record_id(AccountId::parse(&account.id).ok_or(malformed)?);
        let index = self.reads.accounts()?.with(account);
        self.reads.guard(record);
        self.put_child(DOMAIN, record, &Secret::from_vec(account.encode_to_vec()));
        self.put_message(ACCOUNT_INDEX, &index);
        Ok(())
    }
}
