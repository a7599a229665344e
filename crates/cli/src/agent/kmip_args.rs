//! The flags of `conclave agent` for KMIP.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::Args;
use conclave_agent::kmip::TlsPaths;

use crate::key_arg::parse_key;

const KMIP: &str = "KMIP";

#[derive(Debug, Args)]
pub(super) struct KmipArgs {
    /// An address such as 192.0.2.7:5696, for KMIP 1.0 to 1.4 over TLS.
    #[arg(long, value_name = "IP:PORT", group = "address", help_heading = KMIP)]
    #[arg(requires_all = ["kmip_key", "kmip_tls_cert", "kmip_tls_key", "kmip_client"])]
    kmip_listen: Option<SocketAddr>,
    /// The symmetric key that encrypts the clients' stored keys: an id, an ARN or an alias. A
    /// running agent does not follow the alias to another key.
    #[arg(long, value_name = "KEY", requires = "kmip_listen", value_parser = parse_key, help_heading = KMIP)]
    kmip_key: Option<String>,
    /// The certificate chain for --kmip-listen, from any CA. The agent follows changes.
    #[arg(long, value_name = "FILE", requires = "kmip_listen", help_heading = KMIP)]
    kmip_tls_cert: Option<PathBuf>,
    /// The private key of that certificate.
    #[arg(long, value_name = "FILE", requires = "kmip_listen", help_heading = KMIP)]
    kmip_tls_key: Option<PathBuf>,
    /// A client's certificate, whose public key the agent admits, or a directory of such files;
    /// repeat for several. Deleting a file revokes its client.
    #[arg(long, value_name = "FILE", requires = "kmip_listen", help_heading = KMIP)]
    kmip_client: Vec<PathBuf>,
    /// Serve requests with a password or a device's credential, without checking it. The pinned
    /// certificate alone admits a client.
    #[arg(long, requires = "kmip_listen", help_heading = KMIP)]
    kmip_ignore_credentials: bool,
}

pub(super) struct KmipSettings {
    pub(super) address: SocketAddr,
    pub(super) parent: String,
    pub(super) paths: TlsPaths,
    pub(super) ignores_credentials: bool,
}

impl KmipArgs {
    /// `None` without `--kmip-listen`.
    pub(super) fn settings(&self) -> Option<KmipSettings> {
        let paths = TlsPaths {
            cert: self.kmip_tls_cert.clone()?,
            key: self.kmip_tls_key.clone()?,
            clients: self.kmip_client.clone(),
        };
        Some(KmipSettings {
            address: self.kmip_listen?,
            parent: self.kmip_key.clone()?,
            paths,
            ignores_credentials: self.kmip_ignore_credentials,
        })
    }
}
