//! What a client hears of an outage, a denial and an unusable parent.

use conclave_agent::CallError;
use conclave_agent::kmip::{Engine, Item, Tag, Value};
use conclave_proto::v1;
use prost::Message;

use super::client::*;

/// A valid request for each operation that calls the cluster.
fn all_calls(id: &Item) -> Vec<Item> {
    let about = |field: Item| vec![id.clone(), field];
    let mut items = vec![
        batch_item(CREATE, create_payload(Vec::new())),
        batch_item(REGISTER, vec![Item::new(Tag::OBJECT_TYPE, 2_u32), symmetric_key(&[1; 16])]),
        batch_item(LOCATE, vec![name("disk")]),
        batch_item(ADD_ATTRIBUTE, about(attribute("x-host", "a"))),
        batch_item(MODIFY_ATTRIBUTE, about(attribute("x-host", "a"))),
        batch_item(MODIFY_ATTRIBUTE, about(name("other"))),
        batch_item(DELETE_ATTRIBUTE, about(Item::new(Tag::ATTRIBUTE_NAME, "x-host"))),
        batch_item(REVOKE, about(revocation(2))),
    ];
    let simple = [GET, GET_ATTRIBUTES, GET_ATTRIBUTE_LIST, ACTIVATE, DESTROY, ENCRYPT, DECRYPT];
    items.extend(simple.map(|operation| batch_item(operation, vec![id.clone()])));
    items
}

async fn assert_all_fail(kmip: &Kmip, id: &Item, reason: u32) {
    for item in all_calls(id) {
        assert_eq!(kmip.batch(Vec::new(), vec![item.clone()]).await, [Err(reason)], "{item:?}");
    }
}

#[tokio::test]
async fn neither_an_outage_nor_a_missing_parent_is_item_not_found() {
    let mut kmip = Kmip::new();
    let id = kmip.create(vec![name("disk")]).await;
    kmip.cluster.budget.set(0);
    assert_all_fail(&kmip, &id, GENERAL_FAILURE).await;
    let keep_going = vec![Item::new(Tag::BATCH_ERROR_CONTINUATION_OPTION, 1_u32)];
    let items = vec![batch_item(LOCATE, vec![name("disk")]), batch_item(GET, Vec::new())];
    assert_eq!(kmip.batch(keep_going, items).await, [Err(GENERAL_FAILURE), Err(MISSING_DATA)]);

    kmip.cluster.budget.set(usize::MAX);
    for parent in ["alias/absent", "44444444-4444-4444-8444-444444444444"] {
        kmip.engine = Engine::new(kmip.cluster.clone(), parent.to_owned());
        assert_all_fail(&kmip, &id, GENERAL_FAILURE).await;
    }
}

#[tokio::test]
async fn the_check_of_the_parent_names_each_problem() {
    let kmip = Kmip::new();
    let create = |spec: &str, usage: &str, multi_region| {
        let (key_spec, key_usage) = (spec.to_owned(), usage.to_owned());
        let request =
            v1::CreateKeyRequest { key_spec, key_usage, multi_region, ..Default::default() };
        kmip.cluster.create_key(request)
    };
    for (parent, problem) in [
        ("alias/absent".to_owned(), "NotFoundException"),
        ("44444444-4444-4444-8444-444444444444".to_owned(), "NotFoundException"),
        (create("ECC_NIST_P256", "SIGN_VERIFY", false), "give an ordinary symmetric key"),
        (create("HMAC_256", "GENERATE_VERIFY_MAC", false), "give an ordinary symmetric key"),
        (create("", "", true), "a multi-region key cannot"),
    ] {
        let engine = Engine::new(kmip.cluster.clone(), parent);
        let warning = engine.check_parent().await.unwrap();
        assert!(warning.contains(problem), "{warning}");
        // The agent starts with such a parent, so it must create nothing under it.
        let create = request(0, Vec::new(), vec![batch_item(CREATE, create_payload(Vec::new()))]);
        assert_eq!(engine.execute(&create).await.failures.len(), 1, "{problem}");
    }
    assert_eq!(kmip.engine.check_parent().await, None);
    assert!(kmip.locate(Vec::new()).await.is_empty());

    let assert_warns = async |problem: &str| {
        let warning = kmip.engine.check_parent().await.unwrap();
        assert!(warning.contains(problem), "{warning}");
    };
    kmip.cluster.disable(&kmip.parent);
    assert_warns("DisabledException").await;
    kmip.cluster.deny(&kmip.parent, "kms:Encrypt");
    assert_warns("AccessDeniedException").await;
    kmip.cluster.budget.set(0);
    assert_warns("calls may fail").await;
}

