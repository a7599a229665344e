//! The types of objects, their life cycle, and the search.

use conclave_agent::kmip::{Item, Tag, Value};
use conclave_proto::record::{StoredKeyKind, StoredKeyType};
use conclave_proto::v1;
use prost::Message;

use super::client::*;

const MATERIAL: [Tag; 4] = [Tag::SYMMETRIC_KEY, Tag::KEY_BLOCK, Tag::KEY_VALUE, Tag::KEY_MATERIAL];

#[tokio::test]
async fn a_key_passes_through_its_life_cycle_in_every_version() {
    let mut kmip = Kmip::new();
    for minor in 0..=4 {
        kmip.minor = minor;
        // Each round takes the name that the previous one has freed.
        let id = kmip.create(vec![name("disk")]).await;
        let target = || vec![id.clone()];
        let revoke = |code: u32| vec![id.clone(), revocation(code)];
        assert_eq!(kmip.read(&id, "State").await, [attribute("State", 1_u32)]);
        assert_eq!(kmip.call(REVOKE, revoke(5)).await, Err(ILLEGAL_OPERATION));
        assert_eq!(kmip.call(ACTIVATE, target()).await, Ok(target()));
        assert_eq!(kmip.call(ACTIVATE, target()).await, Err(PERMISSION_DENIED));
        assert_eq!(kmip.call(DESTROY, target()).await, Err(PERMISSION_DENIED));

        // Located Items is new in 1.3.
        let count = (minor >= 3).then(|| Item::new(Tag::LOCATED_ITEMS, 1_i32));
        let located: Vec<_> = count.into_iter().chain(target()).collect();
        assert_eq!(kmip.call(LOCATE, vec![name("disk")]).await, Ok(located));
        let fetched = kmip.call(GET, target()).await.unwrap();
        let key = bytes(find(&fetched, &MATERIAL));
        assert_eq!(key.len(), 32);
        assert_eq!(fetched, [Item::new(Tag::OBJECT_TYPE, 2_u32), id.clone(), symmetric_key(key)]);

        for (code, state) in [(5, 3_u32), (2, 4)] {
            assert_eq!(kmip.call(REVOKE, revoke(code)).await, Ok(target()));
            assert_eq!(kmip.read(&id, "State").await, [attribute("State", state)]);
            let reason = attribute("Revocation Reason", revocation(code).value);
            assert_eq!(kmip.read(&id, "Revocation Reason").await, std::slice::from_ref(&reason));
            assert!(!kmip.call(GET_ATTRIBUTES, target()).await.unwrap().contains(&reason));
        }
        assert_eq!(kmip.call(GET, target()).await, Ok(fetched));
        assert_eq!(kmip.call(DESTROY, target()).await, Ok(target()));
        for operation in [GET, GET_ATTRIBUTES, ACTIVATE, DESTROY] {
            assert_eq!(kmip.call(operation, target()).await, Err(ITEM_NOT_FOUND));
        }
        assert!(kmip.locate(vec![name("disk")]).await.is_empty());
    }
}

/// The first object is libmongocrypt's.
#[tokio::test]
async fn a_registered_object_returns_as_it_came() {
    let kmip = Kmip::new();
    let value =
        Item::new(Tag::KEY_VALUE, vec![Item::new(Tag::KEY_MATERIAL, [7_u8; 96].as_slice())]);
    let block = Item::new(Tag::KEY_BLOCK, vec![Item::new(Tag::KEY_FORMAT_TYPE, 1_u32), value]);
    let secret = Item::new(Tag::SECRET_DATA, vec![Item::new(Tag::SECRET_DATA_TYPE, 2_u32), block]);
    let opaque = |len: usize| {
        let value = Item::new(Tag::OPAQUE_DATA_VALUE, vec![8_u8; len].as_slice());
        Item::new(
            Tag::OPAQUE_OBJECT,
            vec![Item::new(Tag::OPAQUE_DATA_TYPE, 0x8000_0001_u32), value],
        )
    };
    let payload = |object_type: u32, object: &Item| {
        let template = vec![attribute("Cryptographic Usage Mask", 0_i32)];
        let template = Item::new(Tag::TEMPLATE_ATTRIBUTE, template);
        vec![Item::new(Tag::OBJECT_TYPE, object_type), template, object.clone()]
    };
    for (object_type, object) in [(7, secret), (8, opaque(4_096)), (2, symmetric_key(&[9; 24]))] {
        let id = kmip.call(REGISTER, payload(object_type, &object)).await.unwrap().remove(0);
        let expected = vec![Item::new(Tag::OBJECT_TYPE, object_type), id.clone(), object];
        assert_eq!(kmip.call(GET, vec![id]).await, Ok(expected));
    }
    // An empty key must not become a generated one.
    let certificate = (1, opaque(1));
    for (object_type, object) in
        [(8, opaque(4_097)), (2, symmetric_key(&[])), (2, symmetric_key(&[9; 5])), certificate]
    {
        assert_eq!(kmip.call(REGISTER, payload(object_type, &object)).await, Err(INVALID_FIELD));
    }
}

