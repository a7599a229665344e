//! Size limits, equal to the limits of the service.

/// The largest plaintext that Encrypt takes.
pub const PLAINTEXT_BYTES_MAX: usize = 4096;

/// The largest encoded request. A request of the AWS API may have twice the size, with its headers.
pub(crate) const REQUEST_BYTES_MAX: usize = 64 * 1024;

/// The most items in one call of `Batch`.
pub const BATCH_ITEMS_MAX: usize = 1_000;

/// The largest encoded call of `Batch`.
pub(crate) const BATCH_BYTES_MAX: usize = 1 << 20;

/// The largest message in either direction.
pub(crate) const MESSAGE_BYTES_MAX: usize = 4 * 1024 * 1024;
