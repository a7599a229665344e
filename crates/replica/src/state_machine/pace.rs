//! Spreads a sweep's work over time. At full speed, it takes a core and the disk from the requests.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

/// A slow task works this long, and then rests.
const SLICE: Duration = Duration::from_millis(20);
/// So a slow task takes a fifth of a core.
const REST: Duration = Duration::from_millis(80);
/// Keeps a task on a slow disk within the sweep's time limit for a step.
const RESTS_MAX: u32 = 750;

/// Whether the tasks that write a snapshot or rewrite the index rest in between.
#[derive(Default)]
pub(crate) struct Pace {
    is_slow: AtomicBool,
}

impl Pace {
    /// Lasts until the guard is dropped, or until [`Pace::hurry`].
    pub(crate) fn slow_down(&self) -> SlowPace<'_> {
        self.is_slow.store(true, Ordering::Relaxed);
        SlowPace(self)
    }

    /// Someone waits for the running task.
    pub(crate) fn hurry(&self) {
        self.is_slow.store(false, Ordering::Relaxed);
    }

    pub(crate) fn begin_task(&self) -> PacedTask<'_> {
        PacedTask { pace: self, slice_began: Instant::now(), rests: 0 }
    }
}

#[must_use]
pub(crate) struct SlowPace<'a>(&'a Pace);

impl Drop for SlowPace<'_> {
    fn drop(&mut self) {
        self.0.hurry();
    }
}

pub(crate) struct PacedTask<'a> {
    pace: &'a Pace,
    slice_began: Instant,
    rests: u32,
}

impl PacedTask<'_> {
    /// May block the thread, so the caller holds no lock that apply needs.
    pub(crate) fn rest_if_due(&mut self) {
        let is_slow = self.pace.is_slow.load(Ordering::Relaxed);
        if is_slow && self.rests < RESTS_MAX && self.slice_began.elapsed() >= SLICE {
            thread::sleep(REST);
            self.rests += 1;
            self.slice_began = Instant::now();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rests_after_slice(task: &mut PacedTask<'_>) -> bool {
        let before = task.rests;
        thread::sleep(SLICE);
        task.rest_if_due();
        task.rests > before
    }

    #[test]
    fn a_task_rests_only_while_nobody_waits_and_not_for_ever() {
        let pace = Pace::default();
        let mut task = pace.begin_task();
        assert!(!rests_after_slice(&mut task));

        let slow = pace.slow_down();
        assert!(rests_after_slice(&mut task));
        pace.hurry();
        assert!(!rests_after_slice(&mut task));
        drop(slow);

        drop(pace.slow_down());
        assert!(!rests_after_slice(&mut task));

        let _slow = pace.slow_down();
        task.rests = RESTS_MAX;
        assert!(!rests_after_slice(&mut task));
    }
}
