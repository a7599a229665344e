//! `conclave key`: creates keys and manages their life cycle.

mod create;
mod import;
mod import_transit;
mod jwks;
mod jwt;
mod labels;
mod list;
mod policy;
mod promote;
mod replicate;
mod rotation;
mod search;
mod show;
mod signing;
mod tombstone;

use clap::Subcommand;
use conclave_proto::v1::{
    CancelKeyDeletionRequest, DisableKeyRequest, EnableKeyRequest, GetKeyTombstoneRequest,
    ScheduleKeyDeletionRequest,
};

use self::import::{DeleteMaterialArgs, ImportArgs};
use self::policy::KeyPolicyCommand;

use self::rotation::RotationCommand;
use self::show::{describe, show_change, show_deletion, show_metadata};
use self::signing::{MacArgs, PublicKeyArgs, SignArgs, SignatureInput, SignatureOutput};
use crate::time::{DAY, count_of};
use crate::{app::App, commands::answers, error::CliError, key_arg::KeyArg, values::Pair};

#[derive(Debug, Subcommand)]
pub(crate) enum KeyCommand {
    /// Create a key.
    Create(create::CreateArgs),
    /// List keys with their aliases, state and description.
    List(list::ListArgs),
    /// List keys with their age, rotation, last use and residency.
    Inventory(answers::CsvArg),
    /// List who can use a key, now or after one call: by which statement, role, grant or trust, and under which conditions.
    WhoCan(answers::keys::WhoCanArgs),
    /// Show the details of a key.
    Describe(KeyArg),
    /// Enable a disabled key.
    Enable(KeyArg),
    /// Disable a key. Takes effect on all nodes at once.
    Disable(KeyArg),
    /// Rotate a key now. Older versions still decrypt.
    ///
    /// The new version of a replicated key becomes current when every copy has stored it.
    Rotate(KeyArg),
    /// Copy a multi-region key to a linked domain.
    ///
    /// The replica has the same id and material. As in AWS KMS, it gets none of the primary's
    /// aliases, tags, description and policy.
    Replicate(replicate::ReplicateArgs),
    /// Make a replica the primary key. Run the command in the domain of the present primary.
    SetPrimary(replicate::SetPrimaryArgs),
    /// Make this domain's replica the primary key, after the loss of the primary.
    ///
    /// First run `conclave link remove` for the lost domain; see docs/guides/lose-a-domain.md.
    Promote(promote::PromoteArgs),
    /// Import material into a key from `key create --external`.
    Import(ImportArgs),
    /// Import a transit key with all its versions from a running Vault or OpenBao.
    ///
    /// The material stays wrapped on its way. Needs the roles key-administrator, key-importer and
    /// key-user. After an interruption, run the same command again.
    ImportTransit(Box<import_transit::ImportTransitArgs>),
    /// Delete imported material. The key is unusable until the same material is imported again.
    DeleteMaterial(DeleteMaterialArgs),
    /// Schedule the deletion of a key. The key is unusable during the waiting period.
    ///
    /// The key is then destroyed, but the nodes' files and the backups keep copies until its
    /// erasure. The output has both dates.
    ScheduleDeletion {
        #[command(flatten)]
        key: KeyArg,
        /// The waiting period, 7 to 30 days.
        #[arg(long, value_parser = count_of::<i32>(DAY, 7..=30))]
        days: i32,
    },
    /// Cancel a scheduled deletion. The key stays disabled.
    CancelDeletion(KeyArg),
    /// Show when a key was destroyed, and how far its erasure has come. Needs the id or ARN.
    ///
    /// Until the erasure, the nodes' files and the backups may hold the key. Afterwards, the output
    /// has the command for a receipt.
    #[command(mut_args(tombstone::describe_key_argument))]
    Tombstone(KeyArg),
    /// Manage automatic rotation, and list key versions.
    #[command(subcommand)]
    Rotation(RotationCommand),
    /// Print the public key of a key pair, or a JWK set of several keys.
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

pub(crate) async fn run(app: &App, command: KeyCommand) -> Result<(), CliError> {
    let client = app.client()?;
    match command {
        KeyCommand::Create(args) => create::run(app, &client, args).await,
        KeyCommand::Inventory(format) => answers::keys::inventory(app, &format).await,
        KeyCommand::WhoCan(args) => answers::keys::who_can(app, args).await,
        KeyCommand::List(args) => list::run(app, &client, &args).await,
        KeyCommand::Describe(key) => show_metadata(
            app,
            &app.wait("waiting for the cluster", describe(&client, key.name())).await?,
        ),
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
        KeyCommand::Rotate(key) => rotation::rotate(app, &client, key).await,
        KeyCommand::Replicate(args) => replicate::replicate(app, &client, args).await,
        KeyCommand::SetPrimary(args) => replicate::set_primary(app, &client, args).await,
        KeyCommand::Promote(args) => promote::run(app, &client, args).await,
        KeyCommand::ImportTransit(args) => import_transit::run(app, *args).await,
        KeyCommand::Import(args) => import::import(app, args).await,
        KeyCommand::DeleteMaterial(args) => import::delete(app, args).await,
        KeyCommand::ScheduleDeletion { key, days } => {
            let key_id = key.resolve(app, &client).await?;
            let call = client.schedule_key_deletion(ScheduleKeyDeletionRequest {
                key_id,
                pending_window_in_days: Some(days),
            });
            let reply = app.wait("scheduling", call).await?.map(|response| response.key);
            show_deletion(app, &reply)?;
            if let Some(parent) = &reply.value {
                super::stored_key::warn_of_deletion(app, parent).await;
            }
            Ok(())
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
            tombstone::show(app, &app.wait("waiting for the cluster", call).await?)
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
