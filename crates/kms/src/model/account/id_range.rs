//! Each further account has a range of record ids for its aliases, roles, trusts and grants.
//!
//! A record has one parent, and that of an alias or a grant is its key. So the store cannot list
//! these records by account. With a filter instead of a range, the length and the marker of a page
//! would depend on other accounts.

use conclave_policy::AccountId;

use super::Account;

/// The length of the mark and the account's number together.
pub(crate) const ACCOUNT_PREFIX_BYTES: usize = 8;
/// Puts the ranges after nearly all ids of the first account. Those are random, so one of them
/// falls into a given range with a probability of 2^-64.
const MARK: u64 = 0xff_ffff << 40;

impl Account {
    /// Moves a random id into the account's range. The first account's ids stay as they are.
    pub(crate) fn place_id(self, mut id: [u8; 16]) -> [u8; 16] {
        if let Self::Further(account) = self {
            id[..ACCOUNT_PREFIX_BYTES].copy_from_slice(&(MARK | account.number()).to_be_bytes());
        }
        id
    }
}

/// The account whose range would hold `id`, whether or not that account exists.
pub(crate) fn account_in_id(id: &[u8; 16]) -> Option<AccountId> {
    let prefix = u64::from_be_bytes(*id.first_chunk()?);
    AccountId::from_number(prefix.checked_sub(MARK)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_ranges() {
        let id = AccountId::parse("999999999999").unwrap();
        let placed = Account::Further(id).place_id([0x11; 16]);
        assert_eq!(hex::encode(placed), "ffffffe8d4a50fff1111111111111111");
        assert_eq!(account_in_id(&placed), Some(id));
        assert_eq!(Account::First.place_id([0x11; 16]), [0x11; 16]);
        assert_eq!([[0x11; 16], [0xff; 16]].map(|id| account_in_id(&id)), [None, None]);
    }
}
