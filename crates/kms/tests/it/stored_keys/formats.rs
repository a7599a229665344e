//! The records of stored keys. Later releases must read them.

use conclave_kms::KeyId;
use conclave_proto::record::{self, StoredKeyDates, StoredKeyType};
use conclave_store::{RecordId, TimeMs};
use prost::Message;

use super::*;
use crate::common::{decrypt, pairs};

#[test]
fn golden_stored_key() {
    let stored = record::StoredKey {
        id: vec![0x11; 16],
        parent: vec![0x22; 16],
        r#type: Some(StoredKeyType { format: vec![7], ..aes(256) }),
        state: StoredKeyState::Deactivated.into(),
        dates: Some(StoredKeyDates {
            created_ms: 1,
            changed_ms: 2,
            activated_ms: 3,
            deactivated_ms: 4,
            compromised_ms: 5,
            destroyed_ms: 6,
        }),
        name: "n".to_owned(),
        attributes: vec![attribute("a", 1, "v")],
        ciphertext: vec![0x33],
        unsaved: true,
        named_ms: 7,
        ..Default::default()
    };
    assert_eq!(
        hex::encode(stored.encode_to_vec()),
        "0a10111111111111111111111111111111111210222222222222222222222222222222221a0d08011203\
         41455318800222010720032a0c08011002180320042805300632016e3a080a016110011a017642013348\
         015007"
    );
    let moved =
        record::StoredKey { external_id: "7".to_owned(), reactivations: 2, ..Default::default() };
    assert_eq!(hex::encode(moved.encode_to_vec()), "5a01376002");
    let name = record::StoredKeyName { stored_key: vec![0x11] };
    let due = record::ScheduledAction { key_id: vec![0x22], stored_key_id: vec![0x11] };
    assert_eq!(
        [name.encode_to_vec(), due.encode_to_vec()].map(hex::encode),
        ["0a0111", "0a0122120111"]
    );
}

#[test]
fn the_records_have_their_ids_and_the_value_is_an_ordinary_ciphertext() {
    let (mut service, parent) = with_parent();
    let id = service.store_key(create(&parent, "disk"));
    let bytes: [u8; 16] = hex::decode(&id).unwrap().try_into().unwrap();
    let record = RecordId::new(Kind::StoredKey, bytes);
    let name = service.keyring.name_id(Kind::StoredKeyName, "", &format!("{parent} disk"));
    let key = RecordId::new(Kind::Key, *KeyId::parse(&parent).unwrap().bytes());
    assert_eq!([record, name].map(|it| service.store.parent(&it)), [Some(key); 2]);

    let blob = service.store.blob(&record).unwrap().unwrap();
    let plaintext = service.keyring.decrypt_record(&record, &blob).unwrap();
    let ciphertext = record::StoredKey::decode(plaintext.expose()).unwrap().ciphertext;
    let encryption_context = pairs(&[("conclave:stored-key", id.as_str())]);
    let request = v1::DecryptRequest { encryption_context, ..decrypt(&ciphertext) };
    let decrypted: v1::DecryptResponse = service.call("uma", request).response();
    assert_eq!(decrypted.plaintext, service.value_of(&parent, &id));

    service.must(KEEPER, destroy(&parent, &id));
    let at = TimeMs(service.now_ms + 30 * DAY_MS);
    assert_eq!(service.due(), [RecordId::scheduled(at, *bytes.first_chunk().unwrap())]);
}
