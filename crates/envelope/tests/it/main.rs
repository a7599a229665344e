//! Round trips and damaged messages. `scripts/aws-clients` exchanges messages with the AWS
//! Encryption SDK.

#![allow(clippy::unwrap_used, reason = "a failed helper fails its test")]

use conclave_crypto::{Key, SystemEntropy};
use conclave_envelope::{Context, Decryptor, EncryptedDataKey, EnvelopeError, encrypt, is_message};

const FRAME: usize = 64 * 1024;

fn key(byte: u8) -> Key {
    Key::from_slice(&[byte; 32]).unwrap()
}

fn message(plaintext: &[u8]) -> Vec<u8> {
    let encrypted = EncryptedDataKey { key_arn: "arn".to_owned(), ciphertext: vec![1, 2, 3] };
    let context = Context::from([("name".to_owned(), String::new())]);
    let mut message = Vec::new();
    encrypt(&key(1), encrypted, context, &mut SystemEntropy, plaintext, &mut message).unwrap();
    message
}

fn decrypt(message: &[u8], key: &Key) -> Result<Vec<u8>, EnvelopeError> {
    let mut plaintext = Vec::new();
    Decryptor::new(message)?.decrypt(key, &mut plaintext).map(|()| plaintext)
}

#[test]
fn every_length_around_a_frame_comes_back() {
    for len in [0, 1, FRAME - 1, FRAME, FRAME + 1, 3 * FRAME] {
        let plaintext: Vec<u8> = (0..len).map(|at| (at % 251) as u8).collect();
        let message = message(&plaintext);
        assert!(is_message(&message));
        assert_eq!(decrypt(&message, &key(1)).unwrap(), plaintext, "{len}");
        assert!(decrypt(&message, &key(2)).is_err());
    }
}

#[test]
fn every_changed_bit_and_every_other_length_is_refused() {
    let message = message(b"short");
    for at in 0..message.len() {
        assert!(decrypt(&message[..at], &key(1)).is_err(), "cut at {at}");
        for bit in 0..8 {
            let mut changed = message.clone();
            changed[at] ^= 1 << bit;
            assert!(decrypt(&changed, &key(1)).is_err(), "bit {bit} of byte {at}");
        }
    }
    assert!(decrypt(&[&message[..], &[0]].concat(), &key(1)).is_err());
}

#[test]
fn frames_cannot_be_dropped_swapped_or_taken_from_another_message() {
    let [message, other] = [(); 2].map(|()| message(&[7; 2 * FRAME]));
    let (frame_len, final_len) = (4 + 12 + FRAME + 16, 8 + 12 + 4 + 16);
    let header_len = message.len() - 2 * frame_len - final_len;
    let (header, body) = message.split_at(header_len);
    let (first, second, last) =
        (&body[..frame_len], &body[frame_len..][..frame_len], &body[2 * frame_len..]);
    assert!(decrypt(&[header, first, second, last].concat(), &key(1)).is_ok());
    let foreign = &other[header_len..][..frame_len];
    for frames in
        [[first, second, &[]], [first, last, &[]], [second, first, last], [foreign, second, last]]
    {
        assert!(decrypt(&[header, &frames.concat()].concat(), &key(1)).is_err());
    }
}

#[test]
fn version_1_is_called_unsupported() {
    let message = [&[0x01, 0x80, 0x03, 0x78][..], &[0; 100]].concat();
    assert!(is_message(&message));
    let error = decrypt(&message, &key(1)).unwrap_err().to_string();
    assert!(error.contains("version 1") && error.contains("not supported"), "{error}");
}
