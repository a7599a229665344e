//! The report on a verified export of the audit log. The wording must not promise more than the
//! verification proves: the log may have entries after the export's signed checkpoint.

use std::fmt;

use time::UtcDateTime;

use crate::checkpoint::Checkpoint;
use crate::note::VerifierKey;

/// The result of a successful verification.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    /// The signed checkpoint, which matches the entries.
    pub checkpoint: Checkpoint,
    /// Cluster time of the first entry, milliseconds since the Unix epoch.
    pub first_ms: Option<u64>,
    /// Cluster time of the last entry.
    pub last_ms: Option<u64>,
    /// The auditor's key, which verified the checkpoint.
    pub signed_by: VerifierKey,
    /// The number of expectations (sizes and hashes that the auditor noted earlier), all of them
    /// met.
    pub expectations_met: usize,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Checkpoint { origin, size, root, head, time_ms } = &self.checkpoint;
        let (root, head, time) = (hex::encode(root), hex::encode(head), Utc(*time_ms));
        writeln!(f, "{origin}: {size} entries, all as they were committed")?;
        if let (Some(first), Some(last)) = (self.first_ms, self.last_ms) {
            writeln!(f, "  entries    {} to {}", Utc(first), Utc(last))?;
        }
        writeln!(f, "  root       {root}")?;
        writeln!(f, "  head       {head}")?;
        writeln!(f, "  checkpoint {time}, signed by {}", self.signed_by)?;
        match self.expectations_met {
            0 => write!(
                f,
                "Proven for the first {size} entries, as of {time}, not that nothing came \
                 later. Keep {size}:{root} and pass it as --expect next time."
            ),
            1 => write!(f, "It contains the log as it was expected. Next time: {size}:{root}"),
            n => write!(f, "It contains all {n} expected states. Next time: {size}:{root}"),
        }
    }
}

/// Milliseconds since the Unix epoch, shown as a date and time in UTC.
struct Utc(u64);

impl fmt::Display for Utc {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Ok(time) = UtcDateTime::from_unix_timestamp((self.0 / 1000).cast_signed()) else {
            // Later than the year 9999.
            return write!(f, "{} ms after 1970-01-01T00:00:00.000Z", self.0);
        };
        let (year, month, day) = (time.year(), u8::from(time.month()), time.day());
        let (hour, minute, second) = time.as_hms();
        let millis = self.0 % 1000;
        write!(f, "{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{millis:03}Z")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_shown_in_utc() {
        assert_eq!(Utc(0).to_string(), "1970-01-01T00:00:00.000Z");
        assert_eq!(Utc(951_782_400_001).to_string(), "2000-02-29T00:00:00.001Z");
        assert_eq!(Utc(1_767_225_599_999).to_string(), "2025-12-31T23:59:59.999Z");
        // The largest time must not cause a panic.
        assert!(Utc(u64::MAX).to_string().ends_with('Z'));
    }
}
