//! Rotates, enables, disables and deletes a key.

use conclave_proto::v1;
use serde::Deserialize;
use serde_json::Value;

use crate::api::action::{Action, short_id};
use crate::api::call::Call;
use crate::{command::Command, web::response::CallResult};

/// The waiting period that the nodes choose if a request has none.
const DELETION_DAYS: i32 = 30;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ChangeRequest {
    key: String,
    change: KeyAction,
    /// The waiting period of a deletion.
    days: Option<i32>,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum KeyAction {
    Rotate,
    Enable,
    Disable,
    Delete,
    Keep,
}

impl Action for ChangeRequest {
    fn commands(&self) -> Vec<Command> {
        let days = self.days.unwrap_or(DELETION_DAYS).to_string();
        let command = match self.change {
            KeyAction::Rotate => Command::new("key rotate"),
            KeyAction::Enable => Command::new("key enable"),
            KeyAction::Disable => Command::new("key disable"),
            KeyAction::Delete => Command::new("key schedule-deletion").option("days", &days),
            KeyAction::Keep => Command::new("key cancel-deletion"),
        };
        vec![command.argument(&self.key)]
    }

    fn phrase(&self) -> Option<String> {
        let verb = match self.change {
            KeyAction::Rotate => "rotate",
            KeyAction::Enable => "enable",
            KeyAction::Disable => "disable",
            KeyAction::Delete => "delete",
            KeyAction::Keep => return None,
        };
        Some(format!("{verb} {}", short_id(&self.key)))
    }

    async fn perform(self, call: Call) -> CallResult {
        let key_id = self.key;
        let client = call.client();
        match self.change {
            KeyAction::Rotate => {
                client.rotate_key_on_demand(v1::RotateKeyOnDemandRequest { key_id }).await?;
            }
            KeyAction::Enable => {
                client.enable_key(v1::EnableKeyRequest { key_id }).await?;
            }
            KeyAction::Disable => {
                client.disable_key(v1::DisableKeyRequest { key_id }).await?;
            }
            KeyAction::Delete => {
                let deletion =
                    v1::ScheduleKeyDeletionRequest { key_id, pending_window_in_days: self.days };
                client.schedule_key_deletion(deletion).await?;
            }
            KeyAction::Keep => {
                client.cancel_key_deletion(v1::CancelKeyDeletionRequest { key_id }).await?;
            }
        }
        Ok(Value::Null)
    }
}