#[tokio::test]
async fn get_changes_the_format_and_wraps_nothing() {
    let kmip = Kmip::new();
    let id = kmip.register(&[9; 16], Vec::new()).await;
    let with = |field: Item| vec![id.clone(), field];
    let transparent = kmip.call(GET, with(Item::new(Tag::KEY_FORMAT_TYPE, 7_u32))).await.unwrap();
    assert_eq!(
        children(find(&transparent, &MATERIAL)),
        [Item::new(Tag::KEY, [9_u8; 16].as_slice())]
    );
    let pkcs8 = Item::new(Tag::KEY_FORMAT_TYPE, 4_u32);
    assert_eq!(kmip.call(GET, with(pkcs8)).await, Err(KEY_FORMAT_TYPE_NOT_SUPPORTED));
    let wrapping = Item::new(Tag::KEY_WRAPPING_SPECIFICATION, Value::Structure(Vec::new()));
    assert_eq!(kmip.call(GET, with(wrapping)).await, Err(FEATURE_NOT_SUPPORTED));
}

/// Ceph and OpenBao use keys that an operator has created.
#[tokio::test]
async fn a_stored_key_without_attributes_is_a_raw_key_for_both_uses() {
    let kmip = Kmip::new();
    let kind = StoredKeyKind::SymmetricKey.into();
    let request = v1::CreateStoredKeyRequest {
        key_id: kmip.parent.clone(),
        r#type: Some(StoredKeyType {
            kind,
            algorithm: "AES".to_owned(),
            bits: 256,
            format: Vec::new(),
        }),
        name: "invoices".to_owned(),
        ..Default::default()
    };
    kmip.cluster.domain.call::<v1::CreateStoredKeyResponse>("kmip", request).unwrap();
    let id = kmip.locate(vec![name("invoices")]).await.remove(0);
    let fetched = kmip.call(GET, vec![id.clone()]).await.unwrap();
    assert_eq!(fetched[2], symmetric_key(bytes(find(&fetched, &MATERIAL))));
    let names = ["Object Type", "Cryptographic Algorithm", "Cryptographic Usage Mask", "Link"];
    let mut payload = vec![id.clone()];
    payload.extend(names.map(|name| Item::new(Tag::ATTRIBUTE_NAME, name)));
    let expected = vec![
        id,
        attribute(names[0], 2_u32),
        attribute(names[1], 3_u32),
        attribute(names[2], 12_i32),
    ];
    assert_eq!(kmip.call(GET_ATTRIBUTES, payload).await, Ok(expected));
}

#[tokio::test]
async fn locate_compares_by_the_rules_of_the_standard() {
    let kmip = Kmip::new();
    let mask = |bits: i32| attribute("Cryptographic Usage Mask", bits);
    let date = |secs: i64| attribute("Original Creation Date", Value::DateTime(secs));
    let gcm = Item::new(Tag::BLOCK_CIPHER_MODE, 9_u32);
    let parameters = vec![gcm.clone(), Item::new(Tag::TAG_LENGTH, 16_i32)];
    let policy = attribute("Operation Policy Name", "default");
    let custom = attribute("x-size", Value::LongInteger(7));
    let attributes = vec![
        mask(12),
        date(100),
        attribute("Cryptographic Parameters", parameters),
        policy.clone(),
        custom.clone(),
    ];
    let wanted = kmip.create(attributes).await;
    kmip.register(&[1; 16], vec![mask(8), date(300)]).await;
    for criteria in [
        vec![mask(4)],
        vec![date(100)],
        vec![date(200), date(50)],
        vec![attribute("Cryptographic Parameters", vec![gcm])],
        vec![policy.clone(), custom],
        vec![policy.clone(); 100],
        vec![attribute("State", 1_u32), attribute("Object Type", 2_u32)],
        vec![attribute("Cryptographic Length", 256_i32)],
        vec![attribute("Unique Identifier", wanted.value.clone())],
    ] {
        assert_eq!(
            kmip.locate(criteria.clone()).await,
            std::slice::from_ref(&wanted),
            "{criteria:?}"
        );
    }
    let archive = Item::new(Tag::STORAGE_STATUS_MASK, 2_i32);
    for criteria in [vec![policy, date(300)], vec![name("")], vec![name("other")], vec![archive]] {
        assert!(kmip.locate(criteria.clone()).await.is_empty(), "{criteria:?}");
    }
}

#[tokio::test]
async fn locate_reads_all_pages_or_fails() {
    let mut kmip = Kmip::new();
    let mut created = Vec::new();
    for _ in 0..5 {
        created.push(kmip.create(Vec::new()).await);
    }
    kmip.intercept(
        |_, request| {
            let request = v1::ListStoredKeysRequest::decode(request.as_slice()).unwrap();
            v1::ListStoredKeysRequest { limit: Some(2), ..request }.encode_to_vec()
        },
        |_, result| result,
    );
    let all = kmip.locate(Vec::new()).await;
    assert!(all.len() == 5 && created.iter().all(|id| all.contains(id)), "{all:?}");
    let part = vec![Item::new(Tag::MAXIMUM_ITEMS, 2_i32), Item::new(Tag::OFFSET_ITEMS, 1_i32)];
    let expected = vec![Item::new(Tag::LOCATED_ITEMS, 5_i32), all[1].clone(), all[2].clone()];
    assert_eq!(kmip.call(LOCATE, part).await, Ok(expected));

    let small = vec![Item::new(Tag::MAXIMUM_RESPONSE_SIZE, 300_i32)];
    let outcomes = kmip.batch(small, vec![batch_item(LOCATE, Vec::new())]).await;
    assert_eq!(outcomes, [Err(RESPONSE_TOO_LARGE)]);
    // Only a new search needs all pages again.
    kmip.cluster.budget.set(2);
    assert_eq!(kmip.call(LOCATE, vec![attribute("State", 1_u32)]).await, Err(GENERAL_FAILURE));
}
