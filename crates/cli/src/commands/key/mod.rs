//! `conclave key`: creates keys and manages their life cycle.

mod import;
mod labels;
mod list;
mod policy;
mod rotation;
mod signing;

use clap::{Args, Subcommand};
use conclave_client::Reply;
use conclave_proto::v1::{
    CancelKeyDeletionRequest, CreateKeyRequest, DescribeKeyRequest, DisableKeyRequest,
    EnableKeyRequest, GetKeyTombstoneRequest, GetKeyTombstoneResponse, KeyChange, KeyMetadata,
    RotateKeyOnDemandRequest, ScheduleKeyDeletionRequest,
};
use serde_json::{Value, json};

use self::import::{DeleteMaterialArgs, ImportArgs};
use self::policy::KeyPolicyCommand;

use self::rotation::RotationCommand;
use self::signing::{MacArgs, PublicKeyArgs, SignArgs, SignatureInput, SignatureOutput};
use crate::{
    app::App,
    error::CliError,
    key_arg::{KeyArg, parse_alias},
    output::{lines, or_dash, printable, with_meta},
    time::utc,
    values::{Pair, tags},
};

#[derive(Debug, Subcommand)]
pub(crate) enum KeyCommand {
    /// Create a key.
    Create(CreateArgs),
    /// List keys with their aliases, state and description.
    List(list::ListArgs),
    /// Show the details of a key.
    Describe(KeyArg),
    /// Enable a disabled key.
    Enable(KeyArg),
    /// Disable a key. Takes effect on all nodes at once.
    Disable(KeyArg),
    /// Rotate a key now. Older versions still decrypt.
    Rotate(KeyArg),
    /// Import material into a key from `key create --external`.
    Import(ImportArgs),
    /// Delete imported material. The key is unusable until the same material is imported again.
    DeleteMaterial(DeleteMaterialArgs),
    /// Schedule the deletion of a key. The key is unusable during the waiting period.
    ScheduleDeletion {
        #[command(flatten)]
        key: KeyArg,
        /// The waiting period, 7 to 30 days.
        #[arg(long, value_parser = clap::value_parser!(i32).range(7..=30))]
        days: i32,
    },
    /// Cancel a scheduled deletion. The key stays disabled.
    CancelDeletion(KeyArg),
    /// Show the record of a destroyed key. Needs the id or ARN.
    Tombstone(KeyArg),
    /// Manage automatic rotation, and list key versions.
    #[command(subcommand)]
    Rotation(RotationCommand),
    /// Print the public key of a key pair.
    PublicKey(PublicKeyArgs),
    /// Sign up to 4096 bytes, or a hash.
    Sign {
        #[command(flatten)]
        args: SignArgs,
        #[command(flatten)]
        output: SignatureOutput,
    },
    /// Verify a signature.
    Verify {
        #[command(flatten)]
        args: SignArgs,
        #[command(flatten)]
        input: SignatureInput,
    },
    /// Generate a MAC for up to 4096 bytes.
    Mac {
        #[command(flatten)]
        args: MacArgs,
        #[command(flatten)]
        output: SignatureOutput,
    },
    /// Verify a MAC.
    VerifyMac {
        #[command(flatten)]
        args: MacArgs,
        #[command(flatten)]
        input: SignatureInput,
    },
    /// Show or replace a key's policy.
    #[command(subcommand)]
    Policy(KeyPolicyCommand),
    /// Add tags to a key, or change their values.
    Tag {
        #[command(flatten)]
        key: KeyArg,
        /// A tag; repeat for several.
        #[arg(long = "tag", value_name = "NAME=VALUE", required = true)]
        tags: Vec<Pair>,
    },
    /// Remove tags from a key.
    Untag {
        #[command(flatten)]
        key: KeyArg,
        /// The name of a tag; repeat for several.
        #[arg(long = "tag", value_name = "NAME", required = true)]
        tags: Vec<String>,
    },
    /// List a key's tags.
    Tags(KeyArg),
    /// Replace the description of a key.
    UpdateDescription {
        #[command(flatten)]
        key: KeyArg,
        /// The new description. An empty text removes the description.
        #[arg(long, value_name = "TEXT")]
        description: String,
    },
}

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
    /// A description of the key.
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// A tag; repeat for several.
    #[arg(long = "tag", value_name = "NAME=VALUE")]
    tags: Vec<Pair>,
}

