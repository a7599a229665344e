//! The editor for the policy of a key or of a role.

use conclave_analysis::access::{
    CheckedPolicy, Kinds, Manifest, Model, Replay, ReplayJson, check_policy,
};
use conclave_analysis::text::{canonical, diff};
use conclave_client::Client;
use conclave_input::time::now_ms;
use conclave_inspect::access::{self, all_roles, load, load_key};
use conclave_kms::any_environment;
use conclave_policy::PolicyKind;
use conclave_proto::v1::{GetKeyPolicyRequest, PutKeyPolicyRequest, UpdateRoleRequest};
use serde::{Deserialize, Serialize};

use super::action::{Action, short_id};
use super::call::{Call, parse_past_ms};
use crate::{command::Command, error::CallError, web::response::CallResult};

#[derive(Deserialize)]
#[serde(untagged, deny_unknown_fields)]
pub(super) enum PolicyTarget {
    Key { key: String },
    Role { role: String, policy: String },
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Draft {
    target: PolicyTarget,
    text: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ReplayRequest {
    draft: Draft,
    since: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SaveRequest {
    draft: Draft,
    /// The policy with which the person has begun.
    stored: String,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(super) struct Comparison {
    diff: String,
    warnings: Vec<String>,
}

impl PolicyTarget {
    fn kind(&self) -> PolicyKind {
        match self {
            Self::Key { .. } => PolicyKind::Key,
            Self::Role { .. } => PolicyKind::Identity,
        }
    }

    /// The stored policy. A policy on a single line gets line breaks.
    async fn read(&self, client: &Client) -> Result<String, CallError> {
        let text = match self {
            Self::Key { key } => {
                let request = GetKeyPolicyRequest { key_id: key.clone(), ..Default::default() };
                client.get_key_policy(request).await?.value.policy
            }
            Self::Role { role, policy } => {
                let found = all_roles(client).await?.into_iter().find(|it| it.name == *role);
                found.and_then(|mut it| it.policies.remove(policy)).ok_or_else(|| {
                    CallError::not_found(format!("No role {role} has a policy {policy}."))
                })?
            }
        };
        Ok(if text.trim().contains('\n') { text.replace("\r\n", "\n") } else { canonical(&text) })
    }

    /// The access configuration, with the target's key as the only key.
    async fn load_model(&self, client: &Client, required: Kinds) -> Result<Model, CallError> {
        let mut model = load(client, required, &Manifest::default()).await?;
        if let Self::Key { key } = self {
            let key = load_key(client, key).await?;
            model.keys.insert(key.metadata.arn.clone(), key);
        }
        Ok(model)
    }
}

pub(super) async fn show(call: Call, target: PolicyTarget) -> CallResult<String> {
    target.read(call.client()).await
}

/// Runs while the person types, and so makes no call to the cluster.
pub(super) fn check(Draft { target, text }: &Draft) -> CallResult<CheckedPolicy> {
    Ok(check_policy(text, Some(target.kind()), &any_environment(now_ms()), None))
}

/// The difference from the stored policy, and the warnings that need the domain's names.
pub(super) async fn compare(call: Call, Draft { target, text }: Draft) -> CallResult<Comparison> {
    let model = target.load_model(call.client(), Kinds::default()).await?;
    let mut environment = model.environment();
    environment.key_arn = model.keys.keys().next().cloned();
    let other_accounts = environment.is_single_account.then_some(&[][..]);
    let checked = check_policy(&text, Some(target.kind()), &environment, other_accounts);
    if let Some(error) = checked.error {
        return Err(CallError::invalid(error));
    }
    let stored = target.read(call.client()).await?;
    Ok(Comparison {
        diff: diff(&canonical(&stored), &canonical(&text)),
        warnings: checked.warnings,
    })
}

pub(super) async fn replay(
    call: Call,
    ReplayRequest { draft, since }: ReplayRequest,
) -> CallResult<ReplayJson> {
    let since_ms = parse_past_ms("Since", &since)?.map_or(0, |time| *time.start());
    let current = draft.target.load_model(call.client(), Kinds::ALL).await?;
    let planned = match &draft.target {
        PolicyTarget::Key { key } => {
            current.with_key_policy(current.keys.keys().next().unwrap_or(key), &draft.text)
        }
        PolicyTarget::Role { role, policy } => current.with_role_policy(role, policy, &draft.text),
    };
    let planned = planned.map_err(CallError::invalid)?;
    let report = |progress| call.report(progress, None);
    Ok(access::replay(&call.client().into(), Replay::new(current, planned), since_ms, &report)
        .await?
        .summarize())
}

impl Action for SaveRequest {
    type Output = ();

    fn commands(&self) -> Vec<Command> {
        let Draft { target, text } = &self.draft;
        vec![match target {
            PolicyTarget::Key { key } => {
                Command::new("key policy put").argument(key).document("in", "key-policy.json", text)
            }
            PolicyTarget::Role { role, policy } => Command::new("role attach-policy")
                .argument(role)
                .option("name", policy)
                .document("policy", "role-policy.json", text),
        }]
    }

    fn phrase(&self) -> Option<String> {
        Some(match &self.draft.target {
            PolicyTarget::Key { key } => format!("save {}", short_id(key)),
            PolicyTarget::Role { role, .. } => format!("save {role}"),
        })
    }

    fn needs_certificate(&self) -> bool {
        matches!(self.draft.target, PolicyTarget::Role { .. })
    }

    async fn perform(self, call: Call) -> CallResult<()> {
        let Draft { target, text } = self.draft;
        // The API has no conditional write, so a change between these two calls goes unnoticed.
        if target.read(call.client()).await? != self.stored {
            return Err(CallError::not_done(
                "Somebody has changed this policy meanwhile. Nothing was saved; copy your text, and reload the page.",
            ));
        }
        match target {
            PolicyTarget::Key { key } => {
                let put = PutKeyPolicyRequest { key_id: key, policy: text, ..Default::default() };
                call.client().put_key_policy(put).await?;
            }
            PolicyTarget::Role { role, policy } => {
                let attach = [(policy, text)].into();
                let update = UpdateRoleRequest { name: role, attach, ..Default::default() };
                call.client().update_role(update).await?;
            }
        }
        Ok(())
    }
}
