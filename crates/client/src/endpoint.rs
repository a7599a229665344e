//! API addresses of the form `https://host:port`.

use std::hash::{Hash, Hasher};
use std::{fmt, net::Ipv6Addr, str::FromStr};

use conclave_proto::RefusalCause;
use http::uri::{Authority, Uri};
use thiserror::Error;

/// The address of one node's API.
#[derive(Clone, Debug)]
pub struct Endpoint {
    authority: Authority,
    port: u16,
    /// In an error, the cause that the node has named. It is no part of the address, and stands
    /// here because all fields of the errors are public: one more would break programs.
    pub(crate) cause: Option<RefusalCause>,
    /// In a denial, the approval request that the node has named. It stands here like `cause`.
    pub(crate) approval_id: Option<Box<str>>,
}

impl PartialEq for Endpoint {
    fn eq(&self, other: &Self) -> bool {
        self.authority == other.authority
    }
}

impl Eq for Endpoint {}

impl Hash for Endpoint {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.authority.hash(state);
    }
}

impl Endpoint {
    /// The host as written in the node's certificate. An IPv6 address has no brackets.
    pub fn host(&self) -> &str {
        self.authority.host().trim_start_matches('[').trim_end_matches(']')
    }

    /// The TCP port, never 0.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// A copy for an error with `cause`.
    pub(crate) fn with_cause(&self, cause: Option<RefusalCause>) -> Self {
        Self { cause, approval_id: None, ..self.clone() }
    }

    pub(crate) fn uri(&self, scheme: &str) -> Result<Uri, http::Error> {
        Uri::builder().scheme(scheme).authority(self.authority.clone()).path_and_query("/").build()
    }
}

impl FromStr for Endpoint {
    type Err = EndpointError;

    /// Parses `https://host:port`, or `host:port` as in status responses.
    fn from_str(text: &str) -> Result<Self, EndpointError> {
        let refused = |fault| EndpointError { found: text.chars().take(128).collect(), fault };
        let bare = text.trim();
        let bare = bare.strip_prefix("https://").unwrap_or(bare);
        let bare = bare.strip_suffix('/').unwrap_or(bare);
        if bare.contains([' ', ';', ',']) {
            return Err(refused("it has a separator; only a list takes several, with commas"));
        }
        if bare.contains("://") {
            return Err(refused("the scheme is not https"));
        }
        if bare.contains(['/', '?', '#', '@']) {
            return Err(refused("it has a path or a user name"));
        }
        if !bare.starts_with('[') && bare.matches(':').count() > 1 {
            return Err(refused("an IPv6 address needs brackets"));
        }
        let invalid_host = || refused("the host is invalid");
        let authority: Authority = bare.parse().map_err(|_| invalid_host())?;
        let port = authority.port_u16().filter(|port| *port != 0);
        let port = port.ok_or_else(|| refused("it has no port from 1 to 65535"))?;
        let host = authority.host();
        let is_host = match host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            Some(address) => address.parse::<Ipv6Addr>().is_ok(),
            None => !host.is_empty(),
        };
        if !is_host {
            return Err(invalid_host());
        }
        Ok(Self { authority, port, cause: None, approval_id: None })
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "https://{}", self.authority)
    }
}

/// The error for an invalid endpoint.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error(
    "{found:?} is not a valid endpoint ({fault}); write https://HOST:PORT, the API address of a node"
)]
pub struct EndpointError {
    found: String,
    fault: &'static str,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endpoint_is_a_host_and_a_port_over_tls() {
        for (text, host, port) in [
            ("https://kms-1.example:7443", "kms-1.example", 7443),
            ("127.0.0.1:7443", "127.0.0.1", 7443),
            ("https://[::1]:7443/", "::1", 7443),
        ] {
            let endpoint: Endpoint = text.parse().unwrap();
            assert_eq!((endpoint.host(), endpoint.port()), (host, port), "{text}");
        }
        for bad in [
            "",
            "https://",
            "http://a:1",
            "a",
            "a:0",
            "a:70000",
            "https://a:1/x",
            "u@a:1",
            "[]:1",
            "[a]:1",
        ] {
            assert!(bad.parse::<Endpoint>().is_err(), "{bad}");
        }
        assert_eq!("a:1".parse::<Endpoint>().unwrap().to_string(), "https://a:1");
    }

    #[test]
    fn a_refusal_names_the_fault() {
        for (text, fault) in [
            ("http://a:1", "the scheme"),
            ("https://a", "no port"),
            ("https://a:1/v1", "a path"),
            ("https://a:1 https://b:1", "commas"),
            ("https://::1:7400", "brackets"),
            ("[a]:1", "the host"),
        ] {
            let error = text.parse::<Endpoint>().unwrap_err().to_string();
            assert!(error.contains(fault), "{error}");
        }
    }
}
