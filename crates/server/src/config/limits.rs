//! `[limits]`: quotas for each host, for each principal, for each account and for the domain.

use conclave_transport::QuotaGroup;
use serde::Deserialize;

use crate::config::error::{ConfigError, check_range};

/// `[limits]` before validation.
#[derive(Debug, Deserialize, Default)]
#[serde(deny_unknown_fields)]
pub(super) struct RawLimits {
    connections: Option<u64>,
    connections_per_address: Option<u64>,
    requests_per_second: Option<u64>,
    burst: Option<u64>,
    account_requests_per_second: Option<u64>,
    keys: Option<u64>,
}

/// The limits with a deployment-specific value. All other limits are constants in the code.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Authenticated connections per listener.
    pub connections: usize,
    /// Authenticated connections per IPv4 address or IPv6 /64.
    pub connections_per_address: usize,
    /// The sustained request rate per principal at this node.
    pub requests_per_second: u32,
    /// The size of each principal's token bucket.
    pub burst: u32,
    /// The sustained request rate of all principals of a further account at this node.
    pub account_requests_per_second: u32,
    /// The quota of keys in the domain, enforced when this node creates a key.
    pub keys: u32,
}

impl Limits {
    pub(super) fn check(raw: &RawLimits) -> Result<Self, ConfigError> {
        let connections = check_range("limits.connections", raw.connections, 4_096, 16, 65_536)?;
        let per_address = check_range(
            "limits.connections_per_address",
            raw.connections_per_address,
            1_024.min(connections),
            4,
            65_536,
        )?;
        let per_second = check_range(
            "limits.requests_per_second",
            raw.requests_per_second,
            50_000,
            1,
            1_000_000,
        )?;
        let burst = check_range("limits.burst", raw.burst, per_second.max(100), 1, 1_000_000)?;
        let of_account = check_range(
            "limits.account_requests_per_second",
            raw.account_requests_per_second,
            per_second * QuotaGroup::FACTOR as u64,
            1,
            2_000_000,
        )?;
        let keys = check_range("limits.keys", raw.keys, 1_000_000, 1, 10_000_000)?;
        if per_address > connections {
            return Err(ConfigError::Value {
                key: "limits.connections_per_address",
                value: per_address.to_string(),
                expected: "must not be more than limits.connections",
            });
        }
        let bounded = "bounded above";
        Ok(Self {
            connections: connections.try_into().expect(bounded),
            connections_per_address: per_address.try_into().expect(bounded),
            requests_per_second: per_second.try_into().expect(bounded),
            burst: burst.try_into().expect(bounded),
            account_requests_per_second: of_account.try_into().expect(bounded),
            keys: keys.try_into().expect(bounded),
        })
    }
}
