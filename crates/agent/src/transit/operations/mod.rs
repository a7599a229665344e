//! The paths that use a key.

mod batch;
mod cipher;
mod collector;
mod encryption;
mod random;
mod scheme;
mod signing;

pub(super) use self::cipher::RSA_ALGORITHM;
pub(super) use self::encryption::{data_key, decrypt, encrypt, rewrap};
pub(super) use self::random::random;
pub(super) use self::signing::{hmac, sign, verify};
