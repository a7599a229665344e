//! The commands that encrypt, decrypt and generate secrets.

pub(crate) mod data_key;
pub(crate) mod decrypt;
pub(crate) mod encrypt;
mod envelope;
pub(crate) mod random;
pub(crate) mod re_encrypt;
mod re_encrypt_lines;
mod source_key;
