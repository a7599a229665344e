//! Standard error behind a bounded queue. If its reader stalls or its disk is full, the process
//! loses log lines and counts them, but goes on serving.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use conclave_platform::process::duplicate_stderr;
use parking_lot::{Condvar, Mutex, MutexGuard};

/// Several thousand lines, which outlast the restart of a log collector.
const QUEUE_BYTES_MAX: usize = 1 << 20;
/// How long a process that ends waits for its last lines.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

static QUEUE: OnceLock<Arc<LineQueue>> = OnceLock::new();

/// A writer to standard error that never waits. Each write is one line, kept or dropped as a whole.
#[derive(Clone, Copy, Debug)]
pub struct QueuedStderr;

impl Write for QueuedStderr {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        // A write through `io::stderr` would hold that handle's lock while it hangs.
        QUEUE.get_or_init(|| LineQueue::start(duplicate_stderr())).push(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// How well standard error takes the lines.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogHealth {
    /// Since the start of the process.
    pub lines_dropped: u64,
    /// The age of the write in progress; zero if there is none.
    pub stalled_for: Duration,
    /// Why the last write has failed, if it has.
    pub error: Option<String>,
}

/// The state of the queue of [`QueuedStderr`].
pub fn health() -> LogHealth {
    QUEUE.get().map(|queue| queue.health()).unwrap_or_default()
}

/// Whether this process has used [`QueuedStderr`]. Its last words must then take the queue too.
pub fn is_queued() -> bool {
    QUEUE.get().is_some()
}

/// Waits briefly until the queued lines are written. Call it before the process ends.
pub fn flush_before_exit() {
    if let Some(queue) = QUEUE.get() {
        queue.wait_until_empty(FLUSH_TIMEOUT);
    }
}

#[derive(Default)]
struct LineQueue {
    state: Mutex<QueueState>,
    changed: Condvar,
}

#[derive(Default)]
struct QueueState {
    lines: VecDeque<Vec<u8>>,
    /// Includes the line that is being written.
    bytes: usize,
    writing_since: Option<Instant>,
    lines_dropped: u64,
    error: Option<String>,
}

impl LineQueue {
    fn start(out: io::Result<impl Write + Send + 'static>) -> Arc<Self> {
        let queue = Arc::new(Self::default());
        let shared = Arc::clone(&queue);
        let thread = std::thread::Builder::new().name("stderr".to_owned());
        if let Err(error) = out.and_then(|out| thread.spawn(move || shared.write_lines(out))) {
            queue.state.lock().error = Some(error.to_string());
        }
        queue
    }

    fn push(&self, line: &[u8]) {
        let mut state = self.state.lock();
        if state.bytes + line.len() > QUEUE_BYTES_MAX {
            state.lines_dropped += 1;
        } else if !line.is_empty() {
            state.bytes += line.len();
            state.lines.push_back(line.to_vec());
            self.changed.notify_all();
        }
    }

    fn write_lines(&self, mut out: impl Write) {
        let mut state = self.state.lock();
        loop {
            let Some(line) = state.lines.pop_front() else {
                self.changed.notify_all();
                self.changed.wait(&mut state);
                continue;
            };
            state.writing_since = Some(Instant::now());
            let written = MutexGuard::unlocked(&mut state, || out.write_all(&line));
            state.writing_since = None;
            state.bytes -= line.len();
            state.lines_dropped += u64::from(written.is_err());
            state.error = written.err().map(|error| error.to_string());
        }
    }

    fn wait_until_empty(&self, timeout: Duration) {
        self.changed.wait_while_for(&mut self.state.lock(), |state| state.bytes > 0, timeout);
    }

    fn health(&self) -> LogHealth {
        let state = self.state.lock();
        LogHealth {
            lines_dropped: state.lines_dropped,
            stalled_for: state.writing_since.map(|since| since.elapsed()).unwrap_or_default(),
            error: state.error.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};

    use super::*;

    const PATIENT: Duration = Duration::from_secs(60);

    #[test]
    fn a_stalled_reader_costs_whole_lines_and_each_is_counted() {
        let (reader, writer) = io::pipe().unwrap();
        let queue = LineQueue::start(Ok(writer));
        for number in 0..4000 {
            queue.push(format!("{number:0999}\n").as_bytes());
        }
        let dropped = queue.health().lines_dropped as usize;
        assert!((1..3000).contains(&dropped), "{dropped}");

        let mut lines = BufReader::new(reader).lines().map(Result::unwrap);
        let kept: Vec<String> = lines.by_ref().take(4000 - dropped).collect();
        assert!(kept.is_sorted() && kept.iter().all(|line| line.len() == 999));
        queue.push(b"later\n");
        assert_eq!(lines.next().unwrap(), "later");
        queue.wait_until_empty(PATIENT);
        assert_eq!(queue.health().stalled_for, Duration::ZERO);
    }

    #[test]
    fn a_failed_write_is_counted_and_named() {
        let queue = LineQueue::start(std::fs::File::options().write(true).open("/dev/full"));
        queue.push(b"line\n");
        queue.wait_until_empty(PATIENT);
        assert_eq!(queue.health().lines_dropped, 1);
        assert!(queue.health().error.unwrap().contains("No space"));
    }
}
