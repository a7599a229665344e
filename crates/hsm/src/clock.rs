//! Records the start of every call into the module, so other threads can detect a call that hangs.

use std::time::{Duration, Instant};

use cryptoki::error::Error;
use parking_lot::{Mutex, MutexGuard};

use crate::error::{HsmError, classify_error};

/// The extra time for the generation of an RSA key, which takes a TPM or a smart card up to minutes.
const SLOW_CALL_GRACE: Duration = Duration::from_secs(180);

/// The call in progress, if any.
#[derive(Debug, Default)]
pub(crate) struct CallClock {
    current: Mutex<Option<Call>>,
}

#[derive(Clone, Copy, Debug)]
struct Call {
    started: Instant,
    /// The time that the call may take beyond the usual timeout.
    grace: Duration,
}

impl CallClock {
    /// Runs a timed call, and converts a failure to an [`HsmError`].
    pub(crate) fn call<T>(&self, call: impl FnOnce() -> Result<T, Error>) -> Result<T, HsmError> {
        self.time(call).map_err(|error| classify_error(&error))
    }

    /// Like [`CallClock::call`], with [`SLOW_CALL_GRACE`].
    pub(crate) fn call_slow<T>(
        &self,
        call: impl FnOnce() -> Result<T, Error>,
    ) -> Result<T, HsmError> {
        self.time_with(SLOW_CALL_GRACE, call).map_err(|error| classify_error(&error))
    }

    /// Runs a timed call, and returns the result unchanged.
    pub(crate) fn time<T>(&self, call: impl FnOnce() -> T) -> T {
        self.time_with(Duration::ZERO, call)
    }

    /// The duration of the call in progress, if the call has used up `timeout` and its grace.
    pub(crate) fn overdue(&self, timeout: Duration) -> Option<Duration> {
        let Call { started, grace } = (*self.lock())?;
        Some(started.elapsed()).filter(|elapsed| *elapsed >= timeout + grace)
    }

    /// Whether a call of [`CallClock::call_slow`] is in progress.
    pub(crate) fn is_in_slow_call(&self) -> bool {
        self.lock().is_some_and(|call| !call.grace.is_zero())
    }

    fn time_with<T>(&self, grace: Duration, call: impl FnOnce() -> T) -> T {
        *self.lock() = Some(Call { started: Instant::now(), grace });
        let result = call();
        *self.lock() = None;
        result
    }

    fn lock(&self) -> MutexGuard<'_, Option<Call>> {
        self.current.lock()
    }
}
