//! Targets for key stores: their ciphertexts, and the frames of the process with the vendor's module.

use std::convert::Infallible;

use conclave_crypto::{Key, Secret, hmac_sha256};
use conclave_key_store::fuzzing::{parse_frame, valid_frames};
use conclave_kms::KeyId;
use conclave_kms::ciphertext::{Envelope, Header, SALT_LEN, encrypt, encrypt_with_store};
use conclave_kms::params::EncryptionContext;

use crate::Target;
use crate::fixture::entropy;

pub(super) const STORE_CIPHERTEXT: Target = Target {
    name: "store_ciphertext",
    run: store_ciphertext,
    valid: || vec![golden_ciphertext()],
    smoke_cases: 6_000,
};

pub(super) const STORE_FRAME: Target =
    Target { name: "store_frame", run: parse_frame, valid: valid_frames, smoke_cases: 18_000 };

const PLAINTEXT: &[u8] = b"plaintext";
const MATERIAL: u8 = 1;
const SECRET: u8 = 2;
const OTHER: u8 = 3;

/// Only the unmodified ciphertext decrypts, and only with both the material and the secret. Returns
/// whether it has.
fn store_ciphertext(input: &[u8]) -> bool {
    let Some(envelope) = Envelope::parse(input) else { return false };
    let decrypt = |material, secret| {
        let Ok(plaintext) = envelope.decrypt_with_store(&key(material), &context(), device(secret));
        plaintext
    };
    let opened = decrypt(MATERIAL, SECRET);
    assert_eq!(opened.is_some(), input == golden_ciphertext(), "another ciphertext opened");
    assert!(decrypt(MATERIAL, OTHER).is_none() && decrypt(OTHER, SECRET).is_none());
    // A single changed byte turns one format into the other.
    let forged = encrypt(header(), &key(MATERIAL), &context(), &plaintext(), &mut entropy());
    assert_eq!(envelope.decrypt(&key(MATERIAL), &context()).is_some(), input == forged);
    opened.is_some_and(|opened| opened.ct_eq(PLAINTEXT))
}

fn golden_ciphertext() -> Vec<u8> {
    let Ok(ciphertext) = encrypt_with_store(
        header(),
        &key(MATERIAL),
        &[4; SALT_LEN],
        &context(),
        &plaintext(),
        &mut entropy(),
        device(SECRET),
    );
    ciphertext
}

fn device(secret: u8) -> impl FnOnce([u8; 32]) -> Result<Key, Infallible> {
    move |challenge| Ok(Key::from_array(Box::new(hmac_sha256(&key(secret), &[&challenge]))))
}

fn key(byte: u8) -> Key {
    Key::from_array(Box::new([byte; 32]))
}

fn header() -> Header {
    let key = KeyId::parse("00112233-4455-5677-8899-aabbccddeeff").expect("a key id");
    Header { key, version: 1 }
}

fn context() -> EncryptionContext {
    EncryptionContext::parse([("purpose".to_owned(), "test".to_owned())]).expect("a context")
}

fn plaintext() -> Secret {
    Secret::copy_from(PLAINTEXT)
}
