//! The certificate and the key of a client on disk: loading, reloading and renewal.

mod load;
mod reload;
mod renew;
mod replace;
mod schedule;

pub(crate) use self::load::{have_common_file, load_tls};
pub(crate) use self::reload::reload_forever;
pub(crate) use self::renew::{Issuers, check_issued, renew};
pub(crate) use self::schedule::{RenewalPolicy, renew_forever};
