//! The operations of workload identity. A change that gives subjects more rights needs k operators,
//! or the people whom their terms name. A single operator can take rights away.

mod assume_role;
mod common;
mod delegation;
mod following;
mod issuers;
mod key_fetch;
mod lookups;
mod trust_plan;
mod trusts;

pub use assume_role::{AssumeRole, RoleQuota, SessionTerms};
pub(super) use common::limit_approvals;
pub(super) use delegation::delegate_policies;
pub(super) use following::{EndIssuerSessions, UnfollowIssuer};
pub(super) use issuers::{ListIssuers, PutIssuer, RemoveIssuer};
pub use key_fetch::{FetchVerdict, FetchedKeys, KeyFetch};
pub use lookups::{find_session, find_session_end, read_issuers};
pub(super) use trust_plan::RequestTrustPlan;
pub(super) use trusts::{AddTrust, RemoveTrust, add_trusts_to, approve_policies};
