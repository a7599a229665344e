//! The generated reference page and server traits of the API, and the fields of newer versions.

#![allow(clippy::unwrap_used, reason = "a failed helper fails its test")]

mod caller_reason;
mod causes;
mod reference;
mod server_traits;
mod unknown_fields;
