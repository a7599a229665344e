//! The operations of the service, with a file per operation.
//!
//! Every file has the same parts: a struct with the validated parameters, `parse` for the protocol
//! message, `describe` for the audit entry, and `perform`. `perform` reads and writes through a
//! transaction (`txn`), which the server commits afterwards. A mutation also has `response`, which
//! builds the response for the first attempt and for retries.
//!
//! Beside its file and its messages in the protos, a new operation needs these entries:
//!
//! - in this crate: an `impl TryFrom` in a `registry.rs`, a variant in `Response` and in `Action`,
//!   and a row in `Action::ALL`, `Action::name` and `Action::roles`;
//! - the name of the action in `policy/src/action.rs`;
//! - the codec in `server/src/rpc/codec.rs`, and the method in `client/src/methods.rs`;
//! - if AWS KMS lacks the operation, the name in `OWN_OPERATIONS` of `proto/build/names.rs`.

mod access;
pub(crate) mod admin;
mod aliases;
mod encryption;
pub(crate) mod environment;
mod grants;
mod import;
mod key_agreement;
pub(crate) mod keys;
mod metadata;
mod policies;
mod prelude;
mod registry;
mod rotation;
mod scheduled;
pub(crate) mod signing;
mod tags;
mod unsupported;
