//! Creates a key.

use conclave_inspect::InspectError;
use conclave_proto::v1;
use serde::Deserialize;

use super::names::alias_name;
use super::show::key_json;
use crate::api::{action::Action, call::Call};
use crate::{command::Command, error::CallError, web::response::CallResult};

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct CreateRequest {
    alias: String,
    description: String,
    usage: String,
    spec: String,
    multi_region: bool,
}

impl Action for CreateRequest {
    fn commands(&self) -> Vec<Command> {
        let command = Command::new("key create")
            .option_unless_empty("alias", &self.alias)
            .option_unless_empty("description", &self.description)
            .option_unless_empty("usage", &self.usage)
            .option_unless_empty("spec", &self.spec)
            .flag_if("multi-region", self.multi_region);
        vec![command]
    }

    async fn perform(self, call: Call) -> CallResult {
        if !self.alias.chars().all(|it| it.is_ascii_alphanumeric() || ":/_-".contains(it)) {
            return Err(CallError::invalid(
                "An alias consists of letters, digits, '/', '_' and '-'.",
            ));
        }
        let request = v1::CreateKeyRequest {
            alias: if self.alias.is_empty() { String::new() } else { alias_name(&self.alias) },
            description: self.description,
            key_usage: self.usage,
            key_spec: self.spec,
            multi_region: self.multi_region,
            ..Default::default()
        };
        let key = call.client().create_key(request).await?.value.key_metadata;
        Ok(key_json(&key.ok_or(InspectError::Protocol("the key is missing"))?))
    }
}
