//! Reads and changes of the residency rules. CreateKey and the operations on tags obey the rules.

mod get_rules;
mod list_violations;
mod put_rules;
mod violation;

pub(crate) use get_rules::GetResidencyRules;
pub(crate) use list_violations::ListResidencyViolations;
pub(crate) use put_rules::PutResidencyRules;
pub(crate) use violation::{find_violation, may_violate};
