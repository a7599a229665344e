//! Size limits, equal to the limits of the service.

/// The largest plaintext that Encrypt takes.
pub const PLAINTEXT_BYTES_MAX: usize = 4096;

/// The largest message in either direction.
pub(crate) const MESSAGE_BYTES_MAX: usize = 4 * 1024 * 1024;
