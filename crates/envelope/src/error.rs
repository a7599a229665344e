//! The errors of encrypting and decrypting a message.

use std::io;

/// The reason why a message cannot be written or read. Discard all output after an error.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum EnvelopeError {
    #[error("cannot read the input: {0}")]
    Read(io::Error),
    #[error("cannot write the output: {0}")]
    Write(io::Error),
    #[error("the message ends too early; discard the output, and get the complete message")]
    Truncated,
    /// The message was changed, or is not in the format.
    #[error("the message is damaged: {0}; discard the output")]
    Damaged(&'static str),
    #[error("{0} is not supported; decrypt the message with the AWS Encryption SDK")]
    Unsupported(&'static str),
    #[error("{0} is too large for a message")]
    TooLarge(&'static str),
}
