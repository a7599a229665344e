//! Creates a key.
//!
//! The alias, the tags and the policy commit together with the key. Rotation needs a second
//! request. If that fails, the key exists all the same, so the result is the key with a warning.

use conclave_client::Client;
use conclave_inspect::InspectError;
use conclave_inspect::calls::retry_throttled;
use conclave_kms::params::RotationPeriod;
use conclave_kms::{AwsEnum, KeySpec};
use conclave_proto::v1;
use serde::{Deserialize, Serialize};

use super::fields::{add_policy, client_for, parse_tags, warn_of_unknown_names};
use super::names::parse_alias;
use super::show::Key;
use crate::api::{action::Action, call::Call};
use crate::{command::Command, error::CallError, web::response::CallResult};

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(in crate::api) struct CreateRequest {
    alias: String,
    description: String,
    usage: String,
    spec: String,
    multi_region: bool,
    /// Each is `NAME=VALUE`.
    tags: Vec<String>,
    rotation_days: Option<i32>,
    /// Empty for the default policy.
    policy: String,
    request_id: Option<String>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(in crate::api) struct CreatedKey {
    #[serde(flatten)]
    key: Key,
    warnings: Vec<String>,
}

impl Action for CreateRequest {
    type Output = CreatedKey;

    fn commands(&self) -> Vec<Command> {
        let command = Command::new("key create")
            .option_unless_empty("alias", &self.alias)
            .option_unless_empty("description", &self.description)
            .option_unless_empty("usage", &self.usage)
            .option_unless_empty("spec", &self.spec)
            .flag_if("multi-region", self.multi_region)
            .options("tag", &self.tags)
            .options("rotation-days", self.rotation_days.map(|days| days.to_string()));
        vec![add_policy(command, &self.policy)]
    }

    async fn perform(self, call: Call) -> CallResult<CreatedKey> {
        // A call ends when the browser leaves, which must not happen between the two requests.
        let creation = tokio::spawn(self.create(call));
        creation.await.map_err(CallError::not_done)?
    }
}

impl CreateRequest {
    async fn create(self, call: Call) -> CallResult<CreatedKey> {
        self.check_rotation()?;
        let request = v1::CreateKeyRequest {
            alias: if self.alias.is_empty() { String::new() } else { parse_alias(&self.alias)? },
            description: self.description,
            key_usage: self.usage,
            key_spec: self.spec,
            multi_region: self.multi_region,
            tags: parse_tags(&self.tags)?,
            policy: self.policy,
            ..Default::default()
        };
        let client = client_for(&call, self.request_id.as_deref())?;
        let created = client.create_key(request).await?.value;
        let key = created.key_metadata.ok_or(InspectError::Protocol("the key is missing"))?;
        let mut warnings = Vec::from_iter(warn_of_unknown_names(&created.unknown_names));
        if let Some(days) = self.rotation_days
            && let Err(error) = enable_rotation(call.client(), &key.key_id, days).await
        {
            warnings.push(format!(
                "The key exists, but the request for its rotation has failed. \
                 Repeat it with “Set the rotation” on the key's page. The cause: {error}"
            ));
        }
        Ok(CreatedKey { key: Key::from(&key), warnings })
    }

    /// Refuses a rotation that is sure to fail, while no key exists yet.
    fn check_rotation(&self) -> Result<(), CallError> {
        if self.rotation_days.is_none() {
            return Ok(());
        }
        if !self.spec.is_empty() && self.spec != KeySpec::SymmetricDefault.name() {
            return Err(CallError::invalid("Only a symmetric encryption key rotates."));
        }
        RotationPeriod::parse(self.rotation_days).map_err(CallError::invalid)?;
        Ok(())
    }
}

async fn enable_rotation(client: &Client, key_id: &str, days: i32) -> Result<(), CallError> {
    let request = v1::EnableKeyRotationRequest {
        key_id: key_id.to_owned(),
        rotation_period_in_days: Some(days),
    };
    retry_throttled(client, || client.enable_key_rotation(request.clone())).await?;
    Ok(())
}
