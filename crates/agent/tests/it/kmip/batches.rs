//! Whole messages: batches, the ID Placeholder, versions and sizes.

use conclave_agent::kmip::{Item, Tag, Value};

use super::client::*;

fn option(code: u32) -> Vec<Item> {
    vec![Item::new(Tag::BATCH_ERROR_CONTINUATION_OPTION, code)]
}

/// An item that names no object.
fn bare(operation: u32) -> Item {
    batch_item(operation, Vec::new())
}

fn reasons(outcomes: Vec<Outcome>) -> Vec<Option<u32>> {
    outcomes.into_iter().map(Result::err).collect()
}

#[tokio::test]
async fn items_run_in_order_and_share_the_placeholder() {
    let kmip = Kmip::new();
    let create = |text: &str| batch_item(CREATE, create_payload(vec![name(text)]));
    let locate = |text: &str| batch_item(LOCATE, vec![name(text)]);
    let items =
        vec![create("a"), bare(ACTIVATE), create("b"), locate("a"), bare(DESTROY), bare(GET)];
    let stopped = kmip.batch(Vec::new(), items).await;
    assert_eq!(stopped[1], Ok(kmip.locate(vec![name("a")]).await));
    assert_eq!(reasons(stopped), [None, None, None, None, Some(PERMISSION_DENIED)]);

    // Destroy must not reach the object that the first item has found.
    for (second, its_reason, last_reason) in [
        (create("a"), Some(INVALID_FIELD), MISSING_DATA),
        (bare(REKEY), Some(OPERATION_NOT_SUPPORTED), MISSING_DATA),
        (bare(LOCATE), None, MISSING_DATA),
        (locate("c"), None, ITEM_NOT_FOUND),
    ] {
        let continued = kmip.batch(option(1), vec![locate("b"), second, bare(DESTROY)]).await;
        assert_eq!(reasons(continued), [None, its_reason, Some(last_reason)]);
    }
    let log = kmip.log.lock().join("\n");
    assert!(log.contains("the agent has no operation ReKey in KMIP 1.4"), "{log}");
    assert_eq!(kmip.locate(vec![name("b")]).await.len(), 1);
    assert_eq!(kmip.call(DESTROY, Vec::new()).await, Err(MISSING_DATA));
}

/// libkmip and Go's library read the fields in this order.
#[tokio::test]
async fn a_result_repeats_the_operation_and_the_id_of_its_item() {
    let kmip = Kmip::new();
    let named = |operation: u32| {
        vec![
            Item::new(Tag::OPERATION, operation),
            Item::new(Tag::UNIQUE_BATCH_ITEM_ID, b"A".as_slice()),
        ]
    };
    let items = [QUERY, REKEY].map(|operation| Item::new(Tag::BATCH_ITEM, named(operation)));
    let response = kmip.send(&request(0, Vec::new(), items.into())).await;
    let tags = |fields: &[Item]| fields.iter().map(|field| field.tag).collect::<Vec<_>>();
    assert_eq!(tags(header(&response)), [Tag::PROTOCOL_VERSION, Tag::TIME_STAMP, Tag::BATCH_COUNT]);
    let success = children(&children(&response)[1]);
    assert_eq!(success[..2], named(QUERY));
    assert_eq!(tags(&success[2..]), [Tag::RESULT_STATUS, Tag::RESPONSE_PAYLOAD]);
    let failure = children(&children(&response)[2]);
    assert_eq!(failure[..2], named(REKEY));
    assert_eq!(tags(&failure[2..]), [Tag::RESULT_STATUS, Tag::RESULT_REASON, Tag::RESULT_MESSAGE]);
}

