//! Creates, moves and deletes the aliases of a key.

use conclave_inspect::calls::describe_key;
use conclave_proto::v1;
use serde::Deserialize;

use super::names::{alias_name, parse_alias};
use crate::api::action::{Action, short_id};
use crate::api::call::Call;
use crate::{command::Command, error::CallError, web::response::CallResult};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::api) struct AliasRequest {
    /// The id or ARN of the key that gets the alias, or loses it.
    key: String,
    alias: String,
    change: AliasAction,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum AliasAction {
    Create,
    Move,
    Delete,
}

impl Action for AliasRequest {
    type Output = ();

    fn commands(&self) -> Vec<Command> {
        let alias = alias_name(&self.alias);
        vec![match self.change {
            AliasAction::Create => {
                Command::new("alias create").argument(&alias).argument(&self.key)
            }
            AliasAction::Move => Command::new("alias update").argument(&alias).argument(&self.key),
            AliasAction::Delete => Command::new("alias delete").argument(&alias),
        }]
    }

    fn phrase(&self) -> Option<String> {
        match self.change {
            AliasAction::Create => None,
            AliasAction::Move => Some(format!("move to {}", short_id(&self.key))),
            AliasAction::Delete => Some(format!("remove {}", alias_name(&self.alias))),
        }
    }

    async fn perform(self, call: Call) -> CallResult<()> {
        let alias_name = parse_alias(&self.alias)?;
        let target_key_id = self.key;
        let client = call.client();
        match self.change {
            AliasAction::Create => {
                client.create_alias(v1::CreateAliasRequest { alias_name, target_key_id }).await?;
            }
            AliasAction::Move => {
                client.update_alias(v1::UpdateAliasRequest { alias_name, target_key_id }).await?;
            }
            AliasAction::Delete => {
                // DeleteAlias names no key, and the page may be old. The API has no conditional
                // write, so a move between these two calls goes unnoticed.
                let present = describe_key(client, &alias_name).await?;
                if present.key_id != target_key_id && present.arn != target_key_id {
                    return Err(CallError::not_done(format!(
                        "Somebody has moved {alias_name} to the key {}. Nothing was changed.",
                        present.key_id
                    )));
                }
                client.delete_alias(v1::DeleteAliasRequest { alias_name }).await?;
            }
        }
        Ok(())
    }
}
