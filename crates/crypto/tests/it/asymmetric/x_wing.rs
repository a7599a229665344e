//! HPKE with X-Wing against the published vectors of the KEM, and the rejection of bad input.

use conclave_crypto::hpke::HpkeError;
use conclave_crypto::x_wing::{OVERHEAD, XWingPrivateKey, XWingPublicKey};
use conclave_crypto::{Key, SeededEntropy};
use serde_json::Value;

use crate::FixedEntropy;

fn key(seed: &[u8]) -> XWingPrivateKey {
    XWingPrivateKey::from_seed(Key::from_slice(seed).unwrap())
}

#[test]
fn the_published_vectors_of_x_wing() {
    let file: Value = serde_json::from_str(include_str!("../../vectors/x-wing.json")).unwrap();
    let vectors = file["vectors"].as_array().unwrap();
    assert_eq!(vectors.len(), 3);
    for vector in vectors {
        let field = |name: &str| hex::decode(vector[name].as_str().unwrap()).unwrap();
        let private = key(&field("sk"));
        let public = XWingPublicKey::from_bytes(&field("pk")).unwrap();
        assert_eq!(private.public(), public);
        let encrypted =
            public.seal(b"i", b"a", b"text", &mut FixedEntropy(field("eseed"))).unwrap();
        assert!(encrypted.starts_with(&field("ct")));
        assert_eq!(encrypted.len(), OVERHEAD + 4);
        assert!(private.open(b"i", b"a", &encrypted).unwrap().ct_eq(b"text"));
    }
}

#[test]
fn both_halves_of_the_encapsulated_key_and_the_context_count() {
    let private = key(&[1; 32]);
    let entropy = &mut SeededEntropy::from_number(1);
    let encrypted = private.public().seal(b"i", b"a", b"text", entropy).unwrap();
    // The parts of ML-KEM and X25519, the ciphertext, and the tag.
    for at in [0, 1088, 1120, encrypted.len() - 1] {
        let mut changed = encrypted.clone();
        changed[at] ^= 1;
        assert_eq!(private.open(b"i", b"a", &changed).err(), Some(HpkeError::NotAuthentic), "{at}");
    }
    assert!(private.open(b"j", b"a", &encrypted).is_err());
    assert!(private.open(b"i", b"b", &encrypted).is_err());
    assert!(key(&[2; 32]).open(b"i", b"a", &encrypted).is_err());
    for found in [0, 48, OVERHEAD - 1] {
        let refused = private.open(b"i", b"a", &encrypted[..found]).err();
        assert_eq!(refused, Some(HpkeError::TooShort { found }));
    }
}

#[test]
fn a_malformed_public_key_is_refused() {
    let valid = key(&[1; 32]).public().as_bytes().to_vec();
    let unreduced = [&[0xff; 3], &valid[3..]].concat();
    for bytes in [&[], &valid[..32], &valid[1..], &[&valid[..], &[0]].concat(), &unreduced[..]] {
        assert_eq!(XWingPublicKey::from_bytes(bytes), Err(HpkeError::MalformedHybridKey));
    }
}
