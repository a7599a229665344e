//! `conclave key policy`: shows and replaces key policies.

use std::path::{Path, PathBuf};

use clap::Subcommand;
use conclave_input::Limit;
use conclave_policy::POLICY_BYTES_MAX;
use conclave_proto::v1::{GetKeyPolicyRequest, PutKeyPolicyRequest};
use serde_json::{Value, json};

use crate::{
    app::App, commands::access::review::warn_about_key_policy, error::CliError, files::printed,
    key_arg::KeyArg, output::with_meta,
};

const POLICY: Limit = Limit::new("a policy", POLICY_BYTES_MAX).with_hint("shorten the policy");

#[derive(Debug, Subcommand)]
pub(crate) enum KeyPolicyCommand {
    /// Show a key's policy.
    Get(KeyArg),
    /// Replace a key's policy. Takes effect on all nodes at once.
    Put {
        #[command(flatten)]
        key: KeyArg,
        /// The policy in AWS IAM JSON; standard input by default.
        #[arg(long = "in", value_name = "FILE")]
        file: Option<PathBuf>,
        /// Accept a policy that forbids you to replace the policy again.
        #[arg(long)]
        bypass_lockout_check: bool,
    },
}

pub(crate) async fn run(app: &App, command: KeyPolicyCommand) -> Result<(), CliError> {
    let client = app.client()?;
    match command {
        KeyPolicyCommand::Get(key) => {
            let key_id = key.resolve(app, &client).await?;
            let request = GetKeyPolicyRequest { key_id, ..GetKeyPolicyRequest::default() };
            let reply = app.wait("waiting for the cluster", client.get_key_policy(request)).await?;
            let text = &reply.value.policy;
            let policy: Value = serde_json::from_str(text).unwrap_or_else(|_| json!(text));
            app.show_document(&with_meta(json!({ "policy": policy }), &reply), text)
        }
        KeyPolicyCommand::Put { key, file, bypass_lockout_check } => {
            let policy = read_policy(file.as_deref())?;
            let key_id = key.resolve(app, &client).await?;
            let warnings = warn_about_key_policy(app, &key_id, &policy).await?;
            let request = PutKeyPolicyRequest {
                key_id: key_id.clone(),
                policy,
                bypass_policy_lockout_safety_check: bypass_lockout_check,
                ..PutKeyPolicyRequest::default()
            };
            let reply = app.wait("replacing", client.put_key_policy(request)).await?;
            let unknown_names = &reply.value.unknown_names;
            crate::commands::principal::warn_of_unknown_names(app, unknown_names).await;
            let json =
                json!({ "key_id": key_id, "warnings": warnings, "unknown_names": unknown_names });
            app.show(&with_meta(json, &reply), |out| {
                writeln!(out, "replaced the policy of {key_id}")
            })
        }
    }
}

/// Reads the file of `--policy` for a new key. Without a file, the text is empty, which the service
/// takes for the default policy.
pub(super) fn read_first_policy(file: Option<&Path>) -> Result<String, CliError> {
    let Some(file) = file else { return Ok(String::new()) };
    let policy = read_policy(Some(file))?;
    if policy.trim().is_empty() {
        return Err(CliError::Usage("the file of --policy is empty".to_owned()));
    }
    Ok(policy)
}

/// Reads a key policy from a file, or from standard input.
fn read_policy(file: Option<&Path>) -> Result<String, CliError> {
    let policy = printed::read_policy(file)?;
    POLICY.check(file.unwrap_or(Path::new("standard input")), policy.len())?;
    Ok(policy)
}
