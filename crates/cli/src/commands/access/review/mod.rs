//! Finds the statements that cannot mean what their author wrote: before a write, in `files`, and
//! among the stored policies.

pub(super) mod files;

use std::collections::BTreeMap;

use conclave_analysis::access::warnings_before_write;
use conclave_inspect::access::read_environment;
use conclave_kms::any_environment;
use conclave_policy::{Policy, PolicyKind};

use crate::{app::App, error::CliError, output::escaped, time::now_ms};

/// Prints and returns the warnings about a new policy of `key`, which is an id or an ARN.
pub(crate) async fn warn_about_key_policy(
    app: &App,
    key: &str,
    text: &str,
) -> Result<Vec<String>, CliError> {
    // The node names the errors in an invalid policy.
    let Ok(policy) = Policy::parse(text, PolicyKind::Key) else { return Ok(Vec::new()) };
    warn(app, &[(String::new(), policy)], Some(key)).await
}

/// Prints and returns the warnings about new policies of a role, given by name.
pub(super) async fn warn_about_role(
    app: &App,
    texts: &BTreeMap<String, String>,
) -> Result<Vec<String>, CliError> {
    let mut policies = Vec::new();
    for (name, text) in texts {
        let policy = Policy::parse(text, PolicyKind::Identity);
        policies.extend(policy.map(|policy| (format!("policy {name}: "), policy)));
    }
    warn(app, &policies, None).await
}

/// Each policy comes with the beginning of its warnings.
async fn warn(
    app: &App,
    policies: &[(String, Policy)],
    key: Option<&str>,
) -> Result<Vec<String>, CliError> {
    let client = app.client_without_request_id()?;
    let mut warnings = Vec::new();
    let mut environment = match app.wait("checking", read_environment(&client, policies)).await {
        Ok(environment) => environment,
        Err(error) => {
            warnings.push(format!("the policy was not compared with the cluster: {error}"));
            any_environment(now_ms())
        }
    };
    environment.key_arn = match (key, &environment.region, &environment.account) {
        (Some(arn), ..) if arn.starts_with("arn:") => Some(arn.to_owned()),
        (Some(id), Some(region), Some(account)) => {
            Some(format!("arn:aws:kms:{region}:{account}:key/{id}"))
        }
        _ => None,
    };
    for (prefix, policy) in policies {
        warnings.extend(
            warnings_before_write(policy, &environment).iter().map(|it| format!("{prefix}{it}")),
        );
    }
    for warning in &warnings {
        app.print_warning(&format!("warning: {}", escaped(warning)));
    }
    Ok(warnings)
}
