//! `[raft]`: the timeouts of Raft, and the distance between snapshots.

use conclave_replica::{ELECTION_MAX_MS, ELECTION_MIN_MS, HEARTBEAT_MS};
use serde::Deserialize;

use crate::config::error::{ConfigError, check_range};

/// `[raft]` before validation.
#[derive(Debug, Deserialize, Default)]
#[serde(deny_unknown_fields)]
pub(super) struct RawRaft {
    heartbeat_ms: Option<u64>,
    election_ms_min: Option<u64>,
    election_ms_max: Option<u64>,
    snapshot_entries: Option<u64>,
}

/// Raft's timeouts and the snapshot threshold.
#[derive(Clone, Copy, Debug)]
pub struct RaftTimes {
    /// Between heartbeats, milliseconds.
    pub heartbeat_ms: u64,
    /// Shortest election timeout, milliseconds.
    pub election_ms_min: u64,
    /// Longest election timeout, milliseconds.
    pub election_ms_max: u64,
    /// Log entries between snapshots.
    pub snapshot_entries: u64,
}

impl RaftTimes {
    pub(super) fn check(raw: &RawRaft) -> Result<Self, ConfigError> {
        let raft = Self {
            heartbeat_ms: check_range(
                "raft.heartbeat_ms",
                raw.heartbeat_ms,
                HEARTBEAT_MS,
                10,
                10_000,
            )?,
            election_ms_min: check_range(
                "raft.election_ms_min",
                raw.election_ms_min,
                ELECTION_MIN_MS,
                50,
                60_000,
            )?,
            election_ms_max: check_range(
                "raft.election_ms_max",
                raw.election_ms_max,
                ELECTION_MAX_MS,
                100,
                120_000,
            )?,
            snapshot_entries: check_range(
                "raft.snapshot_entries",
                raw.snapshot_entries,
                20_000,
                10,
                10_000_000,
            )?,
        };
        if raft.heartbeat_ms * 3 > raft.election_ms_min
            || raft.election_ms_min >= raft.election_ms_max
        {
            return Err(ConfigError::Value {
                key: "raft",
                value: format!("{raft:?}"),
                expected: "needs 3 × heartbeat_ms <= election_ms_min < election_ms_max",
            });
        }
        Ok(raft)
    }
}
