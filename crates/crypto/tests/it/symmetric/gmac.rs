//! GMAC against XAES-256-GCM, which has its own vectors, and the rejection of modified input.

use conclave_crypto::aead::{NONCE_LEN, encrypt};
use conclave_crypto::gmac::{compute_tag, verify_tag};

use crate::{FixedEntropy, key};

const NONCE: [u8; NONCE_LEN] = [7; NONCE_LEN];

#[test]
fn a_tag_is_that_of_an_empty_aead_message() {
    for len in [0, 1, 15, 16, 17, 64, 1_000] {
        let message = vec![0xa5; len];
        let encrypted = encrypt(&key(1), &mut FixedEntropy(NONCE.to_vec()), &message, b"");
        assert_eq!(compute_tag(&key(1), &NONCE, &message)[..], encrypted[NONCE_LEN..], "{len}");
    }
}

#[test]
fn a_tag_fits_only_its_key_its_nonce_and_its_message() {
    let message = [0_u8; 100];
    let tag = compute_tag(&key(1), &NONCE, &message);
    assert!(verify_tag(&key(1), &NONCE, &message, &tag));
    assert!(!verify_tag(&key(2), &NONCE, &message, &tag));
    assert!(!verify_tag(&key(1), &[8; NONCE_LEN], &message, &tag));
    // GCM pads with zeros, so only the length tells these messages apart.
    assert!(!verify_tag(&key(1), &NONCE, &message[..99], &tag));
    for bit in 0..8 * message.len() {
        let mut changed = message;
        changed[bit / 8] ^= 1 << (bit % 8);
        assert!(!verify_tag(&key(1), &NONCE, &changed, &tag), "{bit}");
    }
}
