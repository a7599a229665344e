//! Copies a multi-region key to a linked domain.

use conclave_analysis::Copies;
use conclave_inspect::InspectError;
use conclave_proto::v1;
use serde::{Deserialize, Serialize};

use super::fields::{add_policy, client_for, parse_tags};
use crate::api::action::{Action, short_id};
use crate::api::call::Call;
use crate::{command::Command, web::response::CallResult};

/// The description, the tags and the policy are those of the replica.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(in crate::api) struct ReplicateRequest {
    key: String,
    to: String,
    description: String,
    /// Each is `NAME=VALUE`.
    tags: Vec<String>,
    /// Empty for the default policy.
    policy: String,
    request_id: Option<String>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(in crate::api) struct CreatedReplica {
    state: String,
    warnings: Vec<String>,
}

impl Action for ReplicateRequest {
    type Output = CreatedReplica;

    fn commands(&self) -> Vec<Command> {
        let command = Command::new("key replicate")
            .argument(&self.key)
            .option("to", &self.to)
            .option_unless_empty("description", &self.description)
            .options("tag", &self.tags);
        vec![add_policy(command, &self.policy)]
    }

    fn phrase(&self) -> Option<String> {
        Some(format!("replicate {}", short_id(&self.key)))
    }

    async fn perform(self, call: Call) -> CallResult<CreatedReplica> {
        let request = v1::ReplicateKeyRequest {
            key_id: self.key,
            replica_region: self.to,
            description: self.description,
            tags: parse_tags(&self.tags)?,
            policy: self.policy,
            bypass_policy_lockout_safety_check: false,
        };
        let client = client_for(&call, self.request_id.as_deref())?;
        let replica = client.replicate_key(request).await?.value.replica_key_metadata;
        let replica = replica.ok_or(InspectError::Protocol("the replica is missing"))?;
        let warnings = Copies::of(&replica).map(Copies::notes).unwrap_or_default();
        Ok(CreatedReplica { state: replica.key_state, warnings })
    }
}
