//! Encrypt and Decrypt, against published vectors and as real clients call them.

use conclave_agent::kmip::{Item, Tag, Value};

use super::client::*;

fn field(tag: Tag, hex: &str) -> Item {
    Item::new(tag, hex::decode(hex).unwrap().as_slice())
}

/// OpenBao's parameters, with the length of the IV in bytes.
fn gcm() -> Item {
    let fields = vec![
        Item::new(Tag::BLOCK_CIPHER_MODE, 9_u32),
        Item::new(Tag::CRYPTOGRAPHIC_ALGORITHM, 3_u32),
        Item::new(Tag::IV_LENGTH, 12_i32),
        Item::new(Tag::TAG_LENGTH, 16_i32),
    ];
    Item::new(Tag::CRYPTOGRAPHIC_PARAMETERS, fields)
}

fn cbc(padding: u32) -> Item {
    let fields =
        vec![Item::new(Tag::BLOCK_CIPHER_MODE, 1_u32), Item::new(Tag::PADDING_METHOD, padding)];
    Item::new(Tag::CRYPTOGRAPHIC_PARAMETERS, fields)
}

/// Test case 14 of the specification of GCM, by McGrew and Viega.
#[tokio::test]
async fn gcm_has_its_tag_where_the_version_has_it() {
    const CIPHERTEXT: &str = "cea7403d4d606b6e074ec5d3baf39d18";
    const TAG: &str = "d0d1c8a799996bf0265b98b5d48ab919";
    let mut kmip = Kmip::new();
    let id = kmip.register(&[0; 32], Vec::new()).await;
    let nonce = Item::new(Tag::IV_COUNTER_NONCE, [0_u8; 12].as_slice());
    let plaintext = vec![Item::new(Tag::DATA, [0_u8; 16].as_slice())];
    let payload = |data: &[Item]| [vec![id.clone(), gcm(), nonce.clone()], data.to_vec()].concat();
    let result = |data: &[Item]| -> Outcome { Ok([vec![id.clone()], data.to_vec()].concat()) };
    let joined = vec![field(Tag::DATA, &format!("{CIPHERTEXT}{TAG}"))];
    let separate =
        vec![field(Tag::DATA, CIPHERTEXT), field(Tag::AUTHENTICATED_ENCRYPTION_TAG, TAG)];
    for (minor, ciphertext) in [(2, &joined), (4, &separate)] {
        kmip.minor = minor;
        assert_eq!(kmip.call(ENCRYPT, payload(&plaintext)).await, result(ciphertext));
        assert_eq!(kmip.call(DECRYPT, payload(ciphertext)).await, result(&plaintext));
    }
    // The agent has kept no key between the requests.
    assert_eq!(kmip.cluster.count_entries("GetStoredKey"), 4);

    let aad = field(Tag::AUTHENTICATED_ENCRYPTION_ADDITIONAL_DATA, "01");
    let short_tag = field(Tag::AUTHENTICATED_ENCRYPTION_TAG, &TAG[..8]);
    for (fields, reason) in [
        (vec![joined[0].clone(), aad], CRYPTOGRAPHIC_FAILURE),
        (vec![separate[0].clone()], CRYPTOGRAPHIC_FAILURE),
        (Vec::new(), CRYPTOGRAPHIC_FAILURE),
        (vec![separate[0].clone(), short_tag], INVALID_FIELD),
        (vec![Item::new(Tag::INIT_INDICATOR, true)], FEATURE_NOT_SUPPORTED),
    ] {
        assert_eq!(kmip.call(DECRYPT, payload(&fields)).await, Err(reason), "{fields:?}");
    }
}

