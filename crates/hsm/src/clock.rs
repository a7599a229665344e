//! Records the start of every call into the module, so other threads can detect a call that hangs.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use cryptoki::error::Error;

use crate::error::{HsmError, classify_error};

/// The start time of the call in progress, if any.
#[derive(Debug, Default)]
pub(crate) struct CallClock {
    started: Mutex<Option<Instant>>,
}

impl CallClock {
    /// Runs a timed call, and converts a failure to an [`HsmError`].
    pub(crate) fn call<T>(&self, call: impl FnOnce() -> Result<T, Error>) -> Result<T, HsmError> {
        self.time(call).map_err(|error| classify_error(&error))
    }

    /// Runs a timed call, and returns the result unchanged.
    pub(crate) fn time<T>(&self, call: impl FnOnce() -> T) -> T {
        self.set(Some(Instant::now()));
        let result = call();
        self.set(None);
        result
    }

    /// The duration so far of the call in progress.
    pub(crate) fn elapsed(&self) -> Option<Duration> {
        self.started.lock().unwrap_or_else(PoisonError::into_inner).map(|started| started.elapsed())
    }

    fn set(&self, started: Option<Instant>) {
        *self.started.lock().unwrap_or_else(PoisonError::into_inner) = started;
    }
}
