//! Wiping of the stack after work on a secret.
//!
//! Ciphers, hashes and decoders copy blocks of their input into local variables. The copies stay
//! below the stack pointer until another call happens to reach the same depth.

/// The wiped depth in bytes. Enough for HPKE in a build without optimization.
const DEPTH: usize = 128 << 10;

/// Runs `work`, and then overwrites the stack that `work` has used. The wiping takes a few
/// microseconds, so use this function for shares and root keys, not for every request.
pub fn with_wiped_stack<T>(work: impl FnOnce() -> T) -> T {
    let result = run_in_own_frame(work);
    zeroize::zeroize_stack::<DEPTH>();
    result
}

/// Inlined work would use the caller's frame, which is not wiped.
#[inline(never)]
fn run_in_own_frame<T>(work: impl FnOnce() -> T) -> T {
    work()
}
