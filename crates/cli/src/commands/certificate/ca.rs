//! `conclave certificate ca`: the life cycle of the issuing CA.

use std::path::{Path, PathBuf};

use clap::Subcommand;
use conclave_pki::check_ca_chain;
use conclave_pki::issuing::IssuingChain;
use conclave_proto::v1::{
    CreateIssuingCaRequest, EnableIssuingCaRequest, GetIssuingCaRequest, RetireIssuingCaRequest,
};
use conclave_seal::approval::Action;
use serde_json::json;

use crate::app::App;
use crate::commands::operator::approvals::ApprovalArgs;
use crate::commands::pki::ca_terms::{LifetimeArgs, describe_lifetimes};
use crate::error::CliError;
use crate::files::{self, AtomicFile};
use crate::output::{lines, or_dash, with_meta};
use crate::time::{duration, utc};

#[derive(Debug, Subcommand)]
pub(crate) enum CaCommand {
    /// Let the domain generate the key of its next CA, and write the request for the offline root.
    ///
    /// The key never leaves the domain. Until `enable`, each repetition writes a request for the same key.
    Request {
        /// The file to write.
        #[arg(long, value_name = "FILE", default_value = "issuing-ca.csr")]
        out: PathBuf,
    },
    /// Start or replace the CA, or change the lifetimes. Needs the approval of k operators.
    Enable {
        /// The certificate from `conclave pki sign-ca`, followed by any intermediates.
        #[arg(long = "in", value_name = "FILE")]
        file: PathBuf,
        #[command(flatten)]
        lifetimes: LifetimeArgs,
        #[command(flatten)]
        approvals: ApprovalArgs,
    },
    /// Show the state, the end and the lifetimes of the CA.
    Status,
    /// Delete the key of the CA. Its certificates stay valid until they expire, but nothing renews them.
    Retire {
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
}

pub(super) async fn run(app: &App, command: CaCommand) -> Result<(), CliError> {
    match command {
        CaCommand::Request { out } => request(app, &out).await,
        CaCommand::Enable { file, lifetimes, approvals } => {
            enable(app, &file, &lifetimes, &approvals).await
        }
        CaCommand::Status => status(app).await,
        CaCommand::Retire { yes } => retire(app, yes).await,
    }
}

async fn request(app: &App, path: &Path) -> Result<(), CliError> {
    let client = app.client()?;
    // An older request is worthless, but a mistyped path may name a certificate or a key.
    let is_request = |text: &str| text.starts_with("-----BEGIN CERTIFICATE REQUEST-----");
    if !(path.is_file() && is_request(&files::read_pem_text(path)?)) {
        files::require_absent(path)?;
    }
    let mut file = AtomicFile::create(path, files::PUBLIC)?;
    let call = client.create_issuing_ca(CreateIssuingCaRequest {});
    let reply = app.wait("generating the key", call).await?;
    file.write(reply.value.request_pem.as_bytes())?;
    file.commit()?;
    app.show(&with_meta(json!({ "request": path }), &reply), |out| {
        let path = path.display();
        writeln!(out, "{path}  goes to the machine with the CA key")?;
        writeln!(out, "Next, there: conclave pki sign-ca --request {path} --dir DIR")
    })
}

async fn enable(
    app: &App,
    path: &Path,
    lifetimes: &LifetimeArgs,
    approvals: &ApprovalArgs,
) -> Result<(), CliError> {
    let (client, (chain, terms)) = (app.client()?, lifetimes.read_terms(path)?);
    let (chain_pem, ca_file) = (chain.to_pem(), files::read_pem(&app.tls_files()?.ca)?);
    check_ca_chain(&ca_file, &chain_pem, terms.node_lifetime_seconds != 0)
        .map_err(|error| CliError::Usage(format!("{}: {error}", path.display())))?;
    let request = EnableIssuingCaRequest {
        chain_pem,
        client_lifetime_seconds: terms.client_lifetime_seconds,
        node_lifetime_seconds: terms.node_lifetime_seconds,
        approvals: approvals.collect_for(&[Action::EnableIssuingCa(terms.clone())])?,
    };
    let reply = app.wait("enabling the CA", client.enable_issuing_ca(request)).await?;
    let json = json!({
        "state": "active",
        "sha256_fingerprint": hex::encode(chain.fingerprint()),
        "client_lifetime_seconds": terms.client_lifetime_seconds,
        "node_lifetime_seconds": terms.node_lifetime_seconds,
    });
    app.show(&with_meta(json, &reply), |out| {
        writeln!(out, "The issuing CA is active. It renews {}.", describe_lifetimes(&terms))
    })
}

async fn status(app: &App) -> Result<(), CliError> {
    let client = app.client()?;
    let call = client.get_issuing_ca(GetIssuingCaRequest {});
    let ca = app.wait("waiting for the cluster", call).await?.value;
    let chain = IssuingChain::parse(&ca.chain_pem).ok();
    let fingerprint = chain.map(|chain| hex::encode(chain.fingerprint()));
    let time = |ms: u64| (ms != 0).then(|| utc(ms));
    let json = json!({
        "state": ca.state,
        "has_pending_key": ca.has_pending_key,
        "sha256_fingerprint": fingerprint,
        "not_after": time(ca.not_after_ms),
        "changed": time(ca.changed_ms),
        "client_lifetime_seconds": ca.client_lifetime_seconds,
        "node_lifetime_seconds": ca.node_lifetime_seconds,
        "chain_pem": ca.chain_pem,
    });
    let lifetime = |seconds| match seconds {
        1.. if ca.state == "active" => duration(seconds),
        _ => "not renewed".to_owned(),
    };
    let next_key =
        if ca.has_pending_key { "waits for `conclave certificate ca enable`" } else { "-" };
    let text = lines([
        ("state", ca.state.clone()),
        ("since", utc(ca.changed_ms)),
        ("valid until", utc(ca.not_after_ms)),
        ("sha256", or_dash(&fingerprint.unwrap_or_default())),
        ("clients", lifetime(ca.client_lifetime_seconds)),
        ("nodes", lifetime(ca.node_lifetime_seconds)),
        ("next key", next_key.to_owned()),
    ]);
    app.show(&json, |out| write!(out, "{text}"))
}

async fn retire(app: &App, is_confirmed: bool) -> Result<(), CliError> {
    let client = app.client()?;
    if !is_confirmed {
        let text =
            "Renewals and enrolments stop. A new CA needs the offline root and k operators.\n";
        app.show_for_review(text, true)?;
        app.confirm("Retire the issuing CA?")?;
    }
    let reply = app.wait("retiring", client.retire_issuing_ca(RetireIssuingCaRequest {})).await?;
    app.show(&with_meta(json!({ "state": "retired" }), &reply), |out| {
        writeln!(out, "The issuing CA is retired. Its certificates work until they expire.")?;
        writeln!(out, "Next: `conclave certificate list` shows how much time is left.")
    })
}
