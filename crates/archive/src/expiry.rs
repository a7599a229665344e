//! Whether a lifecycle rule can have removed a file of entries.
//!
//! A rule counts days, and the window counts bytes. So in a quiet domain, a file may expire while the
//! nodes still have its entries. Only the operators can tell that from a loss.

use conclave_audit::archive::HOUR_MS;

const DAY_MS: u64 = 24 * HOUR_MS;
/// Without a stated age, the loss of a younger file is damage.
const UNSTATED_DAYS_MIN: u32 = 30;

/// The operators' statement, at one moment.
#[derive(Clone, Copy, Debug)]
pub struct Expiry {
    /// The setting `audit.archive_expires_days`.
    pub days: Option<u32>,
    /// Milliseconds since the Unix epoch.
    pub now_ms: u64,
}

impl Expiry {
    /// Whether the stated age has passed for a file whose last entry is from `last_ms`. A store counts
    /// from the write of the file, which is later.
    pub fn has_passed(self, last_ms: u64) -> bool {
        self.days.is_some() && self.may_have_passed(last_ms)
    }

    /// Like [`Self::has_passed`], but without a statement, any old file may have expired.
    pub fn may_have_passed(self, last_ms: u64) -> bool {
        self.now_ms.saturating_sub(last_ms)
            >= u64::from(self.days.unwrap_or(UNSTATED_DAYS_MIN)) * DAY_MS
    }
}
