//! The flags of `conclave agent`.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Args, ValueEnum};
use conclave_agent::kubernetes::ProviderKey;
use conclave_agent::transit::{Address, Mount};

use super::kmip_args::KmipArgs;
use super::pkcs11::Pkcs11Args;
use crate::time::count_of;
use crate::tls_files::{Issuers, RenewalPolicy};

const KUBERNETES: &str = "Kubernetes KMS v2";
const TRANSIT: &str = "Vault's transit API";

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("address").required(true).multiple(true))]
#[command(group = ArgGroup::new("transit").requires("transit_token_file"))]
pub(crate) struct AgentArgs {
    /// A loopback address for the AWS API, such as 127.0.0.1:7480.
    #[arg(long, value_name = "IP:PORT", group = "address", requires = "credentials_file", value_parser = parse_loopback)]
    pub(super) listen: Option<SocketAddr>,
    /// The AWS credentials file for the clients of --listen. The agent creates a missing file, with
    /// mode 600, before it opens the port. Only this agent accepts the file's access key.
    #[arg(long, value_name = "FILE", requires = "listen", conflicts_with = "socket")]
    pub(super) credentials_file: Option<PathBuf>,
    /// A Unix socket for the AWS API, with mode 600. Requests need no signature; with profiles,
    /// an unsigned request goes to --profile.
    #[arg(long, value_name = "PATH", group = "address", conflicts_with = "listen")]
    pub(super) socket: Option<PathBuf>,
    /// Give each socket mode 660, so that its group can connect.
    #[arg(long)]
    pub(super) allow_group: bool,
    /// Which certificates the agent renews in time, if the domain has an issuing CA.
    #[arg(long, value_enum, value_name = "WHICH", default_value_t = RenewalMode::Auto)]
    pub(super) renew: RenewalMode,
    /// Only check the files, the keys and the cluster, and fail if any of them is unusable. Safe
    /// beside a running agent.
    #[arg(long)]
    pub(super) check: bool,

    /// A Unix socket for kube-apiserver 1.32 or later, with mode 600.
    #[arg(long, value_name = "PATH", group = "address", requires = "kubernetes_key", help_heading = KUBERNETES)]
    pub(super) kubernetes_socket: Option<PathBuf>,
    /// The id or the ARN of a symmetric key; no alias.
    #[arg(long, value_name = "KEY", requires = "kubernetes_socket", help_heading = KUBERNETES)]
    pub(super) kubernetes_key: Option<ProviderKey>,
    /// How long a successful health check counts. Each check makes two audit entries.
    #[arg(long, value_name = "SECONDS", requires = "kubernetes_socket", help_heading = KUBERNETES)]
    #[arg(default_value_t = 60, value_parser = count_of::<u64>(Duration::from_secs(1), 1..=3_600))]
    pub(super) kubernetes_check_interval: u64,

    #[command(flatten)]
    pub(super) pkcs11: Pkcs11Args,

    #[command(flatten)]
    pub(super) kmip: KmipArgs,

    /// An address such as 127.0.0.1:8200. Any other than a loopback address needs TLS.
    #[arg(long, value_name = "IP:PORT", groups = ["address", "transit"], help_heading = TRANSIT)]
    transit_listen: Option<SocketAddr>,
    /// A Unix socket, with mode 600. Requests need the token too.
    #[arg(long, value_name = "PATH", groups = ["address", "transit"], help_heading = TRANSIT)]
    #[arg(conflicts_with_all = ["transit_tls_cert", "transit_tls_key"])]
    transit_socket: Option<PathBuf>,
    /// The file with the clients' token. The agent creates a missing file with mode 600, and
    /// follows changes.
    #[arg(long, value_name = "FILE", requires = "transit", help_heading = TRANSIT)]
    pub(super) transit_token_file: Option<PathBuf>,
    /// A mount to serve; repeat for several. Its key NAME is alias/PATH/NAME.
    #[arg(long, value_name = "PATH", default_value = "transit", requires = "transit", help_heading = TRANSIT)]
    pub(super) transit_mount: Vec<Mount>,
    /// The certificate chain for --transit-listen, from any CA. The agent follows changes.
    #[arg(long, value_name = "FILE", requires_all = ["transit_listen", "transit_tls_key"], help_heading = TRANSIT)]
    transit_tls_cert: Option<PathBuf>,
    /// The private key of that certificate.
    #[arg(long, value_name = "FILE", requires = "transit_tls_cert", help_heading = TRANSIT)]
    transit_tls_key: Option<PathBuf>,
}

impl AgentArgs {
    pub(super) fn has_socket(&self) -> bool {
        self.socket.is_some()
            || self.kubernetes_socket.is_some()
            || self.transit_socket.is_some()
            || self.pkcs11.pkcs11_socket.is_some()
    }

    pub(super) fn transit_address(&self) -> Option<Address> {
        let Some(address) = self.transit_listen else {
            return Some(Address::Socket {
                path: self.transit_socket.clone()?,
                allow_group: self.allow_group,
            });
        };
        Some(match self.transit_tls_cert.clone().zip(self.transit_tls_key.clone()) {
            Some((cert, key)) => Address::Tls { address, cert, key },
            None => Address::Loopback(address),
        })
    }
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(super) enum RenewalMode {
    /// Certificates from `conclave pki` and from the issuing CA, if the files can be replaced.
    Auto,
    /// Also certificates of your company's own CA.
    AnyIssuer,
    /// None. The agent still picks up the files that others renew.
    Never,
}

impl RenewalMode {
    pub(super) fn policy(self) -> Option<RenewalPolicy> {
        match self {
            Self::Auto => Some(RenewalPolicy { issuers: Issuers::Conclave, is_demanded: false }),
            Self::AnyIssuer => Some(RenewalPolicy { issuers: Issuers::Any, is_demanded: true }),
            Self::Never => None,
        }
    }
}

fn parse_loopback(text: &str) -> Result<SocketAddr, &'static str> {
    let address = text.parse::<SocketAddr>();
    let address = address.map_err(|_| "write an IP address and a port, such as 127.0.0.1:7480")?;
    let address = Some(address).filter(|address| address.ip().is_loopback());
    address.ok_or("this port has no TLS, so give a loopback address such as 127.0.0.1:7480")
}
