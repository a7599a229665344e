//! Residency rules as pure functions.
//!
//! A rule *pins* its listed keys, and all keys with its tag apart from the exceptions. A rule
//! *covers* a set of regions if the rule contains them all. The checks take the regions that hold a
//! key as an argument. For a key in a single domain, these are the domain's allowed regions.
//!
//! A change *tightens* the rules if every pin remains, with the same regions or fewer. Every other
//! change *loosens* the rules, and needs the approvals of k operators.
//!
//! - A rule that does not cover the domain must say so. Such a rule is useful, because it keeps
//!   foreign keys out, but a mistyped region looks the same.
//! - A rule that does not cover the domain still blocks new regions while it pins a key. Narrowing
//!   a rule needs no approvals, so one operator could otherwise switch the rule off. The check
//!   scans all keys, but only for such a rule and a new region.
//! - A rule remembers the alias of each listed key. The destruction of a key deletes its aliases,
//!   and `apply` must tell that case from a mistyped alias.

mod rule;
mod rule_change;
mod rules;

pub use rule::{Regions, Rule};
pub use rule_change::{CHANGE_TEXT_BYTES_MAX, Loosening, RuleChange};
pub use rules::{LISTED_KEYS_MAX, RULES_MAX, Rules};
