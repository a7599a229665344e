//! Tests of symmetric encryption, hashes, MACs and key derivation.

mod aead;
mod gmac;
mod hashes;
mod key_wrap;
mod macs;
