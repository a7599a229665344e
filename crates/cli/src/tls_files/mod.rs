//! The certificate and the key of a client on disk: loading, reloading and renewal.

mod access;
mod fallback;
mod load;
mod reload;
mod renew;
mod replace;
mod schedule;

pub(crate) use self::access::{count_users, read_tls};
pub(crate) use self::fallback::{Fallback, check_record_forever};
pub(crate) use self::load::{has_previous, have_common_file, load_tls};
pub(crate) use self::reload::{await_usable, reload_forever, reload_renewable_forever};
pub(crate) use self::renew::{Issuers, Occasion, check_issued, renew};
pub(crate) use self::schedule::{RenewalPolicy, renew_forever};
