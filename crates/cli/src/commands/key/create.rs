//! `conclave key create`.

use std::path::PathBuf;

use clap::Args;
use conclave_analysis::key_stores::origin_in_store;
use conclave_client::Client;
use conclave_kms::{AwsEnum, KeySpec, KeyUsage};
use conclave_proto::v1::{CreateKeyRequest, EnableKeyRotationRequest};

use super::show::{describe, show_metadata};
use super::{policy::read_first_policy, rotation::PERIOD_DAYS};
use crate::{
    app::App,
    commands::principal::warn_of_unknown_names,
    error::CliError,
    key_arg::parse_alias,
    time::{DAY, count_of},
    values::{Pair, tags},
};

#[derive(Debug, Args)]
pub(crate) struct CreateArgs {
    /// An alias for the key, with or without `alias/`.
    #[arg(long, value_parser = parse_alias)]
    alias: Option<String>,
    /// The AWS KMS key spec, such as RSA_2048 or HMAC_256; SYMMETRIC_DEFAULT by default.
    #[arg(long, value_name = "SPEC")]
    spec: Option<String>,
    /// The AWS KMS key usage, such as SIGN_VERIFY. Required except for the default spec.
    #[arg(long, value_name = "USAGE")]
    usage: Option<String>,
    /// Create the key without material, for `key import`.
    #[arg(long)]
    external: bool,
    /// Create a key that `key replicate` can copy to linked domains. Cannot change later.
    #[arg(long)]
    multi_region: bool,
    /// Make every use of the key need this key store; see `conclave hsm connect`. Cannot change later.
    #[arg(long, value_name = "STORE", conflicts_with_all = ["external", "multi_region"])]
    hsm: Option<String>,
    /// With --hsm: an existing pair in the store, or a secret for this key alone. By default, a
    /// symmetric key uses the store's default secret.
    #[arg(long, value_name = "NAME", requires = "hsm")]
    hsm_key: Option<String>,
    /// A description of the key.
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// A tag; repeat for several.
    #[arg(long = "tag", value_name = "NAME=VALUE")]
    tags: Vec<Pair>,
    /// The key policy. The default key policy leaves the decision to the roles.
    #[arg(long, value_name = "FILE")]
    policy: Option<PathBuf>,
    /// Rotate the key automatically, every 90 to 2560 days.
    #[arg(long, value_name = "DAYS", conflicts_with = "external")]
    #[arg(value_parser = count_of::<i32>(DAY, PERIOD_DAYS))]
    rotation_days: Option<i32>,
}

pub(super) async fn run(app: &App, client: &Client, args: CreateArgs) -> Result<(), CliError> {
    let is_symmetric = args.spec.as_deref().is_none_or(|it| it == KeySpec::SymmetricDefault.name());
    if args.rotation_days.is_some() && !is_symmetric {
        let message = "only a symmetric encryption key rotates; leave out --rotation-days";
        return Err(CliError::Usage(message.to_owned()));
    }
    let is_signing = args.usage.as_deref() == Some(KeyUsage::SignVerify.name());
    if args.hsm.is_some() && args.hsm_key.is_none() && is_signing {
        let message = "Conclave creates nothing in a key store; name an existing pair with --hsm-key, for example one from `conclave hsm create-key`";
        return Err(CliError::Usage(message.to_owned()));
    }
    let origin = match &args.hsm {
        Some(_) => origin_in_store(args.hsm_key.is_some()),
        None if args.external => "EXTERNAL",
        None => "",
    };
    let request = CreateKeyRequest {
        policy: read_first_policy(args.policy.as_deref())?,
        description: args.description.unwrap_or_default(),
        tags: tags(args.tags),
        alias: args.alias.unwrap_or_default(),
        key_spec: args.spec.unwrap_or_default(),
        key_usage: args.usage.unwrap_or_default(),
        origin: origin.to_owned(),
        custom_key_store_id: args.hsm.clone().unwrap_or_default(),
        xks_key_id: args.hsm_key.unwrap_or_default(),
        multi_region: args.multi_region,
        ..CreateKeyRequest::default()
    };
    let reply = app.wait("creating the key", client.create_key(request)).await?;
    warn_of_unknown_names(app, &reply.value.unknown_names).await;
    if let Some((key, days)) = reply.value.key_metadata.as_ref().zip(args.rotation_days) {
        enable_rotation(app, &key.key_id, days).await?;
    }
    let mut reply = reply.map(|response| response.key_metadata);
    if let Some((key, store)) = reply.value.as_mut().zip(args.hsm) {
        // Only DescribeKey has the objects, and the key's policy may deny it to the creator.
        let described = describe(&app.client_without_request_id()?, key.key_id.clone()).await;
        match described.map(|described| described.value) {
            Ok(Some(described)) => {
                key.key_store = described.key_store;
                key.key_store_objects = described.key_store_objects;
            }
            _ => key.key_store = store,
        }
    }
    show_metadata(app, &reply)
}

/// As in AWS KMS, rotation needs a second call, which can fail alone.
async fn enable_rotation(app: &App, key_id: &str, days: i32) -> Result<(), CliError> {
    let client = app.client_without_request_id()?;
    let request =
        EnableKeyRotationRequest { key_id: key_id.to_owned(), rotation_period_in_days: Some(days) };
    match app.wait("turning rotation on", client.enable_key_rotation(request)).await {
        Ok(_) => Ok(()),
        Err(error) => Err(CliError::NotDone(format!(
            "the key {key_id} is created, but still needs `conclave key rotation enable {key_id} --days {days}`: {error}"
        ))),
    }
}
