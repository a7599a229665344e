//! The agent's listener, together with the rule that admits a caller.

use std::net::Ipv4Addr;
use std::path::PathBuf;

use conclave_aws::AwsError;
use conclave_proto::Exception;
use conclave_proto::v1::AwsRequest;
use hyper::StatusCode;
use hyper::header::{HOST, ORIGIN};
use hyper::http::request::Parts;

use super::credentials::{CREDENTIALS, LocalAccessKey};
use crate::error::SetupError;
use crate::followed_file::FollowedFile;
use crate::net::{Listener, ReservedPort};

/// An open port or socket. The constructors are the only combinations of listener and admission.
pub struct Entrance {
    pub(super) listener: Listener,
    pub(super) admission: Admission,
}

impl Entrance {
    /// The URL for clients.
    pub fn endpoint(&self) -> String {
        self.listener.endpoint()
    }

    /// Opens a Unix socket for the users that may write to the socket.
    pub async fn on_socket(path: PathBuf, allow_group: bool) -> Result<Self, SetupError> {
        Ok(Self {
            listener: Listener::on_socket(path, allow_group).await?,
            admission: Admission::Kernel,
        })
    }

    /// Opens a port for the holders of the key in the credentials file. Creates a missing file first.
    pub async fn with_key(port: ReservedPort, credentials: PathBuf) -> Result<Self, SetupError> {
        let key = Box::new(CREDENTIALS.open(credentials).await);
        let (listener, valid_from_ms) = port.open_for_signatures().await?;
        Ok(Self { listener, admission: Admission::Signature { key, valid_from_ms } })
    }

    /// Opens a port for every program of this machine. Only `conclave dev` may call this function,
    /// because only a throw-away cluster can do without authentication.
    pub fn with_dummy_credentials(port: ReservedPort) -> Result<Self, SetupError> {
        Ok(Self { listener: port.open()?, admission: Admission::AnyLocalProgram })
    }
}

/// The check of a caller.
pub(super) enum Admission {
    /// The kernel has checked the permissions of the Unix socket.
    Kernel,
    /// The request has a signature by `key`, not older than the Unix time `valid_from_ms`.
    Signature { key: Box<FollowedFile<LocalAccessKey>>, valid_from_ms: u64 },
    /// Any credentials pass, but no request of a web page.
    AnyLocalProgram,
}

impl Admission {
    pub(super) fn check(&self, head: &Parts, request: &AwsRequest) -> Result<(), AwsError> {
        match self {
            Self::Kernel => Ok(()),
            Self::Signature { key, valid_from_ms } => {
                key.content().ok_or_else(lacks_key)?.verify(head, request, *valid_from_ms)
            }
            Self::AnyLocalProgram => refuse_web_pages(head),
        }
    }

    /// Never returns.
    pub(super) async fn reload_forever(&self, log: &dyn Fn(&str)) {
        match self {
            Self::Signature { key, .. } => key.follow(log).await,
            Self::Kernel | Self::AnyLocalProgram => std::future::pending().await,
        }
    }
}

fn lacks_key() -> AwsError {
    let message = "the agent cannot use its credentials file; see the agent's log";
    let error = AwsError::refusal(Exception::Unspecified.name(), message);
    AwsError { status: StatusCode::SERVICE_UNAVAILABLE, ..error }
}

/// A browser sends `Origin` with every POST. After DNS rebinding, a page also has its own name in
/// `Host`. AWS clients send no `Origin`, and name their endpoint in `Host`.
fn refuse_web_pages(head: &Parts) -> Result<(), AwsError> {
    let hosts: Vec<_> = head.headers.get_all(HOST).iter().collect();
    let is_local = matches!(hosts[..], [host] if host.to_str().is_ok_and(is_loopback_host))
        && head.uri.authority().is_none_or(|authority| is_loopback_host(authority.as_str()));
    let message = if head.headers.contains_key(ORIGIN) {
        "With dummy credentials, the agent serves no web page; send no Origin header"
    } else if !is_local {
        "With dummy credentials, the Host header must be 127.0.0.1 or localhost; use one of these names in the endpoint"
    } else {
        return Ok(());
    };
    let error = AwsError::refusal(Exception::AccessDenied.name(), message);
    Err(AwsError { status: StatusCode::FORBIDDEN, ..error })
}

/// Whether `NAME[:PORT]` means this machine whatever a DNS server says. Any port passes, because a
/// tunnel changes the port.
fn is_loopback_host(host: &str) -> bool {
    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.parse::<u16>().is_ok() => name,
        _ => host,
    };
    name.eq_ignore_ascii_case("localhost")
        || name == "[::1]"
        || name.parse::<Ipv4Addr>().is_ok_and(|address| address.is_loopback())
}
