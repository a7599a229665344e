//! The objects of a key store: HMAC keys, called *secrets*, and signing *pairs*.
//!
//! A [`Token`] is one login, and each of its [`StoreSession`]s serves one thread. They are read-only,
//! and only find objects, read attributes and sign. Labels need not be unique, so a use names the
//! object's *fingerprint* too. All calls block, and may hang.
//!
//! Only an offline command calls [`create_object`].

mod attributes;
mod create;
mod error;
mod login;
mod public_key;
mod search;
mod session;
mod signing;

pub use create::{CreatedObject, NewObject, create_object, create_secret};
pub use error::StoreError;
pub use public_key::PairKind;
pub use session::{Fingerprint, ObjectReport, SECRET_FINGERPRINT_MESSAGE, StoreSession, Token};
pub use signing::Operation;
