//! The messages between the PKCS#11 library and `conclave agent`.
//!
//! A connection carries a [`Request`] and its [`Response`] at a time. The agent may close it after any
//! response, and before 0.6 always does. A message is a version byte, the
//! length of the body, and the body. Numbers have 32 bits and are big-endian; byte strings and lists
//! begin with their length. The first number of a body selects the variant, and the fields follow in
//! the order of their declaration.
//!
//! A program keeps its library loaded while the agent is upgraded. So a changed layout needs a new
//! variant or version, and the agent must go on answering the old one.

mod codec;
mod digest_info;
mod key;
mod message;
mod slot;

pub use codec::{HEADER_BYTES, WireError};
pub use digest_info::digest_info_prefix;
pub use key::{
    Attribute, KEYS_MAX, Key, KeyName, LABEL_BYTES_MAX, Mechanism, OBJECTS_MAX, Object, Value,
};
pub use message::{DATA_BYTES_MAX, Request, Response};
pub use slot::Slot;
