//! The options that every command accepts.

use std::path::PathBuf;

use clap::Args;
use conclave_client::RequestId;
use conclave_pki::domain::DomainId;

use crate::output::Format;

#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Global options")]
pub(crate) struct GlobalOptions {
    /// API addresses of the nodes, comma-separated (https://HOST:PORT).
    #[arg(long, env = "CONCLAVE_ENDPOINTS", global = true, value_name = "URL,…")]
    pub(crate) endpoints: Option<String>,
    /// The domain id from `operator init`. Only open nodes of the domain get requests.
    #[arg(long, env = "CONCLAVE_DOMAIN", global = true, value_name = "ID")]
    pub(crate) domain_id: Option<DomainId>,
    /// A file that remembers recoveries and promotions, so that no later run uses the old nodes.
    #[arg(long, env = "CONCLAVE_RECOVERY_FILE", global = true, value_name = "FILE")]
    pub(crate) recovery_file: Option<PathBuf>,
    /// The cluster's CA certificate.
    #[arg(long, env = "CONCLAVE_CA_CERT", global = true, value_name = "FILE")]
    pub(crate) ca_cert: Option<PathBuf>,
    /// The client certificate, which identifies the principal.
    #[arg(long, env = "CONCLAVE_CLIENT_CERT", global = true, value_name = "FILE")]
    pub(crate) client_cert: Option<PathBuf>,
    /// The private key of the client certificate.
    #[arg(long, env = "CONCLAVE_CLIENT_KEY", global = true, value_name = "FILE")]
    pub(crate) client_key: Option<PathBuf>,
    /// The audit verifier key from `operator init` (NAME+ID+BASE64).
    #[arg(long, env = "CONCLAVE_AUDIT_KEY", global = true, value_name = "KEY")]
    pub(crate) audit_key: Option<String>,
    /// The format of results and errors.
    #[arg(long, global = true, value_enum, default_value_t = Format::Table)]
    pub(crate) output: Format,
    /// The timeout of a call, including retries.
    #[arg(long, global = true, value_name = "SECONDS", default_value_t = 30,
          value_parser = clap::value_parser!(u64).range(1..=3600))]
    pub(crate) timeout: u64,
    /// The request id, to repeat a request whose outcome is unknown; random by default.
    #[arg(long, global = true, value_name = "ID")]
    pub(crate) request_id: Option<RequestId>,
}
