//! Records the start of every call into the module, so other threads can detect a call that hangs.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use cryptoki::error::Error;

use crate::error::{HsmError, from_call};

/// The start time of the call in progress, if any.
#[derive(Debug, Default)]
pub(crate) struct CallClock {
    began: Mutex<Option<Instant>>,
}

impl CallClock {
    /// Runs a timed call, and converts a failure to an [`HsmError`].
    pub(crate) fn call<T>(&self, call: impl FnOnce() -> Result<T, Error>) -> Result<T, HsmError> {
        self.watch(call).map_err(|error| from_call(&error))
    }

    /// Runs a timed call, and returns the result unchanged.
    pub(crate) fn watch<T>(&self, call: impl FnOnce() -> T) -> T {
        self.set(Some(Instant::now()));
        let answer = call();
        self.set(None);
        answer
    }

    /// The duration so far of the call in progress.
    pub(crate) fn under_way(&self) -> Option<Duration> {
        self.began.lock().unwrap_or_else(PoisonError::into_inner).map(|began| began.elapsed())
    }

    fn set(&self, began: Option<Instant>) {
        *self.began.lock().unwrap_or_else(PoisonError::into_inner) = began;
    }
}
