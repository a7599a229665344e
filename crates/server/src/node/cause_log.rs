//! Logs the causes that unauthenticated callers do not learn.
//!
//! Anybody can cause such a line. Each kind of cause has a limit of its own, so that a flood of
//! forged tokens does not hide the mistake in a trust.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use conclave_kms::identity::HiddenCause;
use conclave_transport::RemoteAddress;
use parking_lot::Mutex;
use tracing::warn;

/// The least time between two lines of a kind. A person who tries again soon gets a new line.
const LINE_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct CauseLog {
    /// By the kind of cause. The kinds are constants, so the table stays small.
    last_lines: Mutex<HashMap<&'static str, LastLine>>,
}

struct LastLine {
    time: Instant,
    /// The refusals since the line.
    suppressed: u64,
}

impl CauseLog {
    pub(crate) fn write(&self, remote: RemoteAddress, cause: HiddenCause) {
        let HiddenCause { kind, details } = cause;
        if let Some(suppressed) = self.admit(kind, Instant::now()) {
            warn!(%remote, suppressed, "refused an unauthenticated caller: {kind}: {details}");
        }
    }

    /// If a line is due, returns the number of refusals that had none.
    fn admit(&self, kind: &'static str, now: Instant) -> Option<u64> {
        let mut last_lines = self.last_lines.lock();
        if let Some(last) = last_lines.get_mut(kind)
            && now < last.time + LINE_INTERVAL
        {
            last.suppressed += 1;
            return None;
        }
        let last = last_lines.insert(kind, LastLine { time: now, suppressed: 0 });
        Some(last.map_or(0, |last| last.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_gets_one_line_an_interval_and_hides_no_other_kind() {
        let log = CauseLog::default();
        let now = Instant::now();
        let lines: Vec<u64> = (0..100).filter_map(|_| log.admit("forged", now)).collect();
        assert_eq!(lines, [0]);
        assert_eq!(log.admit("expired", now), Some(0));
        assert_eq!(log.admit("forged", now + LINE_INTERVAL), Some(99));
    }
}
