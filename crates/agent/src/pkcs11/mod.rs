//! The other end of the PKCS#11 library. [`conclave_pkcs11_wire`] has the messages.
//!
//! Each key is a *token* of its own, because one key of an unknown type hides a whole token from
//! some programs. The agent keeps only public keys and certificates, so every signature and every
//! decryption is one operation of the cluster.

mod certificates;
mod failure;
mod key_option;
mod mechanisms;
mod objects;
mod public_key;
mod server;
mod tokens;

pub use self::failure::Failure;
pub use self::key_option::KeyOption;
pub use self::server::{Socket, serve};
pub use self::tokens::Tokens;
