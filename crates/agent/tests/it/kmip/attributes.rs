//! Adding, changing, deleting and reading attributes.

use conclave_agent::kmip::{Item, Tag, Value};

use super::client::*;

fn with_index(attribute: &Item, index: i32) -> Item {
    let mut fields = children(attribute).to_vec();
    fields.insert(1, Item::new(Tag::ATTRIBUTE_INDEX, index));
    Item::new(Tag::ATTRIBUTE, fields)
}

#[tokio::test]
async fn concurrent_additions_get_indexes_of_their_own() {
    let kmip = Kmip::new();
    let id = kmip.create(Vec::new()).await;
    let host = |text: &str| attribute("x-host", text);
    let about = |field: Item| vec![id.clone(), field];
    let (first, second) = tokio::join!(
        kmip.call(ADD_ATTRIBUTE, about(host("a"))),
        kmip.call(ADD_ATTRIBUTE, about(host("b")))
    );
    let added = [first.unwrap().remove(1), second.unwrap().remove(1)];
    let stored = kmip.read(&id, "x-host").await;
    assert!(stored.len() == 2 && added.iter().all(|it| stored.contains(it)), "{stored:?}");

    let changed = with_index(&host("c"), 1);
    assert_eq!(
        kmip.call(MODIFY_ATTRIBUTE, about(changed.clone())).await,
        Ok(about(changed.clone()))
    );
    let deletion = about(Item::new(Tag::ATTRIBUTE_NAME, "x-host"));
    assert_eq!(kmip.call(DELETE_ATTRIBUTE, deletion.clone()).await, Ok(about(stored[0].clone())));
    assert_eq!(kmip.call(DELETE_ATTRIBUTE, deletion).await, Err(ITEM_NOT_FOUND));
    assert_eq!(kmip.call(MODIFY_ATTRIBUTE, about(host("d"))).await, Err(ITEM_NOT_FOUND));
    assert_eq!(kmip.read(&id, "x-host").await, [changed]);
}

#[tokio::test]
async fn an_object_has_one_name_which_no_other_has() {
    let kmip = Kmip::new();
    kmip.create(vec![name("taken")]).await;
    let id = kmip.create(Vec::new()).await;
    let about = |text: &str| vec![id.clone(), name(text)];
    assert_eq!(kmip.call(ADD_ATTRIBUTE, about("taken")).await, Err(ILLEGAL_OPERATION));
    assert_eq!(kmip.call(ADD_ATTRIBUTE, about("old")).await, Ok(about("old")));
    assert_eq!(kmip.call(ADD_ATTRIBUTE, about("second")).await, Err(FEATURE_NOT_SUPPORTED));
    assert_eq!(kmip.call(MODIFY_ATTRIBUTE, about("new")).await, Ok(about("new")));
    assert!(kmip.locate(vec![name("old")]).await.is_empty());
    assert_eq!(kmip.locate(vec![name("new")]).await, std::slice::from_ref(&id));
    let deletion = vec![id.clone(), Item::new(Tag::ATTRIBUTE_NAME, "Name")];
    assert_eq!(kmip.call(DELETE_ATTRIBUTE, deletion).await, Ok(about("new")));
    assert!(kmip.read(&id, "Name").await.is_empty());
}

#[tokio::test]
async fn each_refused_attribute_has_its_reason() {
    let kmip = Kmip::new();
    let contact = attribute("Contact Information", "storage team");
    let id = kmip.create(vec![contact.clone()]).await;
    let no_fields = Value::Structure(Vec::new());
    for (operation, field, reason) in [
        (ADD_ATTRIBUTE, contact, ILLEGAL_OPERATION),
        (ADD_ATTRIBUTE, attribute("State", 2_u32), PERMISSION_DENIED),
        (ADD_ATTRIBUTE, attribute("y-owner", "me"), PERMISSION_DENIED),
        (ADD_ATTRIBUTE, attribute("Object Group", 1_i32), INVALID_FIELD),
        (ADD_ATTRIBUTE, attribute("Usage Limits", no_fields), FEATURE_NOT_SUPPORTED),
        (ADD_ATTRIBUTE, attribute("Extractable", false), FEATURE_NOT_SUPPORTED),
        (
            ADD_ATTRIBUTE,
            attribute("Activation Date", Value::DateTime(i64::MAX)),
            FEATURE_NOT_SUPPORTED,
        ),
        (MODIFY_ATTRIBUTE, attribute("Comment", "absent"), INVALID_FIELD),
        (MODIFY_ATTRIBUTE, attribute("Cryptographic Length", 128_i32), PERMISSION_DENIED),
        (
            DELETE_ATTRIBUTE,
            Item::new(Tag::ATTRIBUTE_NAME, "Cryptographic Usage Mask"),
            PERMISSION_DENIED,
        ),
    ] {
        assert_eq!(
            kmip.call(operation, vec![id.clone(), field.clone()]).await,
            Err(reason),
            "{field:?}"
        );
    }
    for (attributes, reason) in [
        (vec![attribute("State", 2_u32)], INVALID_FIELD),
        (vec![attribute("Comment", "a"), attribute("Comment", "b")], INVALID_FIELD),
        (vec![attribute("Sensitive", true)], FEATURE_NOT_SUPPORTED),
        (vec![name("a"), name("b")], FEATURE_NOT_SUPPORTED),
    ] {
        assert_eq!(kmip.call(CREATE, create_payload(attributes)).await, Err(reason));
    }
    assert_eq!(kmip.locate(vec![attribute("State", 1_u32)]).await, std::slice::from_ref(&id));
    let past = attribute("Activation Date", Value::DateTime(1));
    kmip.call(ADD_ATTRIBUTE, vec![id.clone(), past]).await.unwrap();
    assert_eq!(kmip.read(&id, "State").await, [attribute("State", 2_u32)]);
}

#[tokio::test]
async fn a_client_sees_no_attribute_of_a_newer_version() {
    let mut kmip = Kmip::new();
    let group = |text: &str| attribute("Object Group", text);
    let date = attribute("Original Creation Date", Value::DateTime(1));
    let id = kmip.create(vec![group("a"), group("b"), date, attribute("Comment", "c")]).await;
    for minor in 0..=4 {
        kmip.minor = minor;
        let list = kmip.call(GET_ATTRIBUTE_LIST, vec![id.clone()]).await.unwrap();
        let all = kmip.call(GET_ATTRIBUTES, vec![id.clone()]).await.unwrap();
        let mut names: Vec<_> = all[1..].iter().map(|it| children(it)[0].clone()).collect();
        names.dedup();
        assert_eq!(names, list[1..]);
        for (name, since) in [("Object Group", 0), ("Original Creation Date", 2), ("Comment", 4)] {
            assert_eq!(
                list.contains(&Item::new(Tag::ATTRIBUTE_NAME, name)),
                minor >= since,
                "{name}"
            );
        }
        assert_eq!(kmip.read(&id, "Object Group").await, [group("a"), with_index(&group("b"), 1)]);
    }
}