/// NIST SP 800-38A, F.2.1. The block of padding is OpenSSL's.
#[tokio::test]
async fn cbc_pads_as_asked_and_authenticates_nothing() {
    const CIPHERTEXT: &str = "7649abac8119b246cee98e9b12e9197d8964e0b149c10b7b682e6e39aaeb731c";
    let kmip = Kmip::new();
    let key = hex::decode("2b7e151628aed2a6abf7158809cf4f3c").unwrap();
    let id = kmip.register(&key, Vec::new()).await;
    let iv = field(Tag::IV_COUNTER_NONCE, "000102030405060708090a0b0c0d0e0f");
    let plaintext = field(Tag::DATA, "6bc1bee22e409f96e93d7e117393172a");
    let payload =
        |padding: u32, data: &Item| vec![id.clone(), cbc(padding), data.clone(), iv.clone()];
    let unpadded = field(Tag::DATA, &CIPHERTEXT[..32]);
    for (padding, ciphertext) in [(1, unpadded.clone()), (3, field(Tag::DATA, CIPHERTEXT))] {
        let encrypted = kmip.call(ENCRYPT, payload(padding, &plaintext)).await;
        assert_eq!(encrypted, Ok(vec![id.clone(), ciphertext.clone()]));
        assert_eq!(kmip.call(DECRYPT, payload(padding, &ciphertext)).await.unwrap()[1], plaintext);
    }
    assert_eq!(kmip.call(DECRYPT, payload(3, &unpadded)).await, Err(CRYPTOGRAPHIC_FAILURE));
    assert_eq!(
        kmip.call(ENCRYPT, payload(1, &field(Tag::DATA, "01"))).await,
        Err(CRYPTOGRAPHIC_FAILURE)
    );
    let mut with_aad = payload(3, &plaintext);
    with_aad.push(field(Tag::AUTHENTICATED_ENCRYPTION_ADDITIONAL_DATA, "01"));
    assert_eq!(kmip.call(ENCRYPT, with_aad).await, Err(INVALID_FIELD));
}

/// libmongocrypt leaves the IV to the server. The parameters may be an attribute of the key.
#[tokio::test]
async fn the_largest_plaintext_returns_under_a_new_random_iv() {
    let kmip = Kmip::new();
    let data = |len: usize| Item::new(Tag::DATA, vec![5_u8; len].as_slice());
    for parameters in [cbc(3), gcm()] {
        let id = kmip
            .register(&[1; 24], vec![attribute("Cryptographic Parameters", parameters.value)])
            .await;
        let encrypted = kmip.call(ENCRYPT, vec![id.clone(), data(60 * 1024)]).await.unwrap();
        let again = kmip.call(ENCRYPT, vec![id.clone(), data(1)]).await.unwrap();
        assert_ne!(
            find(&encrypted, &[Tag::IV_COUNTER_NONCE]),
            find(&again, &[Tag::IV_COUNTER_NONCE])
        );
        assert_eq!(kmip.call(DECRYPT, encrypted).await.unwrap()[1], data(60 * 1024));
        assert_eq!(
            kmip.call(ENCRYPT, vec![id.clone(), data(60 * 1024 + 1)]).await,
            Err(INVALID_FIELD)
        );
        assert_eq!(kmip.call(DECRYPT, vec![id, data(32)]).await, Err(INVALID_FIELD));
    }
}

#[tokio::test]
async fn the_state_the_mask_and_the_dates_limit_the_use() {
    let kmip = Kmip::new();
    let revoked = kmip.register(&[1; 32], Vec::new()).await;
    kmip.call(REVOKE, vec![revoked.clone(), revocation(5)]).await.unwrap();
    let mask = |bits: i32| vec![attribute("Cryptographic Usage Mask", bits)];
    let date = |name: &str, secs: i64| vec![attribute(name, Value::DateTime(secs))];
    let denied = Some(PERMISSION_DENIED);
    for (id, expected) in [
        (kmip.create(Vec::new()).await, [denied, denied]),
        (revoked, [denied, None]),
        (kmip.register(&[1; 32], mask(4)).await, [None, denied]),
        (kmip.register(&[1; 32], mask(8)).await, [denied, None]),
        (kmip.register(&[1; 32], date("Protect Stop Date", 1)).await, [denied, None]),
        (kmip.register(&[1; 32], date("Process Start Date", i64::MAX)).await, [None, denied]),
    ] {
        let block = |tag: Tag| Item::new(tag, [0_u8; 16].as_slice());
        let payload = vec![id, cbc(1), block(Tag::DATA), block(Tag::IV_COUNTER_NONCE)];
        let encrypted = kmip.call(ENCRYPT, payload.clone()).await;
        assert_eq!([encrypted.err(), kmip.call(DECRYPT, payload).await.err()], expected);
    }
}
