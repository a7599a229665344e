//! Filters, pages, and the cost of a search.
//!
//! `CONCLAVE_STORED_KEYS=100000` runs the long form, which also reaches the quota.

use conclave_kms::stored_keys::STORED_KEYS_MAX;
use conclave_proto::record::{StoredKeyKind, StoredKeyType};

use super::*;
use crate::common::spy::Spy;

/// Creates stored keys with numbers as names, without a copy of the store for each.
fn fill(service: &mut Service, parent: &str, numbers: std::ops::Range<u32>) {
    let mut store = service.store.clone();
    for number in numbers {
        let caller = service.caller(KEEPER);
        let request = create(parent, &number.to_string()).try_into().unwrap();
        let plan = service.decide_over(&store, &caller, &request);
        plan.reply.unwrap();
        assert!(plan.body.quotas.values().eq(&[STORED_KEYS_MAX]));
        assert!(matches!(store.commit(plan.body, service.now_ms), Outcome::Committed(_)));
    }
    service.store = store;
}

/// The number of records that a search by name reads or lists.
fn cost_of_search(service: &mut Service, parent: &str, name: &str, matches: usize) -> usize {
    let store = service.store.clone();
    let spy = Spy::new(&store);
    let caller = service.caller(KEEPER);
    let plan = service.decide_over(&spy, &caller, &locate(parent, name).try_into().unwrap());
    let page = v1::ListStoredKeysResponse::try_from(plan.reply.unwrap()).unwrap();
    assert_eq!((page.stored_keys.len(), page.truncated), (matches, false));
    spy.listed.get() + spy.read.into_inner().len()
}

/// The ids on all pages, and the number of pages.
fn read_pages(service: &mut Service, mut request: v1::ListStoredKeysRequest) -> (Vec<String>, u32) {
    let mut ids = Vec::new();
    let mut pages = 0;
    loop {
        let page: v1::ListStoredKeysResponse = service.call(KEEPER, request.clone()).response();
        pages += 1;
        ids.extend(page.stored_keys.into_iter().map(|stored| stored.stored_key_id));
        assert_eq!(page.truncated, page.next_marker.is_some());
        let Some(marker) = page.next_marker else { return (ids, pages) };
        request.marker = marker;
    }
}

#[test]
fn a_search_by_name_reads_as_many_records_among_many_stored_keys_as_among_ten() {
    let many = std::env::var("CONCLAVE_STORED_KEYS").map_or(250, |text| text.parse().unwrap());
    let (mut service, parent) = with_parent();
    let costs = |service: &mut Service| {
        [cost_of_search(service, &parent, "7", 1), cost_of_search(service, &parent, "none", 0)]
    };
    fill(&mut service, &parent, 0..10);
    let among_ten = costs(&mut service);
    fill(&mut service, &parent, 10..many);
    assert_eq!(costs(&mut service), among_ten);
    assert_eq!(among_ten[0], among_ten[1] + 1);

    // No page examines more than 1,000, whatever the filter leaves.
    let state = StoredKeyState::Active.into();
    let (found, pages) =
        read_pages(&mut service, v1::ListStoredKeysRequest { state, ..list(&parent) });
    assert_eq!((found.len(), pages), (0, many.div_ceil(1_000)));
    let expected = if many == STORED_KEYS_MAX { "LimitExceededException" } else { "ok" };
    assert_eq!(attempt(&mut service, create(&parent, "")), expected);
}

#[test]
fn the_pages_have_each_stored_key_once_and_end_at_a_limit_of_bytes() {
    let (mut service, parent) = with_parent();
    let attributes = vec![attribute("x", 0, &"v".repeat(16_375))];
    let large = v1::CreateStoredKeyRequest { attributes, ..create(&parent, "") };
    let mut all: Vec<_> = (0..66).map(|_| service.store_key(large.clone())).collect();
    all.sort();
    for (limit, pages) in [(Some(22), 3), (None, 2)] {
        let request = v1::ListStoredKeysRequest { limit, ..list(&parent) };
        assert_eq!(read_pages(&mut service, request), (all.clone(), pages));
    }
    let damaged = v1::ListStoredKeysRequest { marker: "x".to_owned(), ..list(&parent) };
    assert_eq!(Request::try_from(damaged).unwrap_err().name(), "InvalidMarkerException");
}

