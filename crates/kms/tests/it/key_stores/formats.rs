//! Golden bytes. An independent implementation has computed the ciphertexts.

use conclave_crypto::{Entropy, Key, Secret, hmac_sha256};
use conclave_kms::ciphertext::{Envelope, Header, encrypt_with_store};
use conclave_kms::params::EncryptionContext;
use conclave_store::RecordId;

use super::*;

struct Repeating(u8);

impl Entropy for Repeating {
    fn fill(&mut self, out: &mut [u8]) {
        out.fill(self.0);
    }
}

/// The example in docs/formats.md.
#[test]
fn golden_store_ciphertext() {
    let material = Key::from_slice(&[0x11; 32]).unwrap();
    let ask = |challenge: [u8; 32]| {
        assert_eq!(
            hex::encode(challenge),
            "697885e9870540c18cde10a51f83f438ccc339b85bc7c670a05cbdc5797c127b"
        );
        let answer = hmac_sha256(&Key::from_slice(&SECRET).unwrap(), &[&challenge]);
        assert_eq!(
            hex::encode(answer),
            "f0fa2f859a229cab7bade30d624d3c8bb3950845609235d44ebb6bb822aefedf"
        );
        Key::from_slice(&answer)
    };
    let header =
        Header { key: KeyId::parse("00112233-4455-5677-8899-aabbccddeeff").unwrap(), version: 1 };
    let context = EncryptionContext::parse([("a".to_owned(), "b".to_owned())]).unwrap();
    let data = Secret::copy_from(b"data");
    let nonce = &mut Repeating(0x44);
    let ciphertext =
        encrypt_with_store(header, &material, &[0x33; 24], &context, &data, nonce, ask).unwrap();
    let expected = [
        "c04e560200112233445556778899aabbccddeeff00000001",
        &"33".repeat(24),
        &"44".repeat(24),
        "952912dfc509597be703214b45a55c9e2a6fe8de",
    ];
    assert_eq!(hex::encode(&ciphertext), expected.concat());

    let envelope = Envelope::parse(&ciphertext).unwrap();
    assert!(envelope.decrypt_with_store(&material, &context, ask).unwrap().unwrap().ct_eq(b"data"));
    let message_key =
        hex::decode("1ae7b66d66e947f1bc4da838b63eaa77d1fdfa976e0c21b6ea7ff87ad2ae7d14").unwrap();
    // Format 2 never passes for format 1, not even under its message key.
    assert!(envelope.decrypt(&Key::from_slice(&message_key).unwrap(), &context).is_none());
}

#[test]
fn golden_key_store() {
    let mut service = with_store();
    let [store] = stores(&mut service, "aud").try_into().unwrap();
    assert_eq!(store.custom_key_store_id, "cks-f19a2da8a44b246f8");
    let fingerprint = "523c0a0ecda85ef2ce88a25e783a61d113536ccbc1b54f5aa23b61a04369f32e";
    assert_eq!(store.objects[0].fingerprint, fingerprint);

    let id = RecordId::new(Kind::KeyStore, 0xf_19a2_da8a_44b2_46f8_u128.to_be_bytes());
    let blob = service.store.blob(&id).unwrap().unwrap();
    let plaintext = service.keyring.decrypt_record(&id, &blob).unwrap();
    let mut stored = record::KeyStore::decode(plaintext.expose()).unwrap();
    (stored.created_ms, stored.pin_set_ms) = (1, 2);
    let label = hex::encode("main.default");
    assert_eq!(
        hex::encode(stored.encode_to_vec()),
        format!(
            "0a046d61696e18012209313233342d35363738280230013a300a0c{label}1220{fingerprint}42300a20{fingerprint}120c{label}"
        )
    );

    let key = new_key(&mut service, store_key(""));
    let stored = read_key(&service, &key);
    let object = stored.backing_keys[0].object.clone();
    let fields = record::Key {
        key_store: stored.key_store,
        has_own_object: true,
        backing_keys: vec![record::BackingKey { object, ..Default::default() }],
        ..Default::default()
    };
    assert_eq!(
        hex::encode(fields.encode_to_vec()),
        format!("3a3262300a0c{label}1220{fingerprint}aa01046d61696eb00101")
    );
}

#[test]
fn the_id_of_a_key_with_its_own_object_derives_from_the_domain_and_the_fingerprint() {
    let mut service = with_store();
    service.devices.add_secret("main.own", [1; 32]);
    let key = new_key(&mut service, store_key("own"));
    let object = read_key(&service, &key).backing_keys[0].object.clone().unwrap();
    let parts: [&[u8]; 3] =
        [b"conclave/kms/hsm-key-id/v1", &service.keyring.domain().0, &object.fingerprint];
    let mut id: [u8; 16] = *conclave_crypto::sha256(&parts).first_chunk().unwrap();
    id[6] = 0x50 | id[6] & 0x0f;
    id[8] = 0x80 | id[8] & 0x3f;
    assert_eq!(key, KeyId::new(id).to_string());
}
