//! `conclave operator`: initializes the cluster, unseals and seals nodes, and replaces keys and
//! shares. The rotations, `prove`, `change-seal` and `unseal --all` use all endpoints, and
//! `approve` works offline. The other commands address the first endpoint.
//!
//! - The *domain key* encrypts the records of a *domain* (one Raft group), and the *root key* wraps
//!   the domain key.
//! - Each node stores a Shamir share of the root key. A *share epoch* is one numbered set of
//!   shares. A node with the root key is *open*; a node without keys is *sealed*.
//! - A node's *seal* protects the node's share on disk: an HSM (`pkcs11`), or the operator key
//!   (`operator`). People hold Shamir shares of the operator key, the *operator shares*.
//! - A *start code*, read on a node's machine, authenticates the node's process before a command
//!   sends or receives operator shares.

mod aftermath;
pub(crate) mod approvals;
mod clock_warning;
pub(crate) mod deal;
mod init;
mod prove;
mod recipient;
pub(crate) mod shares;
mod unseal;
mod unseal_all;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use conclave_proto::NodeState;
use conclave_proto::v1::{
    ChangeSealRequest, RecoveredNode, RotateDomainKeyRequest, RotateRootRequest,
    RotateRootResponse, SealRequest,
};
use conclave_seal::kms::KmsKeyArn;
use serde_json::json;

use self::{
    approvals::{ApprovalArgs, ApproveArgs, SEALS, approve, change_seal, parse_seal},
    deal::DealArgs,
    init::InitArgs,
    shares::read_or_prompt,
};
use crate::{
    app::App,
    commands::status,
    error::CliError,
    output::{printable, with_meta},
    start_codes::StartCodes,
};

#[derive(Debug, Subcommand)]
pub(crate) enum OperatorCommand {
    /// Initialize a new cluster and write the operator shares.
    Init(InitArgs),
    /// Unseal the node at the first endpoint with operator shares.
    Unseal {
        /// A file with one share; repeat for several. By default, the command prompts for shares.
        #[arg(long = "share-file", value_name = "FILE")]
        share_files: Vec<PathBuf>,
        /// Unseal every sealed node among the endpoints whose start code is given.
        #[arg(long)]
        all: bool,
        #[command(flatten)]
        start_codes: StartCodes,
    },
    /// Prove that you still have your operator share. The share stays on this machine.
    Prove {
        /// The file with your share; repeat if you hold several. By default, the command prompts.
        #[arg(long = "share-file", value_name = "FILE")]
        share_files: Vec<PathBuf>,
    },
    /// Approve an action with your operator share, for the person who runs the command.
    Approve(Box<ApproveArgs>),
    /// Seal the node at the first endpoint.
    ///
    /// The node wipes its keys from memory and stops participating. A node with an HSM also stays
    /// sealed, until a restart or `conclave operator unseal`.
    Seal,
    /// Move a node's share to another seal. Needs the approval of k operators.
    ///
    /// First set the seal in the node's configuration, restart the node, and let the node open.
    ChangeSeal {
        /// The name of the node.
        name: String,
        /// The new seal. A node with the seal pkcs11, kms or file opens without operators.
        #[arg(long, value_name = "SEAL", value_parser = SEALS)]
        to: String,
        /// The node's key, for the seal kms. The owner of the key can open the node's share.
        #[arg(long, value_name = "ARN")]
        kms_key: Option<KmsKeyArn>,
        #[command(flatten)]
        approvals: ApprovalArgs,
    },
    /// Generate a new root key and give each node a new node share.
    RotateRoot,
    /// Replace the operator shares. Needs the approval of k current shares.
    Deal {
        #[command(flatten)]
        args: DealArgs,
        /// Also replace the key that signs the audit log. Auditors then need the printed key.
        #[arg(long)]
        new_audit_key: bool,
    },
    /// Open a node with operator shares alone, when the node shares are lost.
    ///
    /// Afterwards, create new node shares with `conclave operator rotate-root`.
    Recover(RecoverArgs),
    /// Rotate the domain key. Records are re-encrypted in the background.
    ///
    /// This erases no destroyed key, because old files have their own copy of the old domain key.
    /// `conclave key tombstone` shows the erasure of a key.
    RotateDomainKey,
    /// Show the state of the node at the first endpoint.
    Status,
}

#[derive(Debug, Args)]
pub(crate) struct RecoverArgs {
    /// A file with one share; repeat for k shares. By default, the command prompts for shares.
    #[arg(long = "share-file", value_name = "FILE")]
    share_files: Vec<PathBuf>,
    #[command(flatten)]
    start_codes: StartCodes,
}

