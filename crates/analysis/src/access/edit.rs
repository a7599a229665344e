//! The model after the change of a single policy, for a replay.

use std::sync::Arc;

use conclave_kms::access::Role;
use conclave_policy::{Policy, PolicyKind};

use super::manifest::InvalidPlan;
use super::model::Model;

impl Model {
    /// Replaces the policy of a loaded key.
    pub fn with_key_policy(&self, arn: &str, text: &str) -> Result<Self, InvalidPlan> {
        let policy = Policy::parse(text, PolicyKind::Key)
            .and_then(|policy| self.check_accounts(&policy).map(|()| policy))
            .map_err(|error| InvalidPlan(error.to_string()))?;
        let mut model = self.clone();
        let key = model
            .keys
            .get_mut(arn)
            .ok_or_else(|| InvalidPlan(format!("the key {arn} is not loaded")))?;
        key.policy_text = text.to_owned();
        key.policy = Arc::new(policy);
        Ok(model)
    }

    /// Adds or replaces a policy of a stored role.
    pub fn with_role_policy(
        &self,
        role: &str,
        name: &str,
        text: &str,
    ) -> Result<Self, InvalidPlan> {
        let mut model = self.clone();
        let stored = model
            .roles
            .get_mut(role)
            .ok_or_else(|| InvalidPlan(format!("the role {role} is unknown or built in")))?;
        let mut info = stored.info().clone();
        info.policies.insert(name.to_owned(), text.to_owned());
        *stored = Arc::new(Role::parse(info).map_err(|error| InvalidPlan(error.to_string()))?);
        Ok(model)
    }
}
