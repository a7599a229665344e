//! The inputs of policy evaluation: roles, the domain's settings, and the values of condition keys.
//!
//! The engine and the command line share this module, so `conclave policy replay` decides a past
//! request in the same way as a node.

mod approval;
mod built_in;
mod enrolment;
mod facts;
mod meaning;
mod protection;
mod role;
mod settings;

pub use super::built_in_role::BuiltInRole;
pub use approval::{approval_message, verify_approval};
pub use built_in::{built_in_role, default_key_policy};
pub(crate) use enrolment::enrolment_info;
pub use enrolment::{
    CLIENT_LIFETIME_SECONDS_DEFAULT, EnrolmentRule, LIFETIME_SECONDS, PEOPLE_MAX, TokenKind,
    enable_ca_action, join_fingerprints, mark_action,
};
pub use facts::{Facts, KeyFacts, MEMBER_REGION};
pub use meaning::deny_meaning;
pub use protection::ProtectionException;
pub(crate) use protection::{EXEMPTION_PROTECTION, is_protection};
pub use role::Role;
pub use settings::Settings;
pub(crate) use settings::{APPROVERS_MAX, EMERGENCY_APPROVAL};
