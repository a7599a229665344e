//! The waiting period for deletion and the period of automatic rotation.

use conclave_input::time::DAY_MS;

use crate::model::refusal::Refusal;
use crate::model::refusal::bounds::check_number;

/// The waiting period before a key's destruction: 7 to 30 days.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Days(u32);

impl Days {
    pub(crate) const SHORTEST: Self = Self(7);
    pub(crate) const LONGEST: Self = Self(30);

    /// Parses the period. The default is 30 days.
    ///
    /// # Errors
    /// [`Refusal::Invalid`] if the number is out of bounds.
    pub fn parse(days: Option<i32>) -> Result<Self, Refusal> {
        Ok(Self(check_number(
            "pendingWindowInDays",
            days.unwrap_or(30),
            Self::SHORTEST.0,
            Self::LONGEST.0,
        )?))
    }

    pub(crate) const fn get(self) -> u32 {
        self.0
    }

    pub(crate) fn after(self, now_ms: u64) -> u64 {
        after_days(now_ms, self.0)
    }
}

/// The period of automatic rotation: 90 to 2560 days.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RotationPeriod(u32);

impl RotationPeriod {
    /// Parses the period. The default is 365 days.
    ///
    /// # Errors
    /// [`Refusal::Invalid`] if the number is out of bounds.
    pub fn parse(days: Option<i32>) -> Result<Self, Refusal> {
        Ok(Self(check_number("rotationPeriodInDays", days.unwrap_or(365), 90, 2560)?))
    }

    pub(crate) fn days(self) -> u32 {
        self.0
    }

    pub(crate) fn after(self, now_ms: u64) -> u64 {
        after_days(now_ms, self.0)
    }
}

/// Adds days of exactly 24 hours to a time in milliseconds.
pub(crate) fn after_days(now_ms: u64, days: u32) -> u64 {
    now_ms.saturating_add(u64::from(days) * DAY_MS)
}
