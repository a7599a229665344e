//! Runs the Wycheproof vectors as requests, with a file per algorithm family. `crates/crypto` runs
//! the vectors on the primitives.
//!
//! Every vector is counted by outcome and compared with literal counts, so no vector is skipped
//! silently. Unsupported curves, hash functions, salts and sizes are counted too.

#[path = "../../../../crypto/tests/it/shake.rs"]
#[allow(dead_code, reason = "the vectors of other families need more of it")]
mod shake;

mod ecdh;
mod ecdsa;
mod ed25519;
mod key_wrap;
mod macs;
mod ml_dsa;
mod ml_kem;
mod oaep;
mod published;
mod rsa;

use std::collections::BTreeMap;

use conclave_kms::{KeySpec, KeyUsage, Refusal, Request, Response};
use conclave_store::MemoryStore;

use crate::common::Service;
use crate::import_helpers::{AES, ImportParams, create_key, import, send};

/// A key in a separate service. The store is reset before every import, so the key accepts any
/// material.
struct ImportedKey {
    service: Service,
    key: String,
    wrapped: ImportParams,
    /// The store before any import. `full` is the store after the latest import.
    empty: MemoryStore,
    full: MemoryStore,
}

impl ImportedKey {
    fn new(spec: KeySpec, usage: KeyUsage) -> Self {
        let mut service = Service::new();
        let key = create_key(&mut service, spec, usage);
        let wrapped = ImportParams::new(&mut service, &key, AES);
        let empty = service.store.clone();
        Self { service, key, wrapped, full: empty.clone(), empty }
    }

    /// Replaces the key's material.
    fn import(&mut self, material: &[u8]) -> Result<(), String> {
        self.import_wrapped(self.wrapped.wrap(material))
    }

    fn import_wrapped(&mut self, encrypted_key_material: Vec<u8>) -> Result<(), String> {
        self.service.store = self.empty.clone();
        let request = conclave_proto::v1::ImportKeyMaterialRequest {
            encrypted_key_material,
            ..self.wrapped.request(&[1])
        };
        let imported = import(&mut self.service, &request);
        self.full = self.service.store.clone();
        imported.map(drop)
    }

    /// Sends a request and returns the response or the refusal. Resetting the store keeps the cost
    /// constant over thousands of vectors.
    fn send<R: TryFrom<Response>>(
        &mut self,
        request: impl TryInto<Request, Error = Refusal>,
    ) -> Result<R, String> {
        self.service.store = self.full.clone();
        send(&mut self.service, "uma", request)
    }
}

/// The number of vectors per outcome.
#[derive(Default)]
struct Tally(BTreeMap<&'static str, usize>);

impl Tally {
    fn count(&mut self, what: &'static str) {
        self.count_all(what, 1);
    }

    fn count_all(&mut self, what: &'static str, vectors: usize) {
        *self.0.entry(what).or_default() += vectors;
    }

    #[track_caller]
    fn assert(&self, expected: &[(&'static str, usize)]) {
        let counted: Vec<_> = self.0.iter().map(|(what, count)| (*what, *count)).collect();
        assert_eq!(counted, expected);
    }
}

/// Whether a refusal is the given exception, with any message.
fn is_exception(refused: &str, exception: &str) -> bool {
    refused.split_once(": ").is_some_and(|(name, _)| name == exception)
}

/// DER for tests: a tag, and content of less than 64 KiB.
fn der(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let [high, low] = u16::try_from(content.len()).unwrap().to_be_bytes();
    let head = match content.len() {
        0..=0x7f => vec![tag, low],
        0x80..=0xff => vec![tag, 0x81, low],
        _ => vec![tag, 0x82, high, low],
    };
    [head, content].concat()
}

/// Wraps a private key in PKCS #8. `algorithm` is the content of the algorithm identifier, in hex.
fn pkcs8(algorithm: &str, key: &[u8]) -> Vec<u8> {
    let algorithm = der(0x30, &[&hex::decode(algorithm).unwrap()]);
    der(0x30, &[&[2, 1, 0], &algorithm, &der(4, &[key])])
}

/// Wraps a public key in SubjectPublicKeyInfo. See [`pkcs8`] for `algorithm`.
fn spki(algorithm: &str, key: &[u8]) -> Vec<u8> {
    let algorithm = der(0x30, &[&hex::decode(algorithm).unwrap()]);
    der(0x30, &[&algorithm, &der(3, &[&[0], key])])
}