pub(crate) async fn run(app: &App, command: KeyCommand) -> Result<(), CliError> {
    let client = app.client()?;
    match command {
        KeyCommand::Create(args) => {
            let request = CreateKeyRequest {
                description: args.description.unwrap_or_default(),
                tags: tags(args.tags),
                alias: args.alias.unwrap_or_default(),
                key_spec: args.spec.unwrap_or_default(),
                key_usage: args.usage.unwrap_or_default(),
                origin: if args.external { "EXTERNAL" } else { "" }.to_owned(),
                ..CreateKeyRequest::default()
            };
            let reply = app.wait("creating the key", client.create_key(request)).await?;
            show_metadata(app, &reply.map(|response| response.key_metadata))
        }
        KeyCommand::List(args) => list::run(app, &client, &args).await,
        KeyCommand::Describe(key) => {
            let request = DescribeKeyRequest { key_id: key.name(), ..Default::default() };
            let call = client.describe_key(request);
            let reply = app.wait("waiting for the cluster", call).await?;
            show_metadata(app, &reply.map(|response| response.key_metadata))
        }
        KeyCommand::Enable(key) => {
            let key_id = key.resolve(app, &client).await?;
            let call = client.enable_key(EnableKeyRequest { key_id });
            let reply = app.wait("enabling", call).await?;
            show_change(app, &reply.map(|response| response.key))
        }
        KeyCommand::Disable(key) => {
            let key_id = key.resolve(app, &client).await?;
            let call = client.disable_key(DisableKeyRequest { key_id });
            let reply = app.wait("disabling", call).await?;
            show_change(app, &reply.map(|response| response.key))
        }
        KeyCommand::Rotate(key) => {
            let key_id = key.resolve(app, &client).await?;
            let call = client.rotate_key_on_demand(RotateKeyOnDemandRequest { key_id });
            let reply = app.wait("rotating", call).await?;
            show_change(app, &reply.map(|response| response.key))
        }
        KeyCommand::Import(args) => import::import(app, args).await,
        KeyCommand::DeleteMaterial(args) => import::delete(app, args).await,
        KeyCommand::ScheduleDeletion { key, days } => {
            let key_id = key.resolve(app, &client).await?;
            let call = client.schedule_key_deletion(ScheduleKeyDeletionRequest {
                key_id,
                pending_window_in_days: Some(days),
            });
            let reply = app.wait("scheduling", call).await?;
            show_change(app, &reply.map(|response| response.key))
        }
        KeyCommand::CancelDeletion(key) => {
            let key_id = key.resolve(app, &client).await?;
            let call = client.cancel_key_deletion(CancelKeyDeletionRequest { key_id });
            let reply = app.wait("cancelling", call).await?;
            show_change(app, &reply.map(|response| response.key))
        }
        KeyCommand::Tombstone(key) => {
            let key_id = key.resolve(app, &client).await?;
            let call = client.get_key_tombstone(GetKeyTombstoneRequest { key_id });
            show_tombstone(app, &app.wait("waiting for the cluster", call).await?)
        }
        KeyCommand::Rotation(command) => rotation::run(app, command).await,
        KeyCommand::PublicKey(args) => signing::public_key(app, args).await,
        KeyCommand::Sign { args, output } => signing::sign(app, args, output).await,
        KeyCommand::Verify { args, input } => signing::verify(app, args, input).await,
        KeyCommand::Mac { args, output } => signing::mac(app, args, output).await,
        KeyCommand::VerifyMac { args, input } => signing::verify_mac(app, args, input).await,
        KeyCommand::Policy(command) => policy::run(app, command).await,
        KeyCommand::Tag { key, tags } => {
            let key_id = key.resolve(app, &client).await?;
            labels::tag(app, &client, key_id, tags).await
        }
        KeyCommand::Untag { key, tags } => {
            let key_id = key.resolve(app, &client).await?;
            labels::untag(app, &client, key_id, tags).await
        }
        KeyCommand::Tags(key) => {
            let key_id = key.resolve(app, &client).await?;
            labels::list(app, &client, key_id).await
        }
        KeyCommand::UpdateDescription { key, description } => {
            let key_id = key.resolve(app, &client).await?;
            labels::update_description(app, &client, key_id, description).await
        }
    }
}

