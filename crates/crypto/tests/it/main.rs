//! Conformance tests: published vectors, independent implementations and properties. The folders
//! mirror `src/`.

#![allow(clippy::unwrap_used, reason = "a failed helper fails its test")]
#![expect(clippy::disallowed_methods, reason = "tests look at secrets")]

mod asymmetric;
mod entropy;
mod secrets;
mod self_test;
mod shake;
mod sharing;
mod stack;
mod symmetric;

use conclave_crypto::{Entropy, Key};

/// Supplies the "random" bytes of a test vector. Drawing more bytes fails the test.
struct FixedEntropy(Vec<u8>);

impl Entropy for FixedEntropy {
    fn fill(&mut self, out: &mut [u8]) {
        assert!(out.len() <= self.0.len(), "the vector prescribes less entropy than is drawn");
        let rest = self.0.split_off(out.len());
        out.copy_from_slice(&self.0);
        self.0 = rest;
    }
}

fn key(byte: u8) -> Key {
    Key::from_array(Box::new([byte; 32]))
}
