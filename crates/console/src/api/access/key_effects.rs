//! The effect of a service's role on each of its keys. A key's policy can still keep the service out.

use conclave_analysis::access::{Access, ActionRight, Model, ServiceRights, service_actions};
use conclave_client::Client;
use conclave_inspect::access::load_key;
use conclave_inspect::calls::{ACCESS_DENIED, NOT_FOUND};
use serde::Serialize;

use crate::error::CallError;

#[derive(Default, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(super) struct KeyEffect {
    pub(super) arn: String,
    aliases: Vec<String>,
    state: String,
    spec: String,
    /// Only the chosen actions that the key supports.
    actions: Vec<ActionRight>,
    /// The explanation for the first blocked action.
    obstacle: Option<String>,
    /// Why the key could not be read.
    unread: Option<String>,
}

impl KeyEffect {
    /// Whether a call of Encrypt with nothing but a plaintext succeeds.
    pub(super) fn allows_plain_encryption(&self) -> bool {
        let is_allowed = |it: &ActionRight| it.action == "Encrypt" && it.access == Access::Allowed;
        self.spec == "SYMMETRIC_DEFAULT" && self.actions.iter().any(is_allowed)
    }
}

pub(super) async fn find_effects(
    client: &Client,
    mut model: Model,
    name: &str,
    rights: &ServiceRights,
) -> Result<Vec<KeyEffect>, CallError> {
    let holder = model.add_service(name, rights).map_err(CallError::invalid)?;
    let mut effects = Vec::new();
    for arn in &rights.keys {
        let mut effect = KeyEffect { arn: arn.clone(), ..KeyEffect::default() };
        match load_key(client, arn).await {
            Ok(key) => {
                let mut actions = service_actions(&key.metadata);
                actions.retain(|action| rights.actions.iter().any(|chosen| chosen == action));
                effect.actions = model.rights_of(&holder, &key, &actions);
                effect.aliases.clone_from(&key.metadata.aliases);
                effect.state.clone_from(&key.metadata.key_state);
                effect.spec.clone_from(&key.metadata.key_spec);
                model.keys.insert(arn.clone(), key);
                let blocked = effect.actions.iter().find(|it| it.access == Access::Blocked);
                effect.obstacle =
                    blocked.map(|it| model.explain_block(&holder.name, arn, it.action));
            }
            Err(error) if [ACCESS_DENIED, NOT_FOUND].contains(&error.name()) => {
                effect.unread = Some(CallError::from(error).to_string());
            }
            Err(error) => return Err(error.into()),
        }
        effects.push(effect);
    }
    Ok(effects)
}
