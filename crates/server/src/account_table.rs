//! The names of the further accounts, by which queues and rate limits group their callers.
//!
//! Every request asks the table, so it is a copy of the records that a loop keeps up to date. It
//! may lag by a moment, and therefore never decides what a caller may do or see.

use std::collections::HashMap;

use conclave_kms::Caller;
use conclave_store::BlobDigest;
use conclave_transport::{QuotaGroup, REFUSED_PREFIX};
use parking_lot::RwLock;

/// Whose queue or rate limit a piece of work uses.
#[derive(Clone, Copy, Debug)]
pub(crate) struct QuotaHolder<'a> {
    pub(crate) name: &'a str,
    /// `None` in a domain with a single account.
    pub(crate) group: Option<QuotaGroup>,
}

impl<'a> QuotaHolder<'a> {
    /// A holder that shares no limit.
    pub(crate) fn alone(name: &'a str) -> Self {
        Self { name, group: None }
    }
}

/// Empty in a domain with a single account, and while the node is sealed.
#[derive(Default)]
pub(crate) struct AccountTable(RwLock<Accounts>);

#[derive(Default)]
struct Accounts {
    /// Of the record from which `numbers` comes.
    digest: Option<BlobDigest>,
    /// By the account's name.
    numbers: HashMap<String, u64>,
}

impl AccountTable {
    pub(crate) fn digest(&self) -> Option<BlobDigest> {
        self.0.read().digest
    }

    pub(crate) fn replace(&self, digest: Option<BlobDigest>, numbers: HashMap<String, u64>) {
        *self.0.write() = Accounts { digest, numbers };
    }

    pub(crate) fn clear(&self) {
        *self.0.write() = Accounts::default();
    }

    /// The holder of a quota name. In a further account, a principal's name begins with the
    /// account's name and a dot, and a session's with the account's number and a slash.
    pub(crate) fn holder<'a>(&self, name: &'a str) -> QuotaHolder<'a> {
        let accounts = self.0.read();
        if accounts.numbers.is_empty() {
            return QuotaHolder::alone(name);
        }
        let refused = name.strip_prefix(REFUSED_PREFIX);
        let own = refused.unwrap_or(name);
        let number = match own.split_once('/') {
            Some((start, _)) => start.parse().ok(),
            None => own.split_once('.').and_then(|(start, _)| accounts.numbers.get(start).copied()),
        };
        let group = match refused {
            Some(_) => number.map(QuotaGroup::Refused),
            None => Some(number.map_or(QuotaGroup::FirstAccount, QuotaGroup::Account)),
        };
        QuotaHolder { name, group }
    }

    /// The holder for the work of an identified caller.
    pub(crate) fn holder_of<'a>(&self, caller: &'a Caller) -> QuotaHolder<'a> {
        let of_session = caller.session.as_ref().and_then(|session| session.account());
        match of_session.and_then(|id| id.parse().ok()) {
            Some(number) => {
                QuotaHolder { name: &caller.principal, group: Some(QuotaGroup::Account(number)) }
            }
            None => self.holder(&caller.principal),
        }
    }

    /// The number of the further account with this name.
    pub(crate) fn number_of(&self, name: &str) -> Option<u64> {
        self.0.read().numbers.get(name).copied()
    }

    /// The group of the further account with this number, if the account exists.
    pub(crate) fn group_of_number(&self, number: u64) -> Option<QuotaGroup> {
        let exists = self.0.read().numbers.values().any(|known| *known == number);
        exists.then_some(QuotaGroup::Account(number))
    }
}

#[cfg(test)]
mod tests {
    use conclave_transport::QuotaGroup::{Account, FirstAccount, Refused};

    use super::*;

    #[test]
    fn a_name_has_a_group_only_once_a_further_account_exists() {
        let table = AccountTable::default();
        let groups = [
            ("payments.kim", Some(Account(7))),
            ("000000000007/oidc/ci/repo:a.b", Some(Account(7))),
            ("refused/payments.kim", Some(Refused(7))),
            ("refused/000000000007/oidc/ci/x", Some(Refused(7))),
            ("payments", Some(FirstAccount)),
            ("john.doe", Some(FirstAccount)),
            ("oidc/payments.example/kim", Some(FirstAccount)),
            ("refused/john.doe", None),
        ];
        assert!(groups.iter().all(|(name, _)| table.holder(name).group.is_none()));
        table.replace(None, HashMap::from([("payments".to_owned(), 7)]));
        for (name, group) in groups {
            assert_eq!(table.holder(name).group, group, "{name}");
        }
    }
}
