//! Access control in the policy language of AWS IAM: key policies, identity policies, grants and
//! schedules.
//!
//! [`Policy::parse`] refuses every element that is unknown or could never have an effect, because
//! the author relies on every element. To decide a request, the caller asks
//! [`Policies::condition_keys`] for the necessary keys, puts their values into a [`Context`], and
//! calls [`Policies::evaluate`]. [`Policies::explain`] gives the reasons for a denial. For
//! an allowed request, [`Policies::find_watches`] finds the limits and alerts, whose counts the caller
//! keeps.
//!
//! The crate is pure: `conclave-kms` reads the policies, the clock and the request. The language is
//! defined in <https://docs.aws.amazon.com/IAM/latest/UserGuide/reference_policies_elements.html>.

mod action;
mod condition_key;
mod context;
mod decision;
mod error;
mod explanation;
mod grant;
mod limits;
mod schedule;
mod syntax;
mod warnings;

pub use action::{CONCLAVE_ACTIONS, KMS_ACTIONS, can_lead_to_use};
pub use condition_key::{ActionScope, ConditionKey, KeyDefinition, ValueType};
pub use context::{AccessRequest, Context, DenyMeaning};
pub use decision::{IdentityPolicy, Layer, Mode, Outcome, Policies, UseLimit, Verdict, Watch};
pub use error::{ElementError, PolicyError};
pub use explanation::{Excess, Explanation, Obstacle, Remedy, StatementLocation};
pub use grant::Grant;
pub use limits::{
    MATCH_STEPS_MAX, POLICY_BYTES_MAX, STATEMENTS_MAX, USE_LIMITS_MAX, USES_MAX, VALUES_MAX,
};
pub use schedule::{Schedule, ScheduleError, time_zone_data_version};
pub use syntax::account::AccountId;
pub use syntax::condition::{Condition, Network, Values};
pub use syntax::document::{Policy, PolicyKind, Statement, StatementEffect};
pub use syntax::element::Selector;
pub use syntax::operator::{Comparison, Operator, Quantifier};
pub use syntax::pattern::{Pattern, Version};
pub use syntax::principal::{
    Principal, UserArn, is_principal_name, is_role_name, is_role_path, without_role_path,
};
pub use warnings::{Environment, Warning};
