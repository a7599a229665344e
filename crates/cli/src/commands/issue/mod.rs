//! `conclave pki issue`: gets the certificate of a node or a client from one of three signers.
//!
//! | signer | needs | file |
//! |---|---|---|
//! | the offline CA | `ca.key` | `offline_ca` |
//! | the issuing CA of a running domain | an operator, and the approvals of k share holders | `share_holders` |
//! | the issuing CA in a backup | k operator shares | `from_backup` |

mod args;
mod certificate_file;
pub(crate) mod checked_order;
#[cfg(target_os = "linux")]
mod from_backup;
mod offline_ca;
pub(crate) mod share_holders;

use clap::Subcommand;

use self::args::IssueArgs;
use super::pki::{self, OfflineCommand};
use crate::{app::App, error::CliError};

#[derive(Debug, Subcommand)]
pub(crate) enum PkiCommand {
    #[command(flatten)]
    Offline(OfflineCommand),
    /// Issue a certificate: NAME.pem, and NAME.key unless a request is given.
    ///
    /// The CA's key in --dir signs it. Without that key, k share holders can approve a --request, and
    /// the cluster's issuing CA signs it: run the command with --save-change and then with --approval,
    /// or with --share-file. An earlier NAME.pem is then kept as NAME.pem.1.
    #[command(display_order = 2)]
    Issue(Box<IssueArgs>),
}

impl PkiCommand {
    /// Whether the command computes the root key from operator shares.
    pub(crate) fn opens_backup(&self) -> bool {
        matches!(self, Self::Issue(args) if args.from.is_some())
    }
}

pub(crate) async fn run(app: &App, command: PkiCommand) -> Result<(), CliError> {
    let args = match command {
        PkiCommand::Offline(command) => return pki::run(app, command),
        PkiCommand::Issue(args) => args,
    };
    match &args.from {
        #[cfg(target_os = "linux")]
        Some(location) => from_backup::run(app, &args, location).await,
        #[cfg(not(target_os = "linux"))]
        Some(_) => Err(CliError::Usage(
            "--from needs Linux; run the command on a machine with Conclave's Linux package"
                .to_owned(),
        )),
        None if args.change.is_given() => share_holders::run(app, &args).await,
        None => offline_ca::run(app, &args),
    }
}
