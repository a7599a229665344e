//! `[probe]`: a listener for health checks without TLS. Off unless the section exists.

use std::net::SocketAddr;

use serde::Deserialize;

use crate::config::error::{ConfigError, Warnings};

/// `[probe]` before validation.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawProbe {
    listen: String,
    #[serde(default)]
    metrics: bool,
    #[serde(default)]
    allow_remote: bool,
}

/// The probe listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Probe {
    /// The address to bind.
    pub listen: SocketAddr,
    /// Whether the listener also serves `/metrics`.
    pub metrics: bool,
}

impl Probe {
    pub(super) fn check(raw: &RawProbe, warnings: &mut Warnings) -> Result<Self, ConfigError> {
        let Ok(listen) = raw.listen.parse::<SocketAddr>() else {
            return Err(ConfigError::Value {
                key: "probe.listen",
                value: raw.listen.clone(),
                expected: "takes an IP address and port, such as 127.0.0.1:7402",
            });
        };
        if !listen.ip().to_canonical().is_loopback() && !raw.allow_remote {
            return Err(ConfigError::Value {
                key: "probe.listen",
                value: raw.listen.clone(),
                expected: "has no TLS, so anyone on the network could query it: listen on 127.0.0.1, or set probe.allow_remote = true",
            });
        }
        if listen.ip().to_canonical().is_loopback() && raw.allow_remote {
            warnings.add("probe.allow_remote", "has no effect, because probe.listen is a loopback address; listen on another address, or remove the line");
        }
        Ok(Self { listen, metrics: raw.metrics })
    }
}
