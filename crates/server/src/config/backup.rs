//! `[backup]`: the node's own backup job. Off unless the section exists.

use std::num::NonZero;
use std::path::PathBuf;
use std::time::Duration;

use conclave_backup::Location;
use serde::Deserialize;

use crate::config::error::{ConfigError, Warnings, check_duration, check_range};

/// `[backup]` before validation.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawBackup {
    to: String,
    every: Option<String>,
    keep: Option<u64>,
}

/// The destination, the interval and the retention of scheduled backups.
#[derive(Clone, Debug)]
pub struct BackupSchedule {
    /// The repository.
    pub to: Location,
    /// The age at which the next backup is due.
    pub every: Duration,
    /// The number of backups that stay in the repository.
    pub keep: NonZero<usize>,
}

impl BackupSchedule {
    /// `resolve` makes the path of a folder absolute.
    pub(super) fn check(
        raw: RawBackup,
        resolve: impl FnOnce(PathBuf) -> Result<PathBuf, ConfigError>,
        warnings: &mut Warnings,
    ) -> Result<Self, ConfigError> {
        let to = match raw.to.parse() {
            Ok(Location::Folder(path)) => {
                if raw.to.split('/').next().is_some_and(|first| first.contains(':')) {
                    warnings.add("backup.to", "names a directory on this machine, not a remote store; write s3://BUCKET/PREFIX, or an absolute path");
                }
                Location::Folder(resolve(path)?)
            }
            Ok(bucket) => bucket,
            Err(_) => {
                let expected = "takes a directory, or a URL of the form s3://BUCKET/PREFIX";
                return Err(ConfigError::Value { key: "backup.to", value: raw.to, expected });
            }
        };
        let value = raw.every.unwrap_or_else(|| "6h".to_owned());
        let allowed = Duration::from_secs(1)..=Duration::from_secs(366 * 24 * 3_600);
        let expected = "takes a duration from one second to one year, such as \"6h\"";
        let every = check_duration("backup.every", value, allowed, expected, warnings)?;
        let keep = check_range("backup.keep", raw.keep, 28, 1, 10_000)?;
        Ok(Self { to, every, keep: NonZero::new(keep as usize).expect("checked above") })
    }
}
