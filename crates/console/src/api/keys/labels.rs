//! Changes the tags and the description of a key.

use conclave_proto::v1;
use serde::Deserialize;

use super::fields::parse_tags;
use crate::api::{action::Action, call::Call};
use crate::{command::Command, error::CallError, web::response::CallResult};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::api) struct TagRequest {
    key: String,
    /// Each is `NAME=VALUE`. The key's other tags stay.
    tags: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::api) struct UntagRequest {
    key: String,
    name: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::api) struct DescriptionRequest {
    key: String,
    description: String,
}

impl Action for TagRequest {
    type Output = ();

    fn commands(&self) -> Vec<Command> {
        vec![Command::new("key tag").argument(&self.key).options("tag", &self.tags)]
    }

    async fn perform(self, call: Call) -> CallResult<()> {
        if self.tags.is_empty() {
            return Err(CallError::invalid("Give at least one tag, as NAME=VALUE."));
        }
        let request = v1::TagResourceRequest { key_id: self.key, tags: parse_tags(&self.tags)? };
        call.client().tag_resource(request).await?;
        Ok(())
    }
}

impl Action for UntagRequest {
    type Output = ();

    fn commands(&self) -> Vec<Command> {
        vec![Command::new("key untag").argument(&self.key).option("tag", &self.name)]
    }

    async fn perform(self, call: Call) -> CallResult<()> {
        let request = v1::UntagResourceRequest { key_id: self.key, tag_keys: vec![self.name] };
        call.client().untag_resource(request).await?;
        Ok(())
    }
}

impl Action for DescriptionRequest {
    type Output = ();

    fn commands(&self) -> Vec<Command> {
        let command = Command::new("key update-description").argument(&self.key);
        vec![command.option("description", &self.description)]
    }

    async fn perform(self, call: Call) -> CallResult<()> {
        let request =
            v1::UpdateKeyDescriptionRequest { key_id: self.key, description: self.description };
        call.client().update_key_description(request).await?;
        Ok(())
    }
}
