//! `conclave key replicate` and `key set-primary`.

use std::path::PathBuf;

use clap::Args;
use conclave_analysis::Copies;
use conclave_client::Client;
use conclave_pki::RegionName;
use conclave_proto::v1::{ReplicateKeyRequest, UpdatePrimaryRegionRequest};

use super::{
    policy::read_first_policy,
    show::{describe, show_metadata},
};
use crate::{
    app::App,
    error::CliError,
    key_arg::{KeyArg, describe_key},
    output::printable,
    values::{Pair, tags},
};

#[derive(Debug, Args)]
pub(crate) struct ReplicateArgs {
    #[command(flatten)]
    key: KeyArg,
    /// The linked domain that gets the replica.
    #[arg(long, value_name = "DOMAIN")]
    to: RegionName,
    /// The description of the replica.
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// A tag of the replica; repeat for several.
    #[arg(long = "tag", value_name = "NAME=VALUE")]
    tags: Vec<Pair>,
    /// The key policy of the replica. The default key policy leaves the decision to the roles of
    /// the other domain.
    #[arg(long, value_name = "FILE")]
    policy: Option<PathBuf>,
    /// Accept a policy that forbids you to replace the policy again.
    #[arg(long, requires = "policy")]
    bypass_lockout_check: bool,
}

#[derive(Debug, Args)]
pub(crate) struct SetPrimaryArgs {
    #[command(flatten)]
    key: KeyArg,
    /// The domain whose replica becomes the primary.
    #[arg(long, value_name = "DOMAIN")]
    to: RegionName,
}

pub(super) async fn replicate(
    app: &App,
    client: &Client,
    args: ReplicateArgs,
) -> Result<(), CliError> {
    let policy = read_first_policy(args.policy.as_deref())?;
    let request = ReplicateKeyRequest {
        key_id: args.key.resolve(app, client).await?,
        replica_region: args.to.to_string(),
        policy,
        bypass_policy_lockout_safety_check: args.bypass_lockout_check,
        description: args.description.unwrap_or_default(),
        tags: tags(args.tags),
    };
    let reply = app.wait("replicating", client.replicate_key(request)).await?;
    show_metadata(app, &reply.map(|response| response.replica_key_metadata))
}

pub(super) async fn set_primary(
    app: &App,
    client: &Client,
    args: SetPrimaryArgs,
) -> Result<(), CliError> {
    let (reader, to) = (app.client_without_request_id()?, args.to.to_string());
    let before = app.wait("waiting for the cluster", describe(&reader, args.key.name())).await?;
    let key = before.value.as_ref().ok_or(CliError::Protocol("the key is missing"))?;
    match Copies::of(key) {
        Some(copies) if copies.primary() == to => return show_metadata(app, &before),
        // At a replica, the same call would be a promotion.
        Some(copies) if copies.is_replica() => {
            let primary = printable(copies.primary());
            return Err(CliError::NotDone(format!(
                "the primary key is in {primary}; run this command there. If {primary} is lost, see `conclave key promote --help`"
            )));
        }
        _ => {}
    }
    update_primary(app, client, &key.arn, to).await
}

/// Calls UpdatePrimaryRegion, and prints the key afterwards.
pub(super) async fn update_primary(
    app: &App,
    client: &Client,
    arn: &str,
    primary_region: String,
) -> Result<(), CliError> {
    let request = UpdatePrimaryRegionRequest { key_id: arn.to_owned(), primary_region };
    let reply = app.wait("changing the primary", client.update_primary_region(request)).await?;
    let reader = app.client_without_request_id()?;
    let after = app.wait("waiting for the cluster", describe_key(&reader, arn)).await;
    let key = after.map_err(|error| {
        CliError::NotDone(format!("the primary has changed, but the key cannot be shown: {error}"))
    })?;

    show_metadata(app, &reply.map(|_| Some(key)))
}
