//! Residency rules as pure functions.
//!
//! A rule *pins* its listed keys, and all keys with its tag apart from the exceptions. A rule
//! *covers* a set of regions if the rule contains them all. The checks take the regions that hold a
//! key as an argument. For a key in a single domain, these are the domain's allowed regions.
//!
//! A change *tightens* the rules if every pin remains, with the same regions or fewer. Every other
//! change *loosens* the rules, and needs the approvals of k operators.

mod rule;
mod rule_change;
mod rules;

pub use rule::{Regions, Rule};
pub use rule_change::{CHANGE_TEXT_BYTES_MAX, Loosening, RuleChange};
pub use rules::{LISTED_KEYS_MAX, RULES_MAX, Rules};
