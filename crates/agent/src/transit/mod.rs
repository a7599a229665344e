//! The API of the transit engine of Vault and OpenBao.
//!
//! A *mount* is the first part of a path, and holds named keys. The agent stores nothing: a name is
//! an alias, and a setting is a tag. `docs/transit-compatibility.md` lists the differences.
//!
//! `server` checks the token, `body` reads within a budget, `wire` parses, and `engine`
//! chooses a function of `keys` or `operations`. [`import`] moves a key out of a running Vault.

mod body;
mod engine;
pub mod import;
mod keys;
mod operations;
mod server;
mod status;
mod token;
mod wire;

pub use self::engine::Engine;
pub use self::server::{Address, Entrance, serve};
pub use self::wire::{KeyName, Mount, Reply};
