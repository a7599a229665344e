//! The progress of a long command, on a terminal's stderr.

use std::{
    io::{self, IsTerminal},
    sync::LazyLock,
    time::{Duration, Instant},
};

use indicatif::{MultiProgress, ProgressBar};

/// Shorter waits show no spinner.
pub(super) const SPINNER_AFTER: Duration = Duration::from_millis(400);
const REDRAW_AFTER: Duration = Duration::from_millis(100);

/// All spinners of the process, which share stderr.
pub(super) static SPINNERS: LazyLock<MultiProgress> = LazyLock::new(MultiProgress::new);

/// A line that appears once the work is noticeably long, and disappears on drop.
pub(crate) struct Progress {
    /// `None` if nothing is ever shown.
    next_draw: Option<Instant>,
    line: Option<ProgressBar>,
}

impl Progress {
    /// Shows nothing unless stderr is a terminal.
    pub(crate) fn start() -> Self {
        let next_draw = io::stderr().is_terminal().then(|| Instant::now() + SPINNER_AFTER);
        Self { next_draw, line: None }
    }

    pub(crate) fn hidden() -> Self {
        Self { next_draw: None, line: None }
    }

    /// Replaces the text. Cheap enough for every item of a stream.
    pub(crate) fn update(&mut self, text: impl FnOnce() -> String) {
        if self.next_draw.is_some_and(|due| due <= Instant::now()) {
            self.next_draw = Some(Instant::now() + REDRAW_AFTER);
            let line = self.line.get_or_insert_with(|| SPINNERS.add(ProgressBar::new_spinner()));
            line.set_message(text());
            line.tick();
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.line.iter().for_each(ProgressBar::finish_and_clear);
    }
}
