//! The port: TLS with pinned clients, and a bounded number of connections.

mod connection;
mod credentials;
mod listener;
mod pins;
mod warnings;

pub use self::credentials::TlsPaths;
pub use self::listener::{Entrance, serve};
