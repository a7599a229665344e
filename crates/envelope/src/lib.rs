//! Streaming envelope encryption, in version 2 of the message format of the AWS Encryption SDK
//! (AWS Encryption SDK Specification, "Message Header" and "Message Body").
//!
//! A *data key* from the KMS encrypts a message. The message's header carries the data key in
//! encrypted form, and the body is a sequence of *frames* under AES-256-GCM. Memory holds a single
//! frame. The crate calls no KMS: the caller generates or decrypts the data key.
//!
//! [`encrypt()`] writes the algorithm suite 0x0478, with key commitment. [`Decryptor`] also reads the
//! SDK's default suite 0x0578, which adds an ECDSA signature.

mod cipher;
mod decrypt;
mod encrypt;
mod error;
mod header;
mod source;

pub use conclave_crypto::{Entropy, Key, Secret, SystemEntropy};
pub use decrypt::Decryptor;
pub use encrypt::encrypt;
pub use error::EnvelopeError;
pub use header::{Context, EncryptedDataKey, RESERVED_PREFIX, is_message};

/// A name for the context of each data key, which tells the key from a small ciphertext. Otherwise a
/// known plaintext of 32 bytes could serve as the data key of a forged message.
pub const DATA_KEY_MARKER: &str = "conclave-envelope";
