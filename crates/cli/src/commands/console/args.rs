//! The options of `conclave console`.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::Args;
use conclave_console::Origin;

#[derive(Debug, Args)]
pub(crate) struct ConsoleArgs {
    /// The address to serve. With port 0, any free port is taken. Only a team console with
    /// --tls-cert may leave loopback.
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:0")]
    pub(super) listen: SocketAddr,
    /// The directory in which the console writes and finds the reports of drills.
    #[arg(long, value_name = "DIR", default_value = ".", conflicts_with = "oidc_issuer")]
    pub(super) report_dir: PathBuf,
    /// Stop at the end of standard input, so that the console cannot outlive `conclave dev`.
    #[arg(long, hide = true)]
    pub(super) until_stdin_ends: bool,
    #[command(flatten)]
    pub(super) team: Box<TeamArgs>,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Options for a team")]
pub(super) struct TeamArgs {
    /// Sign people in at this OpenID provider, and use no certificate. The endpoints must be SigV4
    /// listeners.
    #[arg(long, value_name = "URL", requires_all = ["oidc_client_id", "roles", "public_url", "listen"])]
    pub(super) oidc_issuer: Option<String>,
    /// The console's client id at the provider.
    #[arg(long, value_name = "ID", requires = "oidc_issuer")]
    pub(super) oidc_client_id: Option<String>,
    /// A private file with the client secret, unless the console is a public client.
    #[arg(long, value_name = "FILE", requires = "oidc_issuer")]
    pub(super) oidc_client_secret_file: Option<PathBuf>,
    /// The provider's CA; by default, the CAs of the system.
    #[arg(long, value_name = "FILE", requires = "oidc_issuer")]
    pub(super) oidc_ca: Option<PathBuf>,
    /// A scope besides openid, such as groups; repeat for several.
    #[arg(long = "oidc-scope", value_name = "SCOPE", requires = "oidc_issuer")]
    pub(super) oidc_scopes: Vec<String>,
    /// A role to offer at the sign-in; repeat for several. The role must trust the person.
    /// A role of a further account needs its ARN.
    #[arg(long = "role", value_name = "ROLE", requires = "oidc_issuer")]
    pub(super) roles: Vec<String>,
    /// The address that people open. Register URL/callback at the provider.
    #[arg(long, value_name = "URL", requires = "oidc_issuer")]
    pub(super) public_url: Option<Origin>,
    /// The certificate for the public URL, unless a proxy on this machine ends TLS.
    #[arg(long, value_name = "FILE", requires_all = ["oidc_issuer", "tls_key"])]
    pub(super) tls_cert: Option<PathBuf>,
    /// The private key of --tls-cert.
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    pub(super) tls_key: Option<PathBuf>,
}
