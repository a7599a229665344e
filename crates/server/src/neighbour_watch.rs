//! Turns neighbours that hang, and a log that takes no lines, into findings.

use std::time::{Duration, Instant};

use conclave_neighbour::stderr::{self, LogHealth};
use conclave_neighbour::{DEADLINE, hanging};
use tracing::{info, warn};

use crate::findings::{FindingKind, Findings};
use crate::logging::log_dropped_lines;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The pause between two reports of dropped lines. Each report also tries a log that has failed.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

pub(crate) async fn watch_neighbours(findings: Findings) {
    let mut lines_reported = 0;
    let mut next_report = Instant::now();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        report_hanging(&findings);
        let log = stderr::health();
        findings.set(FindingKind::LogLinesDropped, "standard error", describe_log(&log));
        let may_report = log.stalled_for < POLL_INTERVAL && Instant::now() >= next_report;
        if may_report && log.lines_dropped > lines_reported {
            log_dropped_lines(log.lines_dropped);
            lines_reported = log.lines_dropped;
            next_report = Instant::now() + REPORT_INTERVAL;
        }
    }
}

fn report_hanging(findings: &Findings) {
    let hanging = hanging();
    for neighbour in findings.subjects(FindingKind::NeighbourHanging) {
        if !hanging.contains_key(&neighbour) {
            info!(neighbour, "a file system answers again");
        }
    }
    let details = hanging
        .into_iter()
        .map(|(name, waited)| (name, format!("no answer for {} s", waited.as_secs())));
    for neighbour in findings.replace_all(FindingKind::NeighbourHanging, details.collect()).keys() {
        warn!(neighbour, "a file system hangs; check its mount. The node goes on without it");
    }
}

fn describe_log(log: &LogHealth) -> Option<String> {
    let cause = match log.stalled_for >= DEADLINE {
        true => format!("nobody has read it for {} s", log.stalled_for.as_secs()),
        false => log.error.clone()?,
    };
    Some(format!("{cause}; lines dropped since the start: {}", log.lines_dropped))
}
