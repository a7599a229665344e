//! Accounts. Each has its own principals, roles, keys and aliases.
//!
//! The *first account* comes with the domain, and alone administers it. Its records name no account,
//! so they look as they did before feature level 12. Every other account is a *further account*.

mod id_range;
mod index;
pub(crate) mod suspension;

use std::borrow::Cow;

use conclave_policy::AccountId;
use conclave_store::{Kind, RecordId};

pub(crate) use self::id_range::{ACCOUNT_PREFIX_BYTES, account_in_id};
pub(crate) use self::index::AccountIndex;
use super::key_ref::DomainInfo;

/// The limit on further accounts, removed accounts included. One record lists them all.
pub const ACCOUNTS_MAX: usize = 1_000;
/// The limit on the principals of a further account, without deleted principals.
pub const ACCOUNT_PRINCIPALS_MAX: u32 = 1_000;
/// The limit on the stored roles of a further account, without deleted roles.
pub const ACCOUNT_ROLES_MAX: u32 = 1_000;
/// The most operators with which an account begins.
pub(crate) const OPERATORS_MAX: usize = 8;

/// The owner of a record, or the account of a caller.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Account {
    /// The account in the record of the domain.
    #[default]
    First,
    /// Never has the id of the first account.
    Further(AccountId),
}

/// A record names an account by something other than 12 digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the id of an account is malformed")]
pub struct MalformedAccount;

impl Account {
    /// Parses the field `account` of a record.
    ///
    /// # Errors
    /// Unless the text is empty or has 12 digits.
    pub fn from_stored(text: &str) -> Result<Self, MalformedAccount> {
        match text {
            "" => Ok(Self::First),
            digits => AccountId::parse(digits).map(Self::Further).ok_or(MalformedAccount),
        }
    }

    /// The inverse of [`Self::from_stored`].
    pub fn to_stored(self) -> String {
        self.further().map(|id| id.to_string()).unwrap_or_default()
    }

    /// Whether this account administers the domain.
    pub fn is_first(self) -> bool {
        self == Self::First
    }

    /// The id of a further account.
    pub fn further(self) -> Option<AccountId> {
        match self {
            Self::First => None,
            Self::Further(id) => Some(id),
        }
    }

    /// The record under which the store counts and lists the account's keys.
    pub fn parent(self) -> RecordId {
        self.further().map_or(RecordId::singleton(Kind::Domain), account_record_id)
    }

    /// The parts of this account's ARNs, given those of the first account.
    pub fn domain(self, first: &DomainInfo) -> Cow<'_, DomainInfo> {
        match self {
            Self::First => Cow::Borrowed(first),
            Self::Further(id) => {
                Cow::Owned(DomainInfo { name: first.name.clone(), account: id.to_string() })
            }
        }
    }
}

pub(crate) fn account_record_id(id: AccountId) -> RecordId {
    RecordId::numbered(Kind::Account, id.number())
}
