//! `conclave certificate`: the inventory, revocation, renewal, enrolment and the issuing CA.
//! `conclave pki` has the commands that use the offline root.

mod ca;
mod enrol;
pub(crate) mod enrolments;
pub(crate) mod list;
mod renew;
mod revoke;
mod token;
pub(crate) mod token_file;

use clap::Subcommand;

use crate::{app::App, error::CliError};

#[derive(Debug, Subcommand)]
pub(crate) enum CertificateCommand {
    /// List the certificates that the domain has seen or issued, the earliest expiry first.
    List(list::ListArgs),
    /// Stop a certificate on all nodes, with all certificates that were renewed from it.
    ///
    /// The access keys that these certificates have made are deleted. The principal keeps its name
    /// and its roles. The principals that it has enrolled are listed, and keep working. A revocation
    /// cannot be undone.
    Revoke(revoke::RevokeArgs),
    /// Replace your certificate and your key by new ones from the issuing CA.
    Renew(renew::RenewArgs),
    /// Write a token file, with which a person or a machine gets a certificate.
    ///
    /// If the token needs approvals, the first call opens an approval request. After the approvals,
    /// run the same command again.
    Token(token::TokenArgs),
    /// Turn a token file into a key and a certificate. Needs no other setting.
    #[command(visible_alias = "enroll")]
    Enrol(enrol::EnrolArgs),
    /// Manage the issuing CA, with which the domain renews certificates.
    ///
    /// To create or replace the CA, run `certificate ca request`, then `pki sign-ca` with the
    /// offline root, and then `certificate ca enable`.
    #[command(subcommand)]
    Ca(ca::CaCommand),
}

pub(crate) async fn run(app: &App, command: CertificateCommand) -> Result<(), CliError> {
    match command {
        CertificateCommand::List(args) => list::run(app, &args).await,
        CertificateCommand::Revoke(args) => revoke::run(app, args).await,
        CertificateCommand::Renew(args) => renew::run(app, &args).await,
        CertificateCommand::Token(args) => token::run(app, args).await,
        CertificateCommand::Enrol(args) => enrol::run(app, &args).await,
        CertificateCommand::Ca(command) => ca::run(app, command).await,
    }
}
