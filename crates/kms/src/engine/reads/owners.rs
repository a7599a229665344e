//! The accounts of principals, approval requests and certificates.
//!
//! The ids of these records tell nothing about their account, so a further account's records are
//! children of its record. Those of the first account have no parent, or the domain.

#![expect(clippy::disallowed_methods, reason = "reads names from records with access keys")]

use conclave_proto::record;
use conclave_store::{ChildSet, Kind, RecordId};
use prost::Message;

use super::{DOMAIN, Reads, split_page};
use crate::engine::plan::DecideError;
use crate::model::account::Account;

/// The ids that one page examines in memory, while it skips records of no interest.
const SCANNED_IDS_MAX: usize = 20_000;
const SCANNED_IDS_PER_STEP: usize = 1_000;

/// A part of a listing. It can be short, or even empty, although more follows.
pub(crate) struct RecordPage {
    pub(crate) records: Vec<RecordId>,
    /// The next page begins after this id. `None` on the last page.
    pub(crate) next: Option<RecordId>,
}

impl RecordPage {
    /// Cuts `records` to `limit`. The caller reads `limit + 1` records, to learn whether more follow.
    fn cut(records: Vec<RecordId>, limit: usize) -> Self {
        let (records, has_more) = split_page(records, limit);
        Self { next: records.last().copied().filter(|_| has_more), records }
    }

    /// Goes through the ids that `list` returns, and keeps those that `is_wanted`.
    fn scan(
        list: impl Fn(Option<&RecordId>, usize) -> Vec<RecordId>,
        is_wanted: impl Fn(&RecordId) -> bool,
        after: Option<&RecordId>,
        limit: usize,
    ) -> Self {
        let mut records = Vec::new();
        let mut after = after.copied();
        for _ in 0..SCANNED_IDS_MAX / SCANNED_IDS_PER_STEP {
            let step = list(after.as_ref(), SCANNED_IDS_PER_STEP);
            records.extend(step.iter().copied().filter(|record| is_wanted(record)));
            if records.len() > limit || step.len() < SCANNED_IDS_PER_STEP {
                return Self::cut(records, limit);
            }
            after = step.last().copied();
        }
        Self { records, next: after }
    }
}

impl Reads<'_> {
    /// The account of the client `name`, whether or not it is a principal.
    pub(crate) fn unguarded_account_of(&self, name: &str) -> Result<Account, DecideError> {
        Ok(self.unguarded_accounts()?.account_of_name(name))
    }

    /// Whether the record is a child of `account`. Records of the first account need no parent.
    pub(crate) fn unguarded_belongs_to(&self, account: Account, record: &RecordId) -> bool {
        self.view.parent(record).unwrap_or(DOMAIN) == account.parent()
    }

    /// The number of an account's keys, or of a further account's principals or roles.
    pub(crate) fn unguarded_count(&self, account: Account, kind: Kind) -> u32 {
        self.view.count(&ChildSet::new(account.parent(), kind))
    }

    /// Like [`Self::unguarded_count`]. The txn conflicts if any such record comes or goes.
    pub(crate) fn count(&mut self, account: Account, kind: Kind) -> u32 {
        self.guard_members(ChildSet::new(account.parent(), kind));
        self.unguarded_count(account, kind)
    }

    /// Whether the number of [`Self::unguarded_count`] is below `max`. The guard covers only that.
    pub(crate) fn has_fewer(&mut self, account: Account, kind: Kind, max: u32) -> bool {
        self.has_room(ChildSet::new(account.parent(), kind), max)
    }

    /// Whether `account` is a further account that was removed.
    pub(crate) fn is_account_removed(&mut self, account: Account) -> Result<bool, DecideError> {
        let Some(id) = account.further() else { return Ok(false) };
        Ok(self.account(id)?.is_none_or(|stored| stored.removed))
    }

    /// Like [`Self::unguarded_page`], for all accounts together.
    pub(crate) fn unguarded_page_of_domain(
        &self,
        kind: Kind,
        after: Option<&RecordId>,
        limit: usize,
    ) -> RecordPage {
        RecordPage::cut(self.view.list(kind, after, limit + 1), limit)
    }

    /// A page of the principals or the certificates of the caller's account.
    pub(crate) fn unguarded_page_of_own(
        &self,
        kind: Kind,
        after: Option<&RecordId>,
        limit: usize,
    ) -> RecordPage {
        if self.account.is_first() {
            let is_own = |record: &RecordId| self.unguarded_belongs_to(Account::First, record);
            return RecordPage::scan(
                |at, count| self.view.list(kind, at, count),
                is_own,
                after,
                limit,
            );
        }
        let own = ChildSet::new(self.account.parent(), kind);
        RecordPage::cut(self.view.children(&own, after, limit + 1), limit)
    }

    /// A page of the approval requests of the principals in the caller's account.
    pub(crate) fn unguarded_page_of_approvals(
        &self,
        after: Option<&RecordId>,
        limit: usize,
    ) -> RecordPage {
        if self.account.is_first() {
            let list = |at: Option<&RecordId>, count| self.view.list(Kind::Approval, at, count);
            let is_own = |record: &RecordId| {
                let requester = self.view.parent(record);
                requester.is_none_or(|it| self.unguarded_belongs_to(Account::First, &it))
            };
            return RecordPage::scan(list, is_own, after, limit);
        }
        let principals = ChildSet::new(self.account.parent(), Kind::Principal);
        let mut records = Vec::new();
        for principal in self.view.children(&principals, None, usize::MAX) {
            let requests = ChildSet::new(principal, Kind::Approval);
            records.extend(self.view.children(&requests, after, limit + 1));
        }
        records.sort();
        RecordPage::cut(records, limit)
    }

    /// A page of the stored policies of the keys in the caller's account. A policy has the id of its
    /// key, so the page goes through the account's keys, and no marker names another key.
    pub(crate) fn unguarded_page_of_key_policies(
        &self,
        after: Option<&RecordId>,
        limit: usize,
    ) -> RecordPage {
        let keys = ChildSet::new(self.account.parent(), Kind::Key);
        let list = |at: Option<&RecordId>, count| {
            let at = at.map(|policy| RecordId::new(Kind::Key, *policy.id()));
            let keys = self.view.children(&keys, at.as_ref(), count);
            keys.iter().map(|key| RecordId::new(Kind::KeyPolicy, *key.id())).collect()
        };
        RecordPage::scan(list, |policy| self.view.digest(policy).is_some(), after, limit)
    }

    /// Searches the names of all principals that the first account has or had. Guards against a new
    /// name with a dot, which is a child of the domain for this purpose.
    pub(crate) fn find_name_of_first_account(
        &mut self,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Result<Option<String>, DecideError> {
        self.guard_members(ChildSet::new(DOMAIN, Kind::Principal));
        for record in self.view.list(Kind::Principal, None, usize::MAX) {
            if self.unguarded_belongs_to(Account::First, &record)
                && let Some(stored) =
                    self.unguarded_decoded(record, |it| record::Principal::decode(it.expose()))?
                && is_wanted(&stored.name)
            {
                return Ok(Some(stored.name));
            }
        }
        Ok(None)
    }
}
