//! KMIP's messages as bytes. Nothing here calls the cluster.
//!
//! Specification: OASIS Key Management Interoperability Protocol 1.4, sections 6, 7 and 9.

pub(super) mod codes;
mod failure;
mod fields;
mod request;
mod response;
mod tag;
pub(super) mod ttlv;
mod version;

pub(super) use self::failure::{Failure, Reason, Result};
pub(super) use self::fields::Fields;
pub(super) use self::request::{BatchItem, Request, body_len};
pub(super) use self::response::Response;
pub use self::tag::Tag;
pub(super) use self::ttlv::{HEADER_LEN, encoded_len};
pub use self::ttlv::{Item, TtlvError, Value};
pub(super) use self::version::Version;
