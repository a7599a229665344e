//! The archive's settings in `[audit]`: where the log archives itself, and what the nodes keep.

use std::path::PathBuf;

use conclave_backup::Location;

use crate::config::backup::BackupSchedule;
use crate::config::error::{ConfigError, check_range};
use crate::config::real_path;

pub(super) const KEY: &str = "audit.archive_to";
const EXPIRY_KEY: &str = "audit.archive_expires_days";
const LOCAL_GIB_DEFAULT: f64 = 50.0;

/// The settings of the audit archive.
#[derive(Clone, Debug)]
pub struct ArchiveSettings {
    /// The same for all nodes.
    pub to: Location,
    /// The size of the audit log from which the leader trims it.
    pub window_bytes: u64,
    /// The age at which a rule of the operators removes a file of entries, if they have stated it.
    pub expires_days: Option<u32>,
}

impl ArchiveSettings {
    /// `resolve` makes the path of a folder absolute.
    pub(super) fn check(
        to: Option<String>,
        local_gib: Option<f64>,
        expires_days: Option<u64>,
        resolve: impl FnOnce(PathBuf) -> Result<PathBuf, ConfigError>,
    ) -> Result<Option<Self>, ConfigError> {
        let gib = local_gib.unwrap_or(LOCAL_GIB_DEFAULT);
        let bad_window = |expected| ConfigError::Value {
            key: "audit.local_gib",
            value: gib.to_string(),
            expected,
        };
        let check_days = |days| check_range(EXPIRY_KEY, Some(days), 0, 1, 36_500);
        let expires_days = expires_days.map(check_days).transpose()?.map(|days| days as u32);
        let Some(value) = to else {
            if let Some(days) = expires_days {
                let expected = "needs audit.archive_to";
                return Err(ConfigError::Value {
                    key: EXPIRY_KEY,
                    value: days.to_string(),
                    expected,
                });
            }
            return local_gib.map_or(Ok(None), |_| {
                Err(bad_window(
                    "needs audit.archive_to, because no entry leaves the nodes without an archive",
                ))
            });
        };
        // A backup's manifest must list the whole window, also during an outage of the archive.
        if !(0.01..=2_000.0).contains(&gib) {
            return Err(bad_window("takes a number from 0.01 to 2000"));
        }
        let is_path =
            value.trim() == value && !value.split('/').next().unwrap_or_default().contains(':');
        let to = match value.parse() {
            Ok(Location::Folder(path)) if is_path => Location::Folder(resolve(path)?),
            Ok(bucket @ Location::S3 { .. }) => bucket,
            _ => {
                let expected = "takes a directory that all nodes share, or a URL of the form s3://BUCKET/PREFIX";
                return Err(ConfigError::Value { key: KEY, value, expected });
            }
        };
        Ok(Some(Self { to, window_bytes: (gib * f64::from(1 << 30)) as u64, expires_days }))
    }

    /// Whoever may read the backups must not get plaintext with them.
    pub(super) fn check_against(&self, backup: Option<&BackupSchedule>) -> Result<(), ConfigError> {
        let backup = backup.ok_or_else(|| {
            self.refusal(
                "needs a section [backup], because entries leave the nodes only after a backup",
            )
        })?;
        let overlaps = match (&self.to, &backup.to) {
            (Location::Folder(own), Location::Folder(other)) => real_path::overlap(own, other),
            (Location::S3 { bucket, prefix }, Location::S3 { bucket: other, prefix: theirs }) => {
                let [own, theirs] =
                    [prefix, theirs].map(|it| it.split('/').filter(|part| !part.is_empty()));
                bucket == other && own.zip(theirs).all(|(a, b)| a == b)
            }
            _ => false,
        };
        match overlaps {
            true => Err(self.refusal("must neither contain backup.to nor lie inside it, because the archive is not encrypted")),
            false => Ok(()),
        }
    }

    pub(super) fn refusal(&self, expected: &'static str) -> ConfigError {
        ConfigError::Value { key: KEY, value: self.to.to_string(), expected }
    }
}
