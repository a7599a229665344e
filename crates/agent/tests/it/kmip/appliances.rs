//! The habits of databases and appliances.

use conclave_agent::kmip::{Item, Tag, Value};
use conclave_crypto::sha256;
use conclave_proto::v1;
use prost::Message;

use super::client::*;

#[tokio::test]
async fn an_id_may_come_back_as_a_uuid() {
    let kmip = Kmip::new();
    let id = kmip.create(Vec::new()).await;
    let Value::Text(digits) = &id.value else { panic!("{id:?}") };
    let text = uuid::Uuid::parse_str(digits).unwrap().to_string();
    assert_eq!(kmip.locate(vec![attribute("Unique Identifier", text.as_str())]).await, [id]);
    let dashed = vec![Item::new(Tag::UNIQUE_IDENTIFIER, text.as_str())];
    kmip.call(ADD_ATTRIBUTE, [dashed.clone(), vec![name("disk")]].concat()).await.unwrap();
    for operation in [GET, GET_ATTRIBUTES, DESTROY] {
        assert!(kmip.call(operation, dashed.clone()).await.unwrap().contains(&dashed[0]));
    }
    assert_eq!(kmip.call(GET, dashed).await, Err(ITEM_NOT_FOUND));
}

#[tokio::test]
async fn a_late_policy_name_a_wrapped_filter_and_on_request_a_credential_are_harmless() {
    let mut kmip = Kmip::new();
    kmip.create(Vec::new()).await;
    let id = kmip.create(vec![name("disk")]).await;
    let policy = vec![id.clone(), attribute("Operation Policy Name", "default")];
    assert_eq!(kmip.call(ADD_ATTRIBUTE, policy.clone()).await, Ok(policy));
    assert_eq!(
        kmip.locate(vec![Item::new(Tag::TEMPLATE_ATTRIBUTE, vec![name("disk")])]).await,
        std::slice::from_ref(&id)
    );

    let device = Item::new(Tag::CREDENTIAL, vec![Item::new(Tag::CREDENTIAL_TYPE, 2_u32)]);
    let header = vec![Item::new(Tag::AUTHENTICATION, vec![device])];
    let get = vec![batch_item(GET, vec![id])];
    assert_eq!(kmip.batch(header.clone(), get.clone()).await, [Err(AUTHENTICATION_NOT_SUCCESSFUL)]);
    kmip.engine = kmip.engine.ignoring_credentials(true);
    assert!(kmip.batch(header, get).await[0].is_ok());
}

#[tokio::test]
async fn a_digest_is_only_for_those_who_may_read_the_key() {
    let mut kmip = Kmip::new();
    let id = kmip.register(&[7; 32], Vec::new()).await;
    let digest = kmip.read(&id, "Digest").await;
    assert_eq!(
        bytes(find(&digest, &[Tag::ATTRIBUTE, Tag::ATTRIBUTE_VALUE, Tag([0x42, 0, 0x35])])),
        sha256(&[&[7; 32]])
    );
    kmip.cluster.deny(&kmip.parent, "kms:GetStoredKey");
    assert!(kmip.read(&id, "Digest").await.is_empty());
    assert_eq!(kmip.read(&id, "Sensitive").await, [attribute("Sensitive", false)]);
    assert_eq!(kmip.read(&id, "Extractable").await, [attribute("Extractable", true)]);
    kmip.minor = 3;
    assert!(kmip.read(&id, "Extractable").await.is_empty());
}

#[tokio::test]
async fn a_further_page_costs_one_small_call_and_still_sees_each_change() {
    let mut kmip = Kmip::new();
    // The cluster's pages have two stored keys, so the number of calls shows a scan.
    let shorten = |operation: &str, mut request: Vec<u8>| {
        if operation == "ListStoredKeys" {
            request.extend(
                v1::ListStoredKeysRequest { limit: Some(2), ..Default::default() }.encode_to_vec(),
            );
        }
        request
    };
    kmip.intercept(shorten, |_, response| response);
    for _ in 0..8 {
        kmip.create(Vec::new()).await;
    }
    let page = |offset: i32| {
        vec![
            Item::new(Tag::MAXIMUM_ITEMS, 2_i32),
            Item::new(Tag::OFFSET_ITEMS, offset),
            attribute("State", 1_u32),
        ]
    };
    let mut ids = Vec::new();
    for offset in [0, 2, 4, 6] {
        ids.extend(kmip.locate(page(offset)).await);
        kmip.call(GET, vec![ids[0].clone()]).await.unwrap();
    }
    assert_eq!(kmip.cluster.count_entries("ListStoredKeys"), 4 + 3);
    assert_eq!(ids, kmip.locate(Vec::new()).await);

    kmip.call(ACTIVATE, vec![ids[0].clone()]).await.unwrap();
    assert_eq!(kmip.locate(page(2)).await, ids[3..5]);
    kmip.cluster.deny(&kmip.parent, "kms:ListStoredKeys");
    assert_eq!(kmip.call(LOCATE, page(4)).await, Err(PERMISSION_DENIED));
}
