//! The formats of the protocol, without I/O.

mod ciphertext;
mod fields;
mod limits;
mod name;
mod reply;
mod route;
mod versioned;

pub(super) use self::ciphertext::{Ciphertext, decrypt_message, encrypt_message};
pub(super) use self::fields::Fields;
pub(super) use self::limits::{BODY_BYTES_MAX, INPUT_BYTES_MAX, PLAINTEXTS_BYTES_MAX};
pub use self::name::{KeyName, Mount};
pub use self::reply::Reply;
pub(super) use self::reply::{Result, TransitError, invalid};
pub(super) use self::route::{KeyAction, Route, decode_path};
pub(super) use self::versioned::{Versioned, public_key_pem, to_base64};
