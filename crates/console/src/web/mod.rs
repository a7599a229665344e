//! HTTP, without knowledge of sessions or clusters.

pub(crate) mod assets;
pub(crate) mod body;
pub(crate) mod listener;
mod origin;
pub(crate) mod response;

pub use listener::TlsConfig;
pub use origin::Origin;
pub(crate) use origin::{parse_secure_url, single_header};
