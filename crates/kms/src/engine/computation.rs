//! Slow cryptography outside of a decision: RSA private-key operations and checks of imported key
//! material. A *decision* is one call of `decide`. The server holds locks during the call, so slow
//! work inside a decision would block other requests.
//!
//! For example, Sign with an RSA key takes three steps:
//!
//! 1. The first decision finds no result in the request's `ComputedValue`, and returns a
//!    [`Computation`].
//! 2. The server runs the computation on a separate thread. The computation stores the signature in
//!    the `ComputedValue`.
//! 3. The server decides again on fresher state, and repeats all checks. The second decision uses
//!    the stored signature only if the key material is unchanged.

use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;

/// Slow work that must finish before a request can be decided.
pub struct Computation(Box<dyn FnOnce() + Send>);

impl Computation {
    /// Runs the computation and stores the result in the request.
    pub fn run(self) {
        (self.0)();
    }
}

impl fmt::Debug for Computation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Computation")
    }
}

/// A result, tagged with the input: the id of a key material or the hash of an import token.
type ResultSlot<T> = Mutex<Option<([u8; 32], Arc<T>)>>;

/// The field of a request that keeps the result of a [`Computation`] for the next decision.
pub(crate) struct ComputedValue<T>(Arc<ResultSlot<T>>);

impl<T> Default for ComputedValue<T> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<T> fmt::Debug for ComputedValue<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Computed")
    }
}

impl<T: Send + Sync + 'static> ComputedValue<T> {
    /// Returns the stored result for `input_id`, or else the computation to run first.
    pub(crate) fn get(
        &self,
        input_id: [u8; 32],
        compute: impl FnOnce() -> T + Send + 'static,
    ) -> Result<Arc<T>, Computation> {
        let stored = self.0.lock().clone();
        if let Some((_, result)) = stored.filter(|(stored_id, _)| *stored_id == input_id) {
            return Ok(result);
        }
        let slot = Arc::clone(&self.0);
        Err(Computation(Box::new(move || {
            let result = Arc::new(compute());
            *slot.lock() = Some((input_id, result));
        })))
    }
}