#[tokio::test]
async fn get_finds_neither_a_kms_key_nor_the_object_of_another_parent() {
    let kmip = Kmip::new();
    let other = Kmip::under_new_parent(kmip.cluster.clone());
    let foreign = other.create(vec![name("disk")]).await;
    kmip.create(Vec::new()).await;
    let id = |text: &str| Item::new(Tag::UNIQUE_IDENTIFIER, text);
    let arn = kmip.cluster.describe(&kmip.parent).arn;
    for id in
        [foreign, id(&kmip.parent), id(&kmip.parent.replace('-', "")), id(&arn), id("1"), id("")]
    {
        for operation in [GET, GET_ATTRIBUTES, DESTROY] {
            assert_eq!(kmip.call(operation, vec![id.clone()]).await, Err(ITEM_NOT_FOUND), "{id:?}");
        }
    }
    assert!(kmip.locate(vec![name("disk")]).await.is_empty());
}

#[tokio::test]
async fn a_disabled_parent_or_a_denial_cuts_the_client_off_at_once() {
    for is_disabled in [true, false] {
        let kmip = Kmip::new();
        let id = kmip.register(&[1; 32], Vec::new()).await;
        kmip.call(GET, vec![id.clone()]).await.unwrap();
        match is_disabled {
            true => kmip.cluster.disable(&kmip.parent),
            false => kmip.cluster.deny(&kmip.parent, "kms:Decrypt"),
        }
        for operation in [GET, ENCRYPT, DECRYPT] {
            assert_eq!(kmip.call(operation, vec![id.clone()]).await, Err(PERMISSION_DENIED));
        }
    }
}

#[tokio::test]
async fn the_objects_stay_when_the_alias_moves() {
    let mut kmip = Kmip::new();
    let domain = kmip.cluster.domain.clone();
    let alias_name = "alias/ceph".to_owned();
    let alias = v1::CreateAliasRequest {
        alias_name: alias_name.clone(),
        target_key_id: kmip.parent.clone(),
    };
    domain.call::<v1::CreateAliasResponse>("admin", alias).unwrap();
    kmip.engine = Engine::new(kmip.cluster.clone(), alias_name.clone());
    let id = kmip.create(vec![name("disk")]).await;
    let target_key_id = kmip.cluster.create_key(Default::default());
    let update = v1::UpdateAliasRequest { alias_name, target_key_id };
    domain.call::<v1::UpdateAliasResponse>("admin", update).unwrap();
    assert_eq!(kmip.locate(vec![name("disk")]).await, [id]);
}

#[tokio::test]
async fn a_retry_after_a_lost_response_creates_no_second_key() {
    let mut kmip = Kmip::new();
    kmip.intercept(
        |_, request| request,
        |operation, result| match result {
            Ok(_) if operation == "CreateStoredKey" => {
                Err(CallError::Unavailable("lost".to_owned()))
            }
            result => result,
        },
    );
    for reason in [GENERAL_FAILURE, INVALID_FIELD] {
        assert_eq!(kmip.call(CREATE, create_payload(vec![name("disk")])).await, Err(reason));
        assert_eq!(kmip.locate(Vec::new()).await.len(), 1);
    }
}

#[tokio::test]
async fn a_key_that_the_journal_has_not_saved_fails_and_frees_its_name() {
    let mut kmip = Kmip::new();
    kmip.intercept(
        |_, request| request,
        |operation, result| {
            if operation != "CreateStoredKey" {
                return result;
            }
            let response = v1::CreateStoredKeyResponse::decode(result?.as_slice()).unwrap();
            Ok(v1::CreateStoredKeyResponse { unsaved: true, ..response }.encode_to_vec())
        },
    );
    let active = attribute("Activation Date", Value::DateTime(1));
    for attributes in [vec![name("disk")], vec![name("disk"), active]] {
        assert_eq!(kmip.call(CREATE, create_payload(attributes)).await, Err(GENERAL_FAILURE));
        assert!(kmip.locate(Vec::new()).await.is_empty());
    }
}

#[tokio::test]
async fn each_failure_is_one_log_line_without_values() {
    const SECRET: &str = "correct horse battery staple 123";
    let kmip = Kmip::new();
    let contact = attribute("Contact Information", SECRET);
    let id = kmip.register(SECRET.as_bytes(), vec![contact.clone()]).await;
    kmip.call(GET, vec![id.clone()]).await.unwrap();
    assert!(kmip.log.lock().is_empty());
    let wrong_length = symmetric_key(&SECRET.as_bytes()[..31]);
    let calls = [
        (REGISTER, vec![Item::new(Tag::OBJECT_TYPE, 2_u32), wrong_length]),
        (ADD_ATTRIBUTE, vec![id.clone(), contact]),
        (ADD_ATTRIBUTE, vec![id.clone(), attribute("y-\nwarning: forged", SECRET)]),
        (ENCRYPT, vec![id, Item::new(Tag::DATA, SECRET.as_bytes())]),
    ];
    for (operation, payload) in calls {
        kmip.call(operation, payload).await.unwrap_err();
    }
    let log = kmip.log.lock().join("\n");
    assert_eq!(log.lines().count(), 4, "{log}");
    assert!(log.starts_with("Register failed with InvalidField: "), "{log}");
    let everything = format!("{log} {:?}", kmip.cluster.domain.entries());
    assert!(!everything.contains("horse") && !everything.contains(&hex::encode("horse")), "{log}");
}
