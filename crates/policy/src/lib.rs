//! Key policies: AWS IAM policy documents, parsed into checked types.
//!
//! [`Policy::parse`] refuses unknown elements instead of ignoring them, because the author relies
//! on every element. Evaluation is limited to [`Policy::allows_unconditionally`] so far, which
//! serves the lockout check: can the caller still change the policy?
//!
//! The crate has no access to keys or callers; `conclave-kms` authorizes requests. The language is
//! defined in <https://docs.aws.amazon.com/IAM/latest/UserGuide/reference_policies_elements.html>.
//! Policy variables (`${...}`) are kept as literal text.

mod condition;
mod document;
mod element;
mod error;
mod evaluate;
mod json;
mod limits;
mod operator;
mod pattern;
mod principal;

pub use condition::{Condition, Network, Values};
pub use document::{Policy, Statement, StatementEffect, Version};
pub use element::Selector;
pub use error::{ElementError, PolicyError};
pub use evaluate::AccessRequest;
pub use limits::{POLICY_BYTES_MAX, STATEMENTS_MAX, VALUES_MAX};
pub use operator::{Comparison, Operator, Quantifier};
pub use pattern::Pattern;
pub use principal::{AccountId, Principal, UserArn, is_principal_name};
