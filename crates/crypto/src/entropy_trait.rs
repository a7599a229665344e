//! The [`Entropy`] trait. The implementations are in `entropy.rs`, because they depend on modules
//! that use the trait.

/// A source of uniformly random bytes.
///
/// There is no error case: an implementation without randomness must not return.
pub trait Entropy: Send {
    /// Overwrites all of `out`.
    fn fill(&mut self, out: &mut [u8]);
}
