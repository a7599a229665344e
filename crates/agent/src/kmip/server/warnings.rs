//! Carries warnings from the tasks of the connections to the log.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;

/// A queue that counts the lines beyond its capacity, so that no flood fills the memory or the disk.
pub(super) struct Warnings {
    /// The most lines between two pauses.
    lines_max: usize,
    pause: Duration,
    queue: Mutex<Queue>,
    arrival: Notify,
}

#[derive(Default)]
struct Queue {
    lines: Vec<String>,
    left_out: u64,
}

impl Warnings {
    pub(super) fn new(lines_max: usize, pause: Duration) -> Self {
        Self { lines_max, pause, queue: Mutex::default(), arrival: Notify::new() }
    }

    pub(super) fn push(&self, line: String) {
        let mut queue = self.queue.lock();
        if queue.lines.len() < self.lines_max {
            queue.lines.push(line);
        } else {
            queue.left_out += 1;
        }
        self.arrival.notify_one();
    }

    pub(super) async fn report_forever(&self, log: &dyn Fn(&str)) {
        loop {
            self.arrival.notified().await;
            self.flush(log);
            tokio::time::sleep(self.pause).await;
        }
    }

    pub(super) fn flush(&self, log: &dyn Fn(&str)) {
        let Queue { lines, left_out } = std::mem::take(&mut *self.queue.lock());
        for line in lines {
            log(&format!("warning: kmip: {line}"));
        }
        if left_out > 0 {
            log(&format!("warning: kmip: left out {left_out} further warnings"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_is_counted_and_not_kept() {
        let warnings = Warnings::new(1, Duration::ZERO);
        let logged = Mutex::new(Vec::new());
        for number in 0..1_000 {
            warnings.push(format!("line {number}"));
        }
        warnings.flush(&|line| logged.lock().push(line.to_owned()));
        let expected = ["warning: kmip: line 0", "warning: kmip: left out 999 further warnings"];
        assert_eq!(*logged.lock(), expected);
    }
}
