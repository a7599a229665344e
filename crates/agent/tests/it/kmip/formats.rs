//! What the agent keeps in the opaque fields of a stored key. Later releases must read it.

use conclave_agent::kmip::{Item, Tag, Value};
use conclave_proto::v1;

use super::client::*;

fn stored(kmip: &Kmip, id: &Item) -> v1::StoredKeyMetadata {
    let Value::Text(id) = &id.value else { panic!("no id: {id:?}") };
    let request =
        v1::GetStoredKeyRequest { key_id: kmip.parent.clone(), stored_key_id: id.clone() };
    let response: v1::GetStoredKeyResponse = kmip.cluster.domain.call("kmip", request).unwrap();
    response.metadata.unwrap()
}

/// Each object must also come back as it was sent, so the bytes pin the reader too.
#[tokio::test]
async fn golden_kmip_objects() {
    let kmip = Kmip::new();
    let value = [7_u8; 16].as_slice();
    let block = |format: u32, material: Value, rest: Vec<Item>| {
        let value = Item::new(Tag::KEY_VALUE, vec![Item::new(Tag::KEY_MATERIAL, material)]);
        let fields = vec![Item::new(Tag::KEY_FORMAT_TYPE, format), value];
        Item::new(Tag::KEY_BLOCK, [fields, rest].concat())
    };
    let hmac = vec![
        Item::new(Tag::CRYPTOGRAPHIC_ALGORITHM, 9_u32),
        Item::new(Tag::CRYPTOGRAPHIC_LENGTH, 128_i32),
    ];
    let transparent = vec![block(7, vec![Item::new(Tag::KEY, value)].into(), hmac)];
    let password =
        vec![Item::new(Tag::SECRET_DATA_TYPE, 1_u32), block(1, value.into(), Vec::new())];
    let opaque = vec![
        Item::new(Tag::OPAQUE_DATA_TYPE, 0x8000_0001_u32),
        Item::new(Tag::OPAQUE_DATA_VALUE, value),
    ];
    for (object_type, object, algorithm, format) in [
        (2_u32, symmetric_key(value), "AES", "0000000100000000"),
        (2, Item::new(Tag::SYMMETRIC_KEY, transparent), "HMAC-SHA256", "0000000700000000"),
        (7, Item::new(Tag::SECRET_DATA, password), "", "0000000100000001"),
        (8, Item::new(Tag::OPAQUE_OBJECT, opaque), "", "0000000280000001"),
    ] {
        let payload = vec![Item::new(Tag::OBJECT_TYPE, object_type), object.clone()];
        let id = kmip.call(REGISTER, payload).await.unwrap().remove(0);
        let key_type = stored(&kmip, &id).r#type.unwrap();
        assert_eq!(key_type.algorithm, algorithm);
        assert_eq!(hex::encode(key_type.format), format);
        assert_eq!(kmip.call(GET, vec![id]).await.unwrap()[2], object);
    }

    let gcm = Value::from(vec![Item::new(Tag::BLOCK_CIPHER_MODE, 9_u32)]);
    let golden = [
        ("Cryptographic Parameters", gcm, "42000b010000001042001105000000040000000900000000"),
        ("Cryptographic Usage Mask", 12_i32.into(), "42000b02000000040000000c00000000"),
        ("Original Creation Date", Value::DateTime(258), "42000b09000000080000000000000102"),
        ("x-host", "abc".into(), "42000b07000000036162630000000000"),
    ];
    let attributes = golden.iter().map(|(name, value, _)| attribute(name, value.clone()));
    let id = kmip.create(attributes.collect()).await;
    let key = stored(&kmip, &id);
    assert!(key.r#type.unwrap().format.is_empty());
    assert_eq!(key.attributes.len(), golden.len());
    for (found, (name, value, bytes)) in key.attributes.iter().zip(golden) {
        assert_eq!(found.name, name);
        assert_eq!(hex::encode(&found.value), bytes);
        assert_eq!(kmip.read(&id, name).await, [attribute(name, value)]);
    }
}
