//! Checks new allowed regions against the residency rules, for the procedures that change a
//! domain's placement.

use conclave_seal::Keyring;
use conclave_store::{GuardDigest, Kind, RecordId, View};

use super::cache::Cache;
use super::plan::DecideError;
use super::reads::Reads;
use crate::model::refusal::residency::ResidencyRefusal;
use crate::model::residency::Rule;

const KEYS_PER_PAGE: usize = 250;

/// Checks that the residency rules let the domain have the allowed `regions`, and returns the guard
/// on the rules. The transaction needs this guard, and a guard on the placement.
///
/// The keys need no guard: under unchanged rules and regions, a rule that does not cover the domain
/// can gain no key.
///
/// # Errors
/// [`RegionsError`].
pub fn check_new_regions(
    view: &dyn View,
    keyring: &Keyring,
    regions: &[String],
) -> Result<(RecordId, Option<GuardDigest>), RegionsError> {
    let mut check = RegionsCheck::default();
    loop {
        if let Some(guard) = check.check_next_page(view, keyring, regions)? {
            return Ok(guard);
        }
    }
}

/// [`check_new_regions`] in steps, so that a serving node can release its view in between.
#[derive(Default)]
pub struct RegionsCheck {
    /// The rules that the keys up to `after` have passed.
    rules_guard: Option<GuardDigest>,
    after: Option<RecordId>,
}

impl RegionsCheck {
    /// Returns the guard on the rules once the check is complete. Starts over if they change.
    ///
    /// # Errors
    /// [`RegionsError`].
    pub fn check_next_page(
        &mut self,
        view: &dyn View,
        keyring: &Keyring,
        regions: &[String],
    ) -> Result<Option<(RecordId, Option<GuardDigest>)>, RegionsError> {
        let cache = Cache::new();
        // Only the ids of named records depend on the first account.
        let mut reads = Reads::new(view, keyring, &cache, "");
        let rules_guard = reads.guard(Reads::RESIDENCY);
        let after = self.after.filter(|_| self.rules_guard == rules_guard);
        let rules = reads.residency()?;
        let old = reads.allowed_regions()?;
        let new = regions.iter().cloned().collect();
        let (page, has_more) = reads.unguarded_page(Kind::Key, after.as_ref(), KEYS_PER_PAGE);
        let mut is_complete = true;
        rules.check_regions(&old, &new, |rule| {
            is_complete = !has_more;
            pins_any_key(&reads, rule, &page)
        })?;
        *self = Self { rules_guard, after: page.last().copied() };
        Ok(is_complete.then_some((Reads::RESIDENCY, rules_guard)))
    }
}

/// The reason why a domain cannot get new allowed regions.
#[derive(Debug, thiserror::Error)]
pub enum RegionsError {
    /// A rule forbids a region.
    #[error(transparent)]
    Refused(#[from] ResidencyRefusal),
    /// An internal error.
    #[error("cannot check the residency rules: {0}")]
    Unreadable(#[from] DecideError),
}

fn pins_any_key(reads: &Reads<'_>, rule: &Rule, page: &[RecordId]) -> Result<bool, RegionsError> {
    if rule.keys.keys().any(|key| !reads.unguarded_is_destroyed(*key)) {
        return Ok(true);
    }
    for record in page {
        if reads.unguarded_key_tags(*record)?.is_bound_by(rule) {
            return Ok(true);
        }
    }
    Ok(false)
}
