//! When a certificate expires, and when operators should hear of the expiry.

use crate::dates::DAY_SECS;

/// The longest notice of an expiry.
const NOTICE_SECS_MAX: i64 = 21 * DAY_SECS;
/// Automatic issuers renew when a third of the lifetime is left, so a quarter means that they failed.
const NOTICE_SHARE_OF_LIFETIME: i64 = 4;

/// The end of a certificate or of a chain, in Unix seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Expiry {
    /// The last valid second.
    pub not_after: i64,
    /// A renewal is due after this time: in the last quarter of the lifetime, and at most three
    /// weeks before the end.
    pub renew_after: i64,
}

/// The first and the last second of a certificate, as Unix time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lifetime {
    /// The issuance, for a certificate of the issuing CA, which backdates.
    pub start: i64,
    /// The last valid second.
    pub end: i64,
}

/// The place of a CA above a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CaRole {
    /// In the CA file.
    Root,
    /// In the certificate file, and of no domain.
    Intermediate,
    /// A domain has its key.
    Issuing,
}

impl Lifetime {
    /// The end, with its notice.
    pub fn expiry(self) -> Expiry {
        Expiry::new(self.start, self.end)
    }

    /// The lifetime that ends first.
    #[must_use]
    pub fn first_to_end(self, other: Self) -> Self {
        if other.end < self.end { other } else { self }
    }
}

impl Expiry {
    /// The expiry of a certificate with these dates.
    pub fn new(not_before: i64, not_after: i64) -> Self {
        let notice = not_after.saturating_sub(not_before) / NOTICE_SHARE_OF_LIFETIME;
        Self { not_after, renew_after: not_after.saturating_sub(notice.clamp(0, NOTICE_SECS_MAX)) }
    }

    /// The expiry of a chain that needs both certificates.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self {
            not_after: self.not_after.min(other.not_after),
            renew_after: self.renew_after.min(other.renew_after),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_notice_is_a_quarter_of_the_lifetime_and_at_most_three_weeks() {
        let notice = |days: i64| -Expiry::new(-days * DAY_SECS, 0).renew_after / 3_600;
        assert_eq!([1, 28, 84, 3_650].map(notice), [6, 7 * 24, 21 * 24, 21 * 24]);
    }

    #[test]
    fn a_short_lived_issuer_does_not_hide_the_end_of_the_root() {
        let root = Expiry::new(-3_650 * DAY_SECS, 10 * DAY_SECS);
        let chain = root.and(Expiry::new(0, DAY_SECS));
        assert_eq!(chain, Expiry { not_after: DAY_SECS, renew_after: -11 * DAY_SECS });
    }
}
