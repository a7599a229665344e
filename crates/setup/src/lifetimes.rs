//! The lifetimes that apply where neither a description nor a flag names one.

use conclave_kms::access::{CLIENT_LIFETIME_SECONDS_DEFAULT, LIFETIME_SECONDS};

/// The lifetimes of an issuing CA, and of the certificates that it makes for clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DefaultLifetimes {
    /// Unless the root ends earlier.
    pub issuing_ca_days: u32,
    /// A client renews after half of this time.
    pub client_seconds: u32,
}

impl DefaultLifetimes {
    /// For a new cluster. The CA lasts eleven years, so that the notice of its end comes after ten,
    /// and a person can be away for six months.
    pub const LONG: Self = Self { issuing_ca_days: 4_018, client_seconds: *LIFETIME_SECONDS.end() };
    /// For an issuing CA that is enabled by hand, and for a cluster that version 0.5 has initialized.
    pub const SHORT: Self =
        Self { issuing_ca_days: 1_825, client_seconds: CLIENT_LIFETIME_SECONDS_DEFAULT };
}