pub(crate) async fn run(app: &App, command: OperatorCommand) -> Result<(), CliError> {
    // `approve` works offline, without endpoints and certificates.
    let connect = || app.client().map(|client| client.at_first().with_retries(true));
    match command {
        OperatorCommand::Init(args) => init::run(app, &connect()?, args).await,
        OperatorCommand::Prove { share_files } => prove::run(app, &share_files).await,
        OperatorCommand::Unseal { share_files, all: true, start_codes } => {
            unseal_all::run(app, &share_files, &start_codes).await
        }
        OperatorCommand::Unseal { share_files, all: false, start_codes } => {
            let client = connect()?;
            let start_key = app.wait("waiting for the cluster", start_codes.check(&client)).await?;
            unseal::run(app, &client, &start_key, &share_files).await
        }
        OperatorCommand::Approve(args) => approve(app, &args),
        OperatorCommand::Seal => {
            let reply = app.wait("sealing", connect()?.seal(SealRequest {})).await?;
            app.show(&with_meta(json!({ "state": "sealed" }), &reply), |out| {
                writeln!(out, "{} is sealed; the other nodes continue", reply.endpoint)
            })
        }
        OperatorCommand::ChangeSeal { name, to, kms_key, approvals } => {
            let seal = parse_seal(&to, kms_key.as_ref())?;
            let approvals = approvals.collect_for(&[change_seal(&name, &seal)])?;
            let request =
                ChangeSealRequest { name: name.clone(), seal: seal.to_string(), approvals };
            let reply = app.wait("approving", app.client()?.change_seal(request)).await?;
            app.show(&with_meta(json!({ "node": name, "seal": to }), &reply), |out| {
                writeln!(
                    out,
                    "{name} moves its share to the seal {to}.\n\
                     Next: check that `conclave status` shows the new seal"
                )
            })
        }
        OperatorCommand::Deal { args, new_audit_key } => {
            deal::run(app, &connect()?, &args, None, new_audit_key).await
        }
        OperatorCommand::Recover(RecoverArgs { share_files, start_codes }) => {
            let client = connect()?;
            let start_key = app.wait("waiting for the cluster", start_codes.check(&client)).await?;
            clock_warning::warn_of_wrong_clock(app, &client, share_files.is_empty()).await;
            let shares = read_or_prompt(app, &share_files)?;
            let reply = app.wait("recovering", start_key.recover(&client, &shares)).await?;
            let RecoveredNode { state, share_epoch, alone, clients_held, .. } = &reply.value;
            let RecoveredNode { restoring_keys, restored_keys, skipped_keys, .. } = &reply.value;
            let json = json!({
                "state": state,
                "share_epoch": share_epoch,
                "alone": alone,
                "clients_held": clients_held,
                "restoring_keys": restoring_keys,
                "restored_keys": restored_keys,
                "restored_stored_keys": reply.value.restored_stored_keys,
                "skipped_keys": skipped_keys,
                "lost_aliases": reply.value.lost_aliases,
            });
            let next = match alone {
                true => {
                    "The node serves all keys, and is the only member. The operator shares stay valid.\n\
                     The recovery has also rotated the root key.\nNext: `conclave node add` \
                     grows the domain again, and `conclave audit verify` checks its history"
                }
                false if state != NodeState::Open.as_str() => {
                    "The node has the root key, and waits until a majority of the nodes is open.\n\
                     Next: run this command for another node"
                }
                false => {
                    "Next, if a node has lost its share: `conclave operator rotate-root` gives new \
                     node shares to all nodes, each under the seal it is configured with"
                }
            };
            app.show(&with_meta(json, &reply), |out| {
                writeln!(out, "{}: {}\n{next}", reply.endpoint, printable(state))?;
                write!(out, "{}", aftermath::describe_key_restore(&reply.value))?;
                if *alone {
                    writeln!(out, "\n{}", aftermath::AFTER_RECOVERY)?;
                    writeln!(out, "{}", aftermath::ENDED_CREDENTIALS)?;
                }
                if *clients_held {
                    writeln!(out, "{}", status::HOLD_ADVICE)?;
                }
                Ok(())
            })
        }
        OperatorCommand::RotateRoot => {
            let client = app.client()?;
            let reply =
                app.wait("rotating the root key", client.rotate_root(RotateRootRequest {})).await?;
            let RotateRootResponse { share_epoch, missing } = &reply.value;
            let json = json!({ "share_epoch": share_epoch, "missing": missing });
            app.show(&with_meta(json, &reply), |out| match missing.as_slice() {
                [] => writeln!(
                    out,
                    "Root key {share_epoch} is in use: all nodes have their new node shares"
                ),
                missing => writeln!(
                    out,
                    "Root key {share_epoch} is pending, and waits for {}. The old shares still work.\n\
                     Next: start and unseal each missing node. If you cannot wait, run `conclave \
                     node remove NAME`",
                    missing.join(", ")
                ),
            })
        }
        OperatorCommand::RotateDomainKey => rotate_domain_key(app).await,
        OperatorCommand::Status => status::fetch_and_show(app, &connect()?, true).await.map(drop),
    }
}

async fn rotate_domain_key(app: &App) -> Result<(), CliError> {
    let client = app.client()?;
    let request = RotateDomainKeyRequest {};
    let reply = app.wait("rotating", client.rotate_domain_key(request)).await?;
    let epoch = reply.value.domain_key;
    app.show(&with_meta(json!({ "domain_key": epoch }), &reply), |out| {
        writeln!(out, "Domain key {epoch} is in use.")?;
        writeln!(
            out,
            "The cluster now re-encrypts the stored keys, and then retires the old domain key. Older files and backups keep their copy of it."
        )?;
        writeln!(out, "`conclave status` shows the progress.")
    })
}
