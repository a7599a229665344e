//! The names in a grant or a key policy that nobody has yet. Whoever gets such a name later gets its
//! rights too, so the response warns of them. It says nothing about the names of another account.

use conclave_policy::{Policy, Principal};

use crate::operations::prelude::*;
use crate::params::PrincipalRef;

/// Sorted, distinct names, each NAME or role/NAME. An idempotency record has no room for names, and
/// stores a bit for each of the first 64.
pub(crate) struct Names(Vec<String>);

impl Names {
    pub(crate) fn in_policy(policy: Option<&Policy>, domain: &DomainInfo) -> Self {
        let name = |principal: &Principal| match principal {
            _ if principal.account().is_some_and(|id| id.as_str() != domain.account) => None,
            Principal::User(user) => Some(user.name().to_owned()),
            Principal::Role { name, .. } if !name.contains('/') => Some(format!("role/{name}")),
            _ => None,
        };
        Self::new(policy.into_iter().flat_map(Policy::principals).filter_map(name).collect())
    }

    pub(crate) fn in_grant(
        grantee: &PrincipalRef,
        retiring: Option<&PrincipalRef>,
        domain: &DomainInfo,
    ) -> Self {
        let named = retiring.into_iter().chain([grantee]);
        let own = named.filter(|it| !it.is_account() && it.other_account(domain).is_none());
        Self::new(own.map(PrincipalRef::name).collect())
    }

    /// The value of [`WriteOutcome::warning`].
    pub(crate) fn find_unknown(&self, txn: &mut TxnBuilder<'_>) -> Result<u64, DecideError> {
        let mut unknown = 0;
        for (bit, name) in self.bits() {
            if !txn.reads.is_taken(name)? {
                unknown |= bit;
            }
        }
        Ok(unknown)
    }

    /// The names that [`Self::find_unknown`] has found.
    pub(crate) fn unknown(&self, outcome: &WriteOutcome) -> Vec<String> {
        let unknown = self.bits().filter(|(bit, _)| outcome.warning & bit != 0);
        unknown.map(|(_, name)| name.clone()).collect()
    }

    fn new(mut names: Vec<String>) -> Self {
        names.sort();
        names.dedup();
        Self(names)
    }

    fn bits(&self) -> impl Iterator<Item = (u64, &String)> {
        (0..u64::BITS).map(|position| 1 << position).zip(&self.0)
    }
}
