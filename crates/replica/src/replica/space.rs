//! The disk space of this node and of the voters, and the forecast of a full disk.
//!
//! The forecast takes its rate from the times and sizes in the audit log, which is the only thing
//! that grows without bounds. So it survives a restart, and an archiving does not look like a trend.

use conclave_input::time::DAY_MS;

use super::Replica;
use crate::audit_log::AuditLogError;
use crate::disk::{FREE_BYTES_MIN, ReserveState, ReserveStatus};

/// The forecast looks back this far, so that a weekend does not end a warning.
const WINDOW_MS: u64 = 7 * DAY_MS;

impl Replica {
    /// The state of this node's reserve of disk space.
    pub fn reserve(&self) -> ReserveStatus {
        self.core.reserve.status()
    }

    /// Whether the Raft log finds no space for its next segment.
    pub fn is_log_out_of_space(&self) -> bool {
        self.core.log_space.is_lacking()
    }

    /// The names of the voters that live on their reserve. Empty while a majority has space.
    pub fn full_voters(&self) -> Vec<String> {
        let name = |id| self.core.node(id).map_or_else(|| format!("Raft id {id}"), |it| it.name);
        self.core.full_voters().into_iter().map(name).collect()
    }

    /// The whole days until the disk is full, at the rate of the last
    /// [measurement](Self::measure_audit_growth). `None` without a day of history.
    pub fn disk_days_left(&self) -> Option<u32> {
        let bytes_per_day = (*self.core.audit_bytes_per_day.lock())?;
        let usable = usable_bytes(self.reserve(), self.core.snapshots.bytes())?;
        Some((usable / bytes_per_day.max(1)).try_into().unwrap_or(u32::MAX))
    }

    /// Measures the growth of the audit log up to the cluster time `now_ms`. Blocks.
    ///
    /// # Errors
    /// If an entry is unreadable, for example after a concurrent archiving. The last rate stays.
    pub fn measure_audit_growth(&self, now_ms: u64) -> Result<(), AuditLogError> {
        let segments = self.core.applied.audit_log().segment_sizes();
        let age_ms = |index| {
            let entries = self.chain_entries(index, index + 1)?;
            Ok(entries.first().map_or(0, |entry| now_ms.saturating_sub(entry.time_ms)))
        };
        let rate = bytes_per_day(&segments, age_ms)?;
        *self.core.audit_bytes_per_day.lock() = rate;
        Ok(())
    }
}

/// The space that the audit log can take before the node releases its reserve. The next snapshot
/// needs room beside the current one. `None` if the file system does not tell.
fn usable_bytes(reserve: ReserveStatus, snapshot_bytes: u64) -> Option<u64> {
    match reserve {
        ReserveStatus { state: ReserveState::Released, .. } => Some(0),
        ReserveStatus { free_bytes: u64::MAX, .. } => None,
        ReserveStatus { free_bytes, .. } => {
            Some(free_bytes.saturating_sub(FREE_BYTES_MIN + snapshot_bytes))
        }
    }
}

/// The highest rate over the newest 1, 2, 4, … segments. A shorter period counts as a whole day, so
/// a burst is not extrapolated. `segments` has each segment's first index and size, oldest first.
fn bytes_per_day(
    segments: &[(u64, u64)],
    mut age_ms_of: impl FnMut(u64) -> Result<u64, AuditLogError>,
) -> Result<Option<u64>, AuditLogError> {
    let mut bytes = 0;
    let mut age_ms = 0;
    let mut highest = 0;
    for (count, (first, size)) in (1_usize..).zip(segments.iter().rev()) {
        bytes += u128::from(*size);
        if count.is_power_of_two() || count == segments.len() {
            age_ms = age_ms_of(*first)?;
            highest = highest.max(bytes * u128::from(DAY_MS) / u128::from(age_ms.max(DAY_MS)));
        }
        if age_ms >= WINDOW_MS {
            break;
        }
    }
    Ok((age_ms >= DAY_MS).then(|| highest.try_into().unwrap_or(u64::MAX)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The rate and the number of reads, for segments of 1,000 bytes with these ages, newest first.
    fn measure(hours: impl IntoIterator<Item = u64>) -> (Option<u64>, usize) {
        let mut segments: Vec<_> = hours.into_iter().map(|hours| (hours, 1_000)).collect();
        segments.reverse();
        let mut reads = 0;
        let rate = bytes_per_day(&segments, |hours| {
            reads += 1;
            Ok(hours * DAY_MS / 24)
        });
        (rate.unwrap(), reads)
    }

    #[test]
    fn the_forecast_leaves_room_for_the_next_snapshot() {
        let reserve = ReserveStatus {
            state: ReserveState::Held,
            held_bytes: 0,
            wanted_bytes: 0,
            free_bytes: FREE_BYTES_MIN + 500,
        };
        let usable = [0, 400, 600].map(|snapshot_bytes| usable_bytes(reserve, snapshot_bytes));
        assert_eq!(usable, [Some(500), Some(100), Some(0)]);
    }

    #[test]
    fn a_cluster_has_no_forecast_on_its_first_day() {
        assert_eq!(measure([]).0, None);
        assert_eq!(measure(1..=23).0, None);
        assert_eq!(measure(1..=24).0, Some(24_000));
    }

    #[test]
    fn years_of_history_cost_a_few_reads() {
        assert_eq!(measure(1..=50_000), (Some(24_000), 9));
    }

    #[test]
    fn a_burst_counts_for_its_day_and_a_weekend_hides_little() {
        assert_eq!(measure([1, 1, 1, 1, 9_000]).0, Some(4_000));
        assert_eq!(measure(49..=1_000).0, Some(17_454));
        assert_eq!(measure([240]).0, Some(100));
    }
}