#[test]
fn a_stored_key_must_pass_every_filter() {
    let (mut service, parent) = with_parent();
    let grouped = |name: &str, groups: &[&str]| v1::CreateStoredKeyRequest {
        attributes: groups.iter().zip(0..).map(|(it, at)| attribute("group", at, it)).collect(),
        ..create(&parent, name)
    };
    let secret = StoredKeyType { kind: StoredKeyKind::SecretData.into(), ..Default::default() };
    let ids = [
        v1::CreateStoredKeyRequest { activate: true, ..grouped("a", &["x", "y"]) },
        v1::CreateStoredKeyRequest { r#type: Some(aes(128)), ..grouped("b", &["y"]) },
        v1::CreateStoredKeyRequest {
            r#type: Some(secret.clone()),
            value: vec![1],
            ..grouped("c", &[])
        },
        grouped("d", &["y"]),
    ]
    .map(|request| service.store_key(request));
    service.must(KEEPER, destroy(&parent, &ids[3]));

    let all = || list(&parent);
    let in_groups = |groups: &[&str]| groups.iter().map(|it| attribute("group", 5, it)).collect();
    let state = StoredKeyState::PreActive.into();
    for (request, expected) in [
        (all(), "abc"),
        (v1::ListStoredKeysRequest { include_destroyed: true, ..all() }, "abcd"),
        (v1::ListStoredKeysRequest { include_destroyed: true, ..locate(&parent, "d") }, "d"),
        (v1::ListStoredKeysRequest { stored_key_id: ids[3].clone(), ..all() }, ""),
        (v1::ListStoredKeysRequest { stored_key_id: ids[0].clone(), ..locate(&parent, "b") }, ""),
        (v1::ListStoredKeysRequest { state, ..all() }, "bc"),
        (v1::ListStoredKeysRequest { state, ..locate(&parent, "a") }, ""),
        (v1::ListStoredKeysRequest { r#type: Some(aes(0)), ..all() }, "ab"),
        (v1::ListStoredKeysRequest { r#type: Some(aes(128)), ..all() }, "b"),
        (v1::ListStoredKeysRequest { r#type: Some(secret), ..all() }, "c"),
        (v1::ListStoredKeysRequest { attributes: in_groups(&["y"]), ..all() }, "ab"),
        (v1::ListStoredKeysRequest { attributes: in_groups(&["y", "x"]), ..all() }, "a"),
    ] {
        let page: v1::ListStoredKeysResponse = service.call("aud", request.clone()).response();
        assert!(page.stored_keys.iter().all(|stored| stored.attributes.is_empty()));
        let mut names: Vec<_> = page.stored_keys.into_iter().map(|stored| stored.name).collect();
        names.sort();
        assert_eq!(names.concat(), expected, "{request:?}");
    }
}

#[test]
fn the_version_changes_with_each_change_under_the_parent_and_with_nothing_else() {
    let (mut service, parent) = add_parent(Service::before(Feature::MovedStoredKeys));
    let read_version = |service: &mut Service| {
        service.call(KEEPER, list(&parent)).response::<v1::ListStoredKeysResponse>().version
    };
    let [id, sibling] = ["a", "b"].map(|name| service.store_key(create(&parent, name)));
    assert!(read_version(&mut service).is_empty());
    assert!(conflicts(&mut service, destroy(&parent, &id), |it| it.raise_to(Feature::LEVEL_MAX)));
    let mut seen = vec![read_version(&mut service)];
    let changes: [Result<Request, Refusal>; 5] = [
        create(&parent, "").try_into(),
        update(&parent, &id, Change::AddAttribute(attribute("group", 0, "x"))).try_into(),
        rename(&parent, &id, "a", "").try_into(),
        destroy(&parent, &id).try_into(),
        undelete(&parent, &id, None).try_into(),
    ];
    for change in changes {
        let caller = service.caller(KEEPER);
        service.call_as(&caller, &change.unwrap()).reply.unwrap();
        let version = read_version(&mut service);
        assert!(!seen.contains(&version));
        seen.push(version);
    }
    let other = service.key("");
    let foreign = service.store_key(create(&other, ""));
    service.must(KEEPER, destroy(&other, &foreign));
    service.value_of(&parent, &id);
    assert_eq!(seen.pop(), Some(read_version(&mut service)));
    assert!(!conflicts(&mut service, destroy(&parent, &id), |it| it
        .must(KEEPER, destroy(&parent, &sibling))));
}
