//! KMIP 1.0 to 1.4, the protocol by which databases and storage systems ask for their keys.
//!
//! An *object* of KMIP is a stored key, and all objects of an agent have one *parent*, the key that
//! encrypts them. The agent keeps no object: every operation asks the cluster.
//!
//! `server` admits the pinned clients, `wire` parses, `engine` runs a batch, and `operations` calls
//! the `parent`. `objects` translates between stored keys and KMIP's types and attributes.
//! `import` is a client, which copies the objects of another server.

mod engine;
pub mod import;
mod objects;
mod operations;
mod parent;
mod server;
mod wire;

pub use self::engine::{Engine, Reply};
pub use self::server::{Entrance, TlsPaths, serve};
pub use self::wire::{Item, Tag, TtlvError, Value};
