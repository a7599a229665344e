//! Checks new allowed regions against the residency rules, for the procedures that change a
//! domain's placement.

use conclave_seal::Keyring;
use conclave_store::{GuardDigest, Kind, RecordId, View};

use super::cache::Cache;
use super::plan::DecideError;
use super::reads::Reads;
use crate::model::refusal::residency::ResidencyRefusal;
use crate::model::residency::Rule;

const KEYS_PER_PAGE: usize = 1000;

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
    let cache = Cache::new();
    // Only the ids of named records depend on the first account.
    let mut reads = Reads::new(view, keyring, &cache, "");
    let (rules, old) = (reads.residency()?, reads.allowed_regions()?);
    let new = regions.iter().cloned().collect();
    rules.check_regions(&old, &new, |rule| pins_any_key(&reads, rule))?;
    Ok((Reads::RESIDENCY, reads.guard(Reads::RESIDENCY)))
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

fn pins_any_key(reads: &Reads<'_>, rule: &Rule) -> Result<bool, RegionsError> {
    if rule.keys.keys().any(|key| !reads.unguarded_is_destroyed(*key)) {
        return Ok(true);
    }
    let (mut after, mut has_more) = (None, true);
    while has_more {
        let (page, truncated) = reads.unguarded_page(Kind::Key, after.as_ref(), KEYS_PER_PAGE);
        for record in &page {
            let key = reads.unguarded_key_tags(*record)?;
            if key.is_bound_by(rule) {
                return Ok(true);
            }
        }
        (after, has_more) = (page.last().copied(), truncated);
    }
    Ok(false)
}
