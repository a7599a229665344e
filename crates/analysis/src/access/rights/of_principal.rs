//! What one principal may do with one key.

use conclave_policy::Context;
use conclave_proto::v1::PrincipalInfo;
use serde::Serialize;

use super::question::Scene;
use crate::access::model::{Check, Key, Model};

/// A principal's right to one action.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "typescript", derive(ts_rs::TS))]
pub struct ActionRight {
    /// As in policies, without `kms:`.
    pub action: &'static str,
    /// Whether the policies and grants allow the action.
    pub access: Access,
    /// For conditional access, the conditions of each route. One route suffices.
    pub conditions: Vec<String>,
}

/// Which requests for an action are allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(feature = "typescript", derive(ts_rs::TS))]
pub enum Access {
    /// All.
    Allowed,
    /// Those that meet a condition.
    Conditional,
    /// None.
    Blocked,
}

impl Model {
    /// The present rights of `principal` to the `actions` on `key`.
    pub fn rights_of(
        &self,
        principal: &PrincipalInfo,
        key: &Key,
        actions: &[&'static str],
    ) -> Vec<ActionRight> {
        let mut rights = Vec::new();
        for &action in actions {
            let question = Scene::of_key(self, key).ask(&format!("kms:{action}"));
            let routes = question.routes(principal, 0);
            let mut conditions: Vec<_> =
                routes.iter().map(|route| route.conditions.join(", and ")).collect();
            let access = if conditions.is_empty() {
                Access::Blocked
            } else if conditions.iter().any(String::is_empty) {
                conditions.clear();
                Access::Allowed
            } else {
                conditions.sort_unstable();
                conditions.dedup();
                Access::Conditional
            };
            rights.push(ActionRight { action, access, conditions });
        }
        rights
    }

    /// Why a blocked action is denied. The model must have the principal and the key.
    pub fn explain_block(&self, principal: &str, arn: &str, action: &str) -> String {
        let check = Check {
            entry: &self.new_entry(principal),
            action: &format!("kms:{action}"),
            resource: arn,
            approvals: u32::MAX,
            mfa_age_seconds: Some(0),
            days_since_use: None,
            member_region: None,
            values: &Context::default(),
        };
        self.explain(&check).explanation
    }
}
