//! `[restart_readiness]`: how long the evidence counts that the domain could open again.

use std::time::Duration;

use serde::Deserialize;

use crate::config::error::{ConfigError, Warnings, check_duration};

const HOUR: u64 = 60 * 60;
const DAY: u64 = 24 * HOUR;

/// `[restart_readiness]` before validation.
#[derive(Debug, Deserialize, Default)]
#[serde(deny_unknown_fields)]
pub(super) struct RawRestartReadiness {
    proof_age_max: Option<String>,
    backup_age_max: Option<String>,
    check_share_every: Option<String>,
}

/// `[restart_readiness]`, checked.
#[derive(Clone, Copy, Debug)]
pub struct RestartReadinessSettings {
    /// How long the proof of an operator share counts.
    pub proof_age_max: Duration,
    /// How long a verified backup counts.
    pub backup_age_max: Duration,
    /// The pause between two checks of this node's share. At most half of the time for which the
    /// check of an HSM counts.
    pub check_share_every: Duration,
}

impl RestartReadinessSettings {
    pub(super) fn check(
        raw: RawRestartReadiness,
        warnings: &mut Warnings,
    ) -> Result<Self, ConfigError> {
        let long = (730 * DAY, "takes a duration from 1s to 730d, such as 25h or 90d");
        let short = (12 * HOUR, "takes a duration from 1s to 12h, such as 15m");
        let mut check = |key, text: Option<String>, default, (max, expected): (u64, _)| {
            let Some(value) = text else { return Ok(Duration::from_secs(default)) };
            let allowed = Duration::from_secs(1)..=Duration::from_secs(max);
            check_duration(key, value, allowed, expected, warnings)
        };
        Ok(Self {
            proof_age_max: check(
                "restart_readiness.proof_age_max",
                raw.proof_age_max,
                90 * DAY,
                long,
            )?,
            backup_age_max: check(
                "restart_readiness.backup_age_max",
                raw.backup_age_max,
                25 * HOUR,
                long,
            )?,
            check_share_every: check(
                "restart_readiness.check_share_every",
                raw.check_share_every,
                HOUR,
                short,
            )?,
        })
    }
}
