//! Access control, decided on this machine.
//!
//! A `model` is a copy of a domain's configuration. `plan` derives the steps to a `manifest`, and the
//! model after the steps. `replay` decides past requests with both models. `rights` lists who can use
//! a key, `service` previews the role of a service, and `history` lists the past policies.

mod across;
mod check;
mod edit;
mod history;
mod manifest;
mod model;
mod plan;
mod reach;
mod replay;
mod rights;
mod service;
mod stand_in;
mod step;
mod transit_notes;
mod unknown_versions;
mod use_counts;
mod wording;

pub use across::warnings_before_write;
pub use check::{CheckedPolicy, check_policy, kind_label, try_plan};
pub use history::{KEY_POLICY_NAME, PolicyHistory, PolicyVersion};
pub use manifest::{DeclaredRule, InvalidPlan, KeyTable, Manifest, PrincipalTable, StoredRules};
pub use model::{Check, Decision, Key, Keys, Kinds, Model, OpenToken};
pub use plan::trusts::find_trust_rule;
pub use plan::{Plan, residency::PlannedRules};
pub use replay::{Replay, ReplayJson, ReplayReport};
pub(crate) use rights::is_trusted;
pub use rights::{Access, ActionRight, OwnCall, ReachableRight, Right, Rights, uses_of, who_can};
pub use service::{
    SERVICE_KEYS_MAX, SERVICE_POLICY_NAME, ServiceRights, is_key_arn, service_actions,
};
pub use step::{Call, Step};
pub use wording::{
    alerts_text, check_json, check_text, decided_by_text, decision_json, decision_text,
    settings_text,
};
