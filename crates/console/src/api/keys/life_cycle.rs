//! Rotates, enables, disables and deletes a key, and sets its automatic rotation.

use conclave_proto::v1;
use serde::{Deserialize, Serialize};

use crate::api::action::{Action, short_id};
use crate::api::call::Call;
use crate::{command::Command, web::response::CallResult};

/// The waiting period that the nodes choose if a request has none.
const DELETION_DAYS: i32 = 30;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::api) struct ChangeRequest {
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

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::api) struct RotationRequest {
    key: String,
    /// `None` turns automatic rotation off.
    days: Option<i32>,
}

// Only a scheduled deletion has dates.
#[derive(Default, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(in crate::api) struct ChangedKey {
    deletion_ms: Option<u64>,
    erased_by_ms: Option<u64>,
}

impl Action for ChangeRequest {
    type Output = ChangedKey;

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

    async fn perform(self, call: Call) -> CallResult<ChangedKey> {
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
                let key = client.schedule_key_deletion(deletion).await?.value.key;
                let key = key.unwrap_or_default();
                return Ok(ChangedKey {
                    deletion_ms: key.deletion_date_ms,
                    erased_by_ms: key.erased_by_date_ms,
                });
            }
            KeyAction::Keep => {
                client.cancel_key_deletion(v1::CancelKeyDeletionRequest { key_id }).await?;
            }
        }
        Ok(ChangedKey::default())
    }
}

impl Action for RotationRequest {
    type Output = ();

    fn commands(&self) -> Vec<Command> {
        let command = match self.days {
            Some(days) => Command::new("key rotation enable").option("days", &days.to_string()),
            None => Command::new("key rotation disable"),
        };
        vec![command.argument(&self.key)]
    }

    async fn perform(self, call: Call) -> CallResult<()> {
        let key_id = self.key;
        if self.days.is_some() {
            let request =
                v1::EnableKeyRotationRequest { key_id, rotation_period_in_days: self.days };
            call.client().enable_key_rotation(request).await?;
        } else {
            call.client().disable_key_rotation(v1::DisableKeyRotationRequest { key_id }).await?;
        }
        Ok(())
    }
}