fn show_metadata(app: &App, reply: &Reply<Option<KeyMetadata>>) -> Result<(), CliError> {
    let key = reply.value.as_ref().ok_or(CliError::Protocol("the key is missing"))?;
    let tag_values: Vec<Value> =
        key.tags.iter().map(|tag| json!({ "key": tag.tag_key, "value": tag.tag_value })).collect();
    let algorithms = [
        &key.encryption_algorithms,
        &key.signing_algorithms,
        &key.mac_algorithms,
        &key.key_agreement_algorithms,
        &key.encapsulation_algorithms,
    ];
    let algorithms: Vec<&str> = algorithms.into_iter().flatten().map(String::as_str).collect();
    let json = json!({
        "key_id": key.key_id,
        "arn": key.arn,
        "state": key.key_state,
        "spec": key.key_spec,
        "usage": key.key_usage,
        "origin": key.origin,
        "algorithms": algorithms,
        "description": key.description,
        "created_ms": key.creation_date_ms,
        "deletion_ms": key.deletion_date_ms.unwrap_or_default(),
        "key_material_id": key.current_key_material_id,
        "expires_ms": key.valid_to_ms.unwrap_or_default(),
        "tags": tag_values,
        "aliases": key.aliases,
        "versions": key.versions,
        "residency_rules": key.residency_rules,
    });
    let tag_texts: Vec<String> =
        key.tags.iter().map(|tag| format!("{}={}", tag.tag_key, tag.tag_value)).collect();
    app.show(&with_meta(json, reply), |out| {
        let text = lines([
            ("key id", key.key_id.clone()),
            ("arn", key.arn.clone()),
            ("state", key.key_state.clone()),
            ("spec", key.key_spec.clone()),
            ("usage", key.key_usage.clone()),
            ("algorithms", algorithms.join(", ")),
            ("aliases", or_dash(&key.aliases.join(", "))),
            ("description", or_dash(&key.description)),
            ("tags", or_dash(&tag_texts.join(", "))),
            ("created", utc(key.creation_date_ms)),
            ("deletion", utc(key.deletion_date_ms.unwrap_or_default())),
            ("origin", key.origin.clone()),
            ("material expires", utc(key.valid_to_ms.unwrap_or_default())),
            ("versions", key.versions.to_string()),
        ]);
        write!(out, "{text}")?;
        match key.residency_rules.join(", ") {
            rules if rules.is_empty() => Ok(()),
            rules => writeln!(out, "{:<17} {}", "pinned by:", printable(&rules)),
        }
    })
}

/// Prints the *tombstone*, the record that remains of a destroyed key. Old logs and snapshots may
/// hold copies of the key, encrypted under a numbered *domain key*. Retiring the domain key removes
/// the domain key from the cluster.
fn show_tombstone(app: &App, reply: &Reply<GetKeyTombstoneResponse>) -> Result<(), CliError> {
    let response = &reply.value;
    let json = json!({
        "arn": response.key_id,
        "destroyed_ms": response.destroyed_date_ms,
        "domain_key": response.domain_key,
        "domain_key_retired": response.domain_key_retired,
    });
    app.show(&with_meta(json, reply), |out| {
        let copies = if response.domain_key_retired {
            "cannot be decrypted any more: the domain key is retired".to_owned()
        } else {
            format!("can be decrypted while domain key {} or older exists", response.domain_key)
        };
        let text = lines([
            ("arn", response.key_id.clone()),
            ("destroyed", utc(response.destroyed_date_ms)),
            ("copies", copies),
        ]);
        write!(out, "{text}")
    })
}

fn show_change(app: &App, reply: &Reply<Option<KeyChange>>) -> Result<(), CliError> {
    let key = reply.value.as_ref().ok_or(CliError::Protocol("the key is missing"))?;
    let deletion_ms = key.deletion_date_ms.unwrap_or_default();
    let json = json!({
        "key_id": key.key_id,
        "arn": key.arn,
        "state": key.key_state,
        "deletion_ms": deletion_ms,
        "versions": key.versions,
    });
    app.show(&with_meta(json, reply), |out| {
        let text = lines([
            ("key id", key.key_id.clone()),
            ("arn", key.arn.clone()),
            ("state", key.key_state.clone()),
            ("deletion", utc(deletion_ms)),
            ("versions", key.versions.to_string()),
        ]);
        write!(out, "{text}")
    })
}
