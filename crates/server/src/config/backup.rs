//! `[backup]`: the node's own backup job. Off unless the section exists.

use std::num::NonZero;
use std::path::PathBuf;
use std::time::Duration;

use conclave_backup::{Keep, Location};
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

/// The longest head start of each member over the next member.
const STAGGER_MAX: Duration = Duration::from_secs(300);
/// The date of an erasure leaves this much room for the head starts.
const STAGGER_ALLOWANCE: Duration = Duration::from_secs(12 * 3_600);

impl BackupSchedule {
    /// The age at which the member with this rank among the voters makes the next backup.
    pub(crate) fn due_after(&self, rank: usize) -> Duration {
        self.every + self.head_start() * rank as u32
    }

    /// The head starts do not help once a backup is overdue for all members. So the backups that
    /// begin within one head start count as one.
    pub(crate) fn to_keep(&self) -> Keep {
        Keep { count: self.keep, spacing: self.head_start() }
    }

    fn head_start(&self) -> Duration {
        STAGGER_MAX.min(self.every / 10)
    }

    /// How long a backup stays: `keep` times `every`, unless the head starts add up to much more.
    pub(crate) fn retention_ms(&self, voters: usize) -> u64 {
        let keep = self.keep.get() as u32;
        let longest = self.due_after(voters.saturating_sub(1)) * keep;
        (self.every * keep).max(longest.saturating_sub(STAGGER_ALLOWANCE)).as_millis() as u64
    }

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

#[cfg(test)]
mod tests {
    use super::*;

    fn retention(every_hours: u64, keep: usize, voters: usize) -> Duration {
        let schedule = BackupSchedule {
            to: Location::Folder(PathBuf::from("/backups")),
            every: Duration::from_hours(every_hours),
            keep: NonZero::new(keep).unwrap(),
        };
        Duration::from_millis(schedule.retention_ms(voters))
    }

    #[test]
    fn the_default_schedule_keeps_a_backup_for_a_week() {
        for voters in [0, 1, 3, 5] {
            assert_eq!(retention(6, 28, voters), Duration::from_hours(7 * 24), "{voters}");
        }
    }

    /// If only the last of three members makes backups, each comes ten minutes late.
    #[test]
    fn the_head_starts_of_many_backups_prolong_the_retention() {
        assert_eq!(retention(1, 600, 1), Duration::from_hours(600));
        assert_eq!(retention(1, 600, 3), Duration::from_hours(700) - STAGGER_ALLOWANCE);
    }
}
