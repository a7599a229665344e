//! The other end of the PKCS#11 library. [`conclave_pkcs11_wire`] has the messages.
//!
//! The options alone fix the *slots*: one for each named *token*, and one for each key without such
//! a name. A slot is empty until one of its keys has loaded. The agent keeps only public keys and
//! certificates, so every use of a private key is one operation of the cluster.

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