#[tokio::test]
async fn an_unacceptable_message_runs_no_item() {
    let kmip = Kmip::new();
    let create = || vec![batch_item(CREATE, create_payload(Vec::new()))];
    let credential = Item::new(Tag::CREDENTIAL, Value::Structure(Vec::new()));
    let password = vec![Item::new(Tag::AUTHENTICATION, vec![credential])];
    let padding = vec![Item::new(Tag([0x54, 0, 1]), vec![0_u8; 64 * 1024].as_slice())];
    let too_many = [create(), vec![bare(QUERY); 100]].concat();
    let extension = vec![Item::new(Tag::CRITICALITY_INDICATOR, true)];
    let mut critical = children(&create()[0]).to_vec();
    critical.push(Item::new(Tag::MESSAGE_EXTENSION, extension));
    let whole = request(2, Vec::new(), create());
    for (message, minor, reason) in [
        (request(2, option(3), create()), 2, FEATURE_NOT_SUPPORTED),
        (request(2, password, create()), 2, AUTHENTICATION_NOT_SUCCESSFUL),
        (request(2, Vec::new(), too_many), 2, INVALID_MESSAGE),
        (request(2, Vec::new(), Vec::new()), 2, INVALID_MESSAGE),
        (
            request(2, Vec::new(), vec![Item::new(Tag::BATCH_ITEM, critical)]),
            2,
            FEATURE_NOT_SUPPORTED,
        ),
        (request(5, Vec::new(), create()), 4, INVALID_MESSAGE),
        (request(2, padding, create()), 0, INVALID_MESSAGE),
        (whole[..whole.len() - 8].to_vec(), 0, INVALID_MESSAGE),
        (b"POST /kmip HTTP/1.1".to_vec(), 0, INVALID_MESSAGE),
    ] {
        let response = kmip.send(&message).await;
        assert_eq!(header(&response)[0], version(1, minor));
        assert_eq!(outcomes(&response), [Err(reason)]);
        assert_eq!(kmip.log.lock().drain(..).count(), 1);
    }
    assert_eq!(kmip.cluster.count_entries("CreateStoredKey"), 0);
    assert_eq!(reasons(kmip.batch(Vec::new(), vec![bare(QUERY); 100]).await), [None; 100]);
}

#[tokio::test]
async fn no_response_exceeds_the_maximum_and_no_change_hides_behind_it() {
    let kmip = Kmip::new();
    let items = || vec![batch_item(CREATE, create_payload(Vec::new())), bare(GET)];
    let full_len = kmip.engine.execute(&request(4, option(1), items())).await.bytes.len();
    let mut successes = 1;
    let mut seen = Vec::new();
    // The smallest size holds two failures without messages.
    for size in (200..=full_len).step_by(8) {
        let options =
            [option(1), vec![Item::new(Tag::MAXIMUM_RESPONSE_SIZE, size as i32)]].concat();
        let response = kmip.send(&request(4, options, items())).await;
        assert!(response.encode().len() <= size, "{size}: {response:?}");
        let reasons = reasons(outcomes(&response));
        successes += usize::from(reasons[0].is_none());
        assert_eq!(reasons[1].is_none(), size == full_len);
        seen.push(reasons);
    }
    seen.dedup();
    let too_large = Some(RESPONSE_TOO_LARGE);
    assert_eq!(seen, [[too_large, Some(MISSING_DATA)], [None, too_large], [None, None]]);
    assert_eq!(kmip.locate(Vec::new()).await.len(), successes);
}

#[tokio::test]
async fn the_agent_describes_itself_without_the_cluster() {
    let mut kmip = Kmip::new();
    kmip.cluster.budget.set(0);
    let offered = vec![version(2, 0), version(1, 2), version(1, 4)];
    assert_eq!(kmip.call(DISCOVER_VERSIONS, offered).await, Ok(vec![version(1, 4), version(1, 2)]));
    assert_eq!(kmip.call(DISCOVER_VERSIONS, vec![version(2, 0)]).await, Ok(Vec::new()));
    assert_eq!(kmip.call(DISCOVER_VERSIONS, Vec::new()).await.unwrap().len(), 5);
    for minor in 0..=4 {
        kmip.minor = minor;
        let listed = kmip.call(QUERY, vec![Item::new(Tag::QUERY_FUNCTION, 1_u32)]).await.unwrap();
        assert_eq!(listed.contains(&Item::new(Tag::OPERATION, ENCRYPT)), minor >= 2);
        for operation in 1..=0x2B_u32 {
            let is_served = kmip.call(operation, Vec::new()).await != Err(OPERATION_NOT_SUPPORTED);
            assert_eq!(listed.contains(&Item::new(Tag::OPERATION, operation)), is_served);
        }
    }
}
