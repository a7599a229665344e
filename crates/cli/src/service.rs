//! The output of a *service*: a command that runs unattended, such as the agent. A service goes on
//! when nobody reads its output, or the disk of its log is full.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::collections::BTreeMap;
use std::io::{self, Write};
use std::sync::Once;
use std::time::Duration;

use conclave_neighbour::stderr::{QueuedStderr, flush_before_exit, health};
use conclave_neighbour::{Neighbour, hanging};
use serde_json::Value;
use tokio::time::{sleep, timeout};

use crate::output::{Format, queued_message, stdout_for_json, stdout_for_text};

const WATCH_INTERVAL: Duration = Duration::from_secs(1);
/// How long the start waits for standard output. The text still arrives if the reader returns.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(1);

static BEGUN: Once = Once::new();

/// Makes this process a service: queues its standard error, and reports its neighbours there.
pub(crate) fn begin() {
    BEGUN.call_once(|| {
        // The first write starts the queue.
        drop(QueuedStderr.write(&[]));
        std::panic::set_hook(Box::new(|panic| {
            log(&format!("error: {panic}"));
            let backtrace = Backtrace::capture();
            if backtrace.status() == BacktraceStatus::Captured {
                log(&backtrace.to_string());
            }
            // The panic may end the process.
            flush_before_exit();
        }));
        tokio::spawn(report_hanging_neighbours());
        tokio::spawn(report_dropped_lines());
    });
}

pub(crate) fn has_begun() -> bool {
    BEGUN.is_completed()
}

/// Tells standard output and systemd that the service is ready. `text` ends with a line break.
pub(crate) async fn announce(format: Format, json: Value, text: String) {
    let stdout = Neighbour::new("standard output");
    let printing = stdout.call(move || match format {
        Format::Json => stdout_for_json().write_all(format!("{json}\n").as_bytes()),
        Format::Table => stdout_for_text().write_all(text.as_bytes()),
    });
    if let Ok(printed) = timeout(ANNOUNCE_TIMEOUT, printing).await
        && let Err(error) = printed.map_err(io::Error::from).flatten()
    {
        log(&format!("warning: cannot write to standard output: {error}"));
    }
    #[cfg(target_os = "linux")]
    tokio::spawn(async {
        let systemd = Neighbour::new("the socket in NOTIFY_SOCKET");
        let sent = systemd.call(|| sd_notify::notify(&[sd_notify::NotifyState::Ready])).await;
        if let Err(error) = sent.map_err(io::Error::from).flatten() {
            log(&format!(
                "warning: cannot tell systemd of the start: {error}; check NOTIFY_SOCKET"
            ));
        }
    });
}

pub(crate) fn log(line: &str) {
    // The queue never fails.
    let _ = writeln!(queued_message(), "{line}");
}

async fn report_hanging_neighbours() {
    let mut reported = BTreeMap::new();
    loop {
        sleep(WATCH_INTERVAL).await;
        let present = hanging();
        for (name, age) in present.iter().filter(|(name, _)| !reported.contains_key(*name)) {
            let seconds = age.as_secs();
            log(&format!(
                "warning: {name} has not answered for {seconds} s; check its mount or its reader"
            ));
        }
        for name in reported.keys().filter(|name| !present.contains_key(*name)) {
            log(&format!("{name} answers again"));
        }
        reported = present;
    }
}

/// Gives the total, so that a report that is itself dropped hides nothing.
async fn report_dropped_lines() {
    let mut reported = 0;
    loop {
        sleep(WATCH_INTERVAL).await;
        let health = health();
        let is_working = health.error.is_none() && health.stalled_for < WATCH_INTERVAL;
        if is_working && health.lines_dropped > reported {
            reported = health.lines_dropped;
            log(&format!(
                "warning: standard error has stalled or failed; log lines dropped since the start: {reported}"
            ));
        }
    }
}
