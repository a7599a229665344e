//! Reads of accounts, and of what each account owns.

use std::borrow::Cow;
use std::sync::{Arc, LazyLock};

use conclave_policy::AccountId;
use conclave_proto::record;
use conclave_store::{ChildSet, Kind, RecordId};

use super::{Reads, key_record_id, misplaced, split_page};
use crate::engine::cache::CachedRecord;
use crate::engine::context::RequestContext;
use crate::engine::plan::DecideError;
use crate::model::account::{Account, AccountIndex, account_in_id, account_record_id};
use crate::model::identity::session::Session;
use crate::model::key_ref::{DomainInfo, KeyId};

pub(crate) const ACCOUNT_INDEX: RecordId = RecordId::singleton(Kind::AccountIndex);

/// The account in which a request acts.
pub(crate) struct CallerAccount<'a> {
    pub(crate) account: Account,
    pub(crate) domain: Cow<'a, DomainInfo>,
}

impl<'a> CallerAccount<'a> {
    pub(crate) fn new(ctx: &RequestContext<'a>, account: Account) -> Self {
        Self { account, domain: account.domain(ctx.domain) }
    }

    /// The account of the session, of the role that a login has `chosen`, or of the caller's name.
    ///
    /// The answer needs no guard. A name never changes its account once it has rights, and a view
    /// that lacks an account also lacks its principals and trusts, whose absence is guarded.
    pub(crate) fn find(
        ctx: &RequestContext<'a>,
        chosen: Option<AccountId>,
    ) -> Result<Self, DecideError> {
        let reads = Reads::new(ctx.view, ctx.keyring, ctx.cache, &ctx.domain.account);
        let account = match (&ctx.caller.session, chosen) {
            (Some(session), _) => return Self::of_session(ctx, session),
            (None, Some(id)) if reads.unguarded_accounts()?.contains(id) => Account::Further(id),
            (None, None) if ctx.caller.principal.contains('.') => {
                reads.unguarded_accounts()?.account_of_name(&ctx.caller.principal)
            }
            (None, _) => Account::First,
        };
        Ok(Self::new(ctx, account))
    }

    pub(crate) fn of_session(
        ctx: &RequestContext<'a>,
        session: &Session,
    ) -> Result<Self, DecideError> {
        let issuer = || ctx.keyring.name_id(Kind::Issuer, &ctx.domain.account, &session.issuer);
        let account = Account::from_stored(&session.content.account);
        Ok(Self::new(ctx, account.map_err(|_| misplaced(issuer()))?))
    }
}

impl Reads<'_> {
    /// A reader for the listings of another account, whose guards belong to no transaction.
    pub(crate) fn unguarded_copy_in(&self, account: Account) -> Self {
        Self { account, ..self.unguarded_copy() }
    }

    /// Also returns a removed account. Check the feature level first: an older node would stop at
    /// the guard.
    pub(crate) fn account(
        &mut self,
        id: AccountId,
    ) -> Result<Option<Arc<record::Account>>, DecideError> {
        let record = account_record_id(id);
        match self.read_cached(record)? {
            None => Ok(None),
            Some(CachedRecord::Account(account)) if account.id == id.as_str() => Ok(Some(account)),
            Some(_) => Err(misplaced(record)),
        }
    }

    /// Check the feature level first, as for [`Self::account`].
    pub(crate) fn accounts(&mut self) -> Result<Arc<AccountIndex>, DecideError> {
        self.guard(ACCOUNT_INDEX);
        self.unguarded_accounts()
    }

    pub(crate) fn unguarded_accounts(&self) -> Result<Arc<AccountIndex>, DecideError> {
        static NONE: LazyLock<Arc<AccountIndex>> = LazyLock::new(Arc::default);
        match self.unguarded(ACCOUNT_INDEX)? {
            None => Ok(Arc::clone(&NONE)),
            Some((_, CachedRecord::AccountIndex(index))) => Ok(index),
            Some(_) => Err(misplaced(ACCOUNT_INDEX)),
        }
    }

    /// The id of a record whose name is unique only within its account.
    pub(crate) fn name_id_in(&self, account: Account, kind: Kind, name: &str) -> RecordId {
        let further = account.further();
        let digits = further.as_ref().map_or(self.first_account, AccountId::as_str);
        RecordId::new(kind, account.place_id(*self.keyring.name_id(kind, digits, name).id()))
    }

    /// Like [`Self::name_id_in`], for a record that is read next, and by many requests.
    pub(super) fn cached_name_id_in(&self, account: Account, kind: Kind, name: &str) -> RecordId {
        let further = account.further();
        let digits = further.as_ref().map_or(self.first_account, AccountId::as_str);
        let place = |derived: RecordId| RecordId::new(kind, account.place_id(*derived.id()));
        let exists = |derived: RecordId| self.view.digest(&place(derived)).is_some();
        place(self.keyring.cached_name_id(kind, digits, name, exists))
    }

    /// Whether the caller's account has fewer than `max` keys.
    pub(crate) fn has_room_for_key(&mut self, max: u32) -> bool {
        self.has_room(ChildSet::new(self.account.parent(), Kind::Key), max)
    }

    /// A page of the keys of the caller's account, and whether more follow.
    pub(crate) fn unguarded_page_of_keys(
        &self,
        after: Option<KeyId>,
        limit: usize,
    ) -> (Vec<RecordId>, bool) {
        let keys = ChildSet::new(self.account.parent(), Kind::Key);
        split_page(self.view.children(&keys, after.map(key_record_id).as_ref(), limit + 1), limit)
    }

    /// A page of the aliases, roles, trusts or grants of the caller's account, and whether more
    /// follow. The records of other accounts have no influence on either.
    pub(crate) fn unguarded_page_in_account(
        &self,
        kind: Kind,
        after: Option<&RecordId>,
        limit: usize,
    ) -> Result<(Vec<RecordId>, bool), DecideError> {
        if self.account.is_first() {
            return Ok(split_page(self.list_outside_ranges(kind, after, limit + 1)?, limit));
        }
        let [first, last] = id_range(self.account, kind);
        let after = after.map_or(first, |after| first.max(*after));
        let mut page = self.view.list(kind, Some(&after), limit + 1);
        page.retain(|record| *record <= last);
        Ok(split_page(page, limit))
    }

    /// Skips the range of each further account in one step.
    fn list_outside_ranges(
        &self,
        kind: Kind,
        after: Option<&RecordId>,
        limit: usize,
    ) -> Result<Vec<RecordId>, DecideError> {
        let accounts = self.unguarded_accounts()?;
        let owner = |it: &RecordId| account_in_id(it.id()).filter(|id| accounts.contains(*id));
        let mut found = Vec::new();
        let mut after = after.copied();
        let mut wanted = limit;
        while found.len() < limit {
            let batch = self.view.list(kind, after.as_ref(), wanted);
            let own = batch.iter().take_while(|record| owner(record).is_none()).count();
            found.extend_from_slice(&batch[..own]);
            if let Some(id) = batch.get(own).and_then(owner) {
                let [_, last] = id_range(Account::Further(id), kind);
                after = Some(last);
                // The next record is probably in another range.
                wanted = 1;
            } else if batch.len() < wanted {
                break;
            } else {
                after = batch.last().copied();
                wanted = limit - found.len();
            }
        }
        Ok(found)
    }
}

/// The first and the last id of a further account.
fn id_range(account: Account, kind: Kind) -> [RecordId; 2] {
    [[0; 16], [0xff; 16]].map(|id| RecordId::new(kind, account.place_id(id)))
}
