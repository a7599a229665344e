//! Values, states, names and attributes.

use conclave_kms::ciphertext::Envelope;
use conclave_proto::record::{self, StoredKeyKind, StoredKeyType};
use conclave_seal::keyring::reencryption::RecordScan;
use prost::Message;

use super::*;
use crate::common::{caller, created, encrypt};

fn secret(parent: &str, value: &[u8]) -> v1::CreateStoredKeyRequest {
    let kind = StoredKeyKind::SecretData.into();
    let r#type = Some(StoredKeyType { kind, format: vec![2], ..Default::default() });
    v1::CreateStoredKeyRequest { r#type, value: value.to_vec(), ..create(parent, "") }
}

#[test]
fn a_value_and_its_type_outlive_every_change_and_every_rotation() {
    let (mut service, parent) = with_parent();
    let id = service.store_key(secret("alias/parent", &[7; 4096]));
    let value_type = service.stored_metadata(&parent, &id).r#type;
    for change in [
        move_to(&parent, &id, StoredKeyState::Active),
        rename(&parent, &id, "", "disk"),
        update(&parent, &id, Change::AddAttribute(attribute("group", 0, "a"))),
        move_to(&parent, &id, StoredKeyState::Deactivated),
        move_to(&parent, &id, StoredKeyState::Compromised),
    ] {
        service.must(KEEPER, change);
        service.must("ada", v1::RotateKeyOnDemandRequest { key_id: parent.clone() });
        assert_eq!(service.value_of(&parent, &id), [7; 4096]);
    }
    service.must(KEEPER, destroy(&parent, &id));
    service.must(KEEPER, undelete(&parent, &id, None));

    service.must("olga", v1::RotateDomainKeyRequest {});
    service.keyring = service.keyring.reload_if_changed(&service.store).unwrap().unwrap();
    let mut scan = RecordScan::new(&service.store).unwrap().unwrap();
    let mut moved = Vec::new();
    while !scan.is_finished() {
        let page = scan.read_page(&service.store).unwrap();
        moved.extend(page.stale.iter().map(|stale| stale.id.kind()));
        let writes = service.keyring.reencrypt_records(&page.stale, &mut service.entropy).unwrap();
        writes.into_iter().for_each(|write| service.store.write(vec![write]));
        scan.advance(&page);
    }
    assert!(moved.contains(&Kind::StoredKey) && moved.contains(&Kind::StoredKeyName));
    assert_eq!(service.stored_ids(locate(&parent, "disk")), [id.as_str()]);
    assert_eq!(service.stored_ids(list(&parent)), [id.as_str()]);
    assert_eq!(service.value_of(&parent, &id), [7; 4096]);
    assert_eq!(service.stored_metadata(&parent, &id).r#type, value_type);
}

#[test]
fn the_node_generates_a_fresh_key_of_each_length() {
    let (mut service, parent) = with_parent();
    let values = [128, 192, 256, 256].map(|bits| {
        let request = v1::CreateStoredKeyRequest { r#type: Some(aes(bits)), ..create(&parent, "") };
        let id = service.store_key(request);
        service.value_of(&parent, &id)
    });
    assert_eq!(values.each_ref().map(Vec::len), [16, 24, 32, 32]);
    assert_ne!(values[2], values[3]);
}

#[test]
fn a_key_and_a_stored_key_never_stand_for_each_other() {
    let (mut service, parent) = with_parent();
    let other = service.key("");
    let of_other = service.store_key(create(&other, "disk"));
    let digits = parent.replace('-', "");
    for id in [parent.as_str(), digits.as_str(), of_other.as_str(), "alias/parent", "1", ""] {
        assert_eq!(attempt(&mut service, get(&parent, id)), NOT_FOUND, "{id}");
        assert_eq!(attempt(&mut service, destroy(&parent, id)), NOT_FOUND, "{id}");
        assert_eq!(attempt(&mut service, undelete(&parent, id, None)), NOT_FOUND, "{id}");
        let by_id = v1::ListStoredKeysRequest { stored_key_id: id.to_owned(), ..list(&parent) };
        assert!(service.stored_ids(by_id).is_empty(), "{id}");
    }
    assert!(service.stored_ids(locate(&parent, "disk")).is_empty());

    // The same 16 bytes, written as the id of a key.
    let bytes = hex::decode(&of_other).unwrap().try_into().unwrap();
    let as_key = conclave_kms::KeyId::new(bytes).to_string();
    assert_eq!(attempt(&mut service, encrypt(&as_key, b"x")), "NotFoundException unknown-key");
    // A missing parent is no missing stored key, for which a client would create another.
    assert_eq!(
        attempt(&mut service, get("alias/gone", &of_other)),
        "NotFoundException unknown-alias"
    );
    assert_eq!(attempt(&mut service, locate(&as_key, "disk")), "NotFoundException unknown-key");
}

#[test]
fn a_value_leaves_only_through_an_audited_and_guarded_get() {
    const VALUE: &[u8] = b"the bytes of a stored key";
    let (mut service, parent) = with_parent();
    let request = v1::CreateStoredKeyRequest {
        name: "disk".to_owned(),
        attributes: vec![attribute("password", 0, "of an attribute")],
        ..secret(&parent, VALUE)
    };
    let mut results = vec![service.call(KEEPER, request)];
    let id = parameter(&results[0].entry, "StoredKeyId").unwrap().to_owned();
    let modify = Change::ModifyAttribute(attribute("password", 0, "also of an attribute"));
    results.push(service.call(KEEPER, update(&parent, &id, modify)));
    results.push(service.call(KEEPER, get(&parent, &id)));
    let has = |bytes: &[u8], part: &[u8]| bytes.windows(part.len()).any(|it| it == part);
    for result in &results {
        assert_eq!(result.verdict(), "ok");
        assert_eq!(
            result.entry.resources,
            [service.domain.key_arn(conclave_kms::KeyId::parse(&parent).unwrap())]
        );
        assert_eq!(parameter(&result.entry, "StoredKeyId"), Some(id.as_str()));
        assert_eq!(parameter(&result.entry, "StoredKeyName"), Some("disk"));
        let entry = result.entry.encode_to_vec();
        assert!(!has(&entry, VALUE) && !has(&entry, b"of an attribute"));
    }

    // Even the domain key does not uncover the value, and no response has its ciphertext.
    let record = service.store.list(Kind::StoredKey, None, 1)[0];
    let blob = service.store.blob(&record).unwrap().unwrap();
    let plaintext = service.keyring.decrypt_record(&record, &blob).unwrap();
    assert!(!has(plaintext.expose(), VALUE));
    let ciphertext = record::StoredKey::decode(plaintext.expose()).unwrap().ciphertext;
    assert_eq!(Envelope::parse(&ciphertext).unwrap().header.key.to_string(), parent);
    let listed = service.stored_metadata(&parent, &id).encode_to_vec();
    let got: v1::GetStoredKeyResponse = results.pop().unwrap().response();
    assert!(!has(&listed, VALUE) && !has(&listed, &ciphertext[24..]));
    assert!(got.value == VALUE && !has(&got.encode_to_vec(), &ciphertext[24..]));

    let start = service.store.clone();
    assert!(!conflicts(&mut service, get(&parent, &id), |it| drop(it.value_of(&parent, &id))));
    assert!(conflicts(&mut service, get(&parent, &id), |it| it.must(KEEPER, destroy(&parent, &id))));
    service.store = start;
    let disable = v1::DisableKeyRequest { key_id: parent.clone() };
    assert!(conflicts(&mut service, get(&parent, &id), |it| it.must("ada", disable)));
    assert_eq!(attempt(&mut service, get(&parent, &id)), "DisabledException");
    assert_eq!(attempt(&mut service, get(&parent, "1")), "DisabledException");
}

#[test]
fn a_state_never_comes_back_and_an_active_key_cannot_be_destroyed() {
    use StoredKeyState::{Active, Compromised, Deactivated, PreActive};
    let (mut service, parent) = with_parent();
    for (path, allowed) in [
        (&[][..], &[Active, Compromised][..]),
        (&[Active][..], &[Deactivated, Compromised][..]),
        (&[Active, Deactivated][..], &[Compromised][..]),
        (&[Compromised][..], &[][..]),
    ] {
        let id = service.store_key(create(&parent, ""));
        path.iter().for_each(|state| service.must(KEEPER, move_to(&parent, &id, *state)));
        let dates = service.stored_metadata(&parent, &id).dates.unwrap();
        let times = [dates.activated_ms, dates.deactivated_ms, dates.compromised_ms];
        assert_eq!(
            times.map(|ms| ms > 0),
            [Active, Deactivated, Compromised].map(|it| path.contains(&it))
        );
        let start = service.store.clone();
        for next in [PreActive, Active, Deactivated, Compromised] {
            let expected = if allowed.contains(&next) { "ok" } else { WRONG_STATE };
            assert_eq!(attempt(&mut service, move_to(&parent, &id, next)), expected, "{path:?}");
            service.store = start.clone();
        }
        let expected = if path == [Active] { WRONG_STATE } else { "ok" };
        assert_eq!(attempt(&mut service, destroy(&parent, &id)), expected, "{path:?}");
    }
    let id = service.store_key(create(&parent, ""));
    let activate = move_to(&parent, &id, Active);
    assert!(conflicts(&mut service, destroy(&parent, &id), |it| it.must(KEEPER, activate)));
}

#[test]
fn a_name_has_one_holder_under_each_parent() {
    let (mut service, parent) = with_parent();
    let first = service.store_key(create(&parent, "a"));
    let second = service.store_key(create(&parent, "b"));
    assert_eq!(attempt(&mut service, create(&parent, "a")), TAKEN);
    assert_eq!(attempt(&mut service, rename(&parent, &second, "b", "a")), TAKEN);
    assert_eq!(attempt(&mut service, rename(&parent, &second, "", "c")), "ConflictException");
    service.must(KEEPER, rename(&parent, &first, "a", ""));
    service.must(KEEPER, rename(&parent, &second, "b", "a"));
    assert_eq!(service.stored_ids(locate(&parent, "a")), [second]);
    assert!(service.stored_ids(locate(&parent, "b")).is_empty());
    // The other record, that of the empty name, tells the last change under the parent.
    assert_eq!(count_records(&service, Kind::StoredKeyName), 2);

    let other = service.key("");
    service.store_key(create(&other, "a"));
    assert!(
        conflicts(&mut service, create(&parent, "c"), |it| it.must(KEEPER, create(&parent, "c")))
    );
    assert!(
        !conflicts(&mut service, create(&parent, "d"), |it| it.must(KEEPER, create(&parent, "e")))
    );
}

#[test]
fn each_change_of_an_attribute_is_one_transaction() {
    use Change::{AddAttribute, AddSingleAttribute, DeleteAttribute, ModifyAttribute};
    let (mut service, parent) = with_parent();
    let attributes = vec![attribute("x", 2, "two"), attribute("x", 0, "zero")];
    let id = service.store_key(v1::CreateStoredKeyRequest { attributes, ..create(&parent, "") });
    let absent = "NotFoundException unknown-attribute";
    for (change, expected) in [
        (AddAttribute(attribute("x", 9, "one")), "1"),
        (AddAttribute(attribute("x", 0, "three")), "3"),
        (AddSingleAttribute(attribute("x", 7, "")), TAKEN),
        (AddSingleAttribute(attribute("a", 7, "single")), "0"),
        (ModifyAttribute(attribute("x", 2, "changed")), "2"),
        (ModifyAttribute(attribute("x", 4, "")), absent),
        (DeleteAttribute(attribute("x", 1, "")), "1"),
        (DeleteAttribute(attribute("x", 1, "")), absent),
        (AddAttribute(attribute("y", 0, &"v".repeat(16_380))), "LimitExceededException"),
    ] {
        let result = service.call(KEEPER, update(&parent, &id, change));
        let found = match result.reply.is_ok() {
            true => result.response::<v1::UpdateStoredKeyResponse>().attribute_index.to_string(),
            false => result.verdict(),
        };
        assert_eq!(found, expected);
    }
    let left = [("a", 0, "single"), ("x", 0, "zero"), ("x", 2, "changed"), ("x", 3, "three")];
    let left = left.map(|(name, index, value)| attribute(name, index, value));
    assert_eq!(service.stored_metadata(&parent, &id).attributes, left);

    let add = || update(&parent, &id, AddAttribute(attribute("x", 0, "raced")));
    assert!(conflicts(&mut service, add(), |it| it.must(KEEPER, add())));
}

#[test]
fn a_retry_gets_the_first_response_and_changes_nothing() {
    let (mut service, parent) = with_parent();
    let request = create(&parent, "disk").try_into().unwrap();
    let [first, again]: [v1::CreateStoredKeyResponse; 2] =
        [0, 1].map(|_| service.call_as(&caller(KEEPER, "create"), &request).response());
    assert_eq!(first, again);
    let id = first.stored_key_id;
    // Without the stored outcome, the retry still finds its stored key.
    let late = service.decide(&caller(KEEPER, "create"), &request).reply.unwrap_err();
    assert!(late.message().contains(&id), "{late}");

    let add = || update(&parent, &id, Change::AddAttribute(attribute("x", 0, "")));
    service.must(KEEPER, add());
    let request = add().try_into().unwrap();
    for _ in 0..2 {
        let added: v1::UpdateStoredKeyResponse =
            service.call_as(&caller(KEEPER, "add"), &request).response();
        assert_eq!(added.attribute_index, 1);
    }
    assert_eq!(service.stored_metadata(&parent, &id).attributes.len(), 2);
    assert_eq!(count_records(&service, Kind::StoredKey), 1);
}

#[test]
fn only_an_ordinary_symmetric_key_is_a_parent() {
    let (mut service, _) = with_parent();
    let unsupported = "UnsupportedOperationException";
    let mut new_key = |request: v1::CreateKeyRequest| created(service.call("ada", request)).key_id;
    let multi_region = new_key(v1::CreateKeyRequest { multi_region: true, ..Default::default() });
    let mac = new_key(v1::CreateKeyRequest {
        key_spec: "HMAC_256".to_owned(),
        key_usage: "GENERATE_VERIFY_MAC".to_owned(),
        ..Default::default()
    });
    assert_eq!(attempt(&mut service, create(&multi_region, "")), unsupported);
    assert_eq!(attempt(&mut service, create(&mac, "")), "InvalidKeyUsageException");

    service
        .must("olga", v1::RegisterServiceRequest { name: "s3".into(), principal: KEEPER.into() });
    assert_eq!(Request::try_from(get("alias/aws/s3", "1")).unwrap_err().name(), unsupported);
    service.must(KEEPER, encrypt("alias/aws/s3", b"x"));
    let managed = service.id_of("alias/aws/s3");
    assert_eq!(attempt(&mut service, create(&managed, "")), DENIED);
    // k operators can replace even this policy.
    let id = *conclave_kms::KeyId::parse(&managed).unwrap().bytes();
    let policy = conclave_store::RecordId::new(Kind::KeyPolicy, id);
    service.store.write(vec![conclave_store::Write::delete(policy)]);
    assert_eq!(attempt(&mut service, create(&managed, "")), unsupported);
}

#[test]
fn a_request_beyond_the_limits_is_invalid_and_the_largest_fits() {
    let (mut service, parent) = with_parent();
    let valid = || create(&parent, "");
    let typed = |r#type, bytes: usize| v1::CreateStoredKeyRequest {
        r#type: Some(r#type),
        value: vec![1; bytes],
        ..valid()
    };
    let with = |attributes| v1::CreateStoredKeyRequest { attributes, ..valid() };
    let opaque = StoredKeyType { kind: StoredKeyKind::OpaqueObject.into(), ..Default::default() };
    for (number, request) in [
        v1::CreateStoredKeyRequest { r#type: None, ..valid() },
        typed(aes(512), 0),
        typed(aes(256), 16),
        typed(StoredKeyType::default(), 16),
        typed(StoredKeyType { kind: 99, ..aes(128) }, 16),
        typed(StoredKeyType { algorithm: "3DES".into(), ..aes(168) }, 0),
        typed(StoredKeyType { algorithm: "A B".into(), ..aes(128) }, 16),
        typed(StoredKeyType { format: vec![0; 65], ..aes(128) }, 16),
        typed(StoredKeyType { bits: 8, ..opaque.clone() }, 1),
        typed(opaque.clone(), 0),
        typed(opaque.clone(), 4097),
        create(&parent, &"n".repeat(257)),
        create(&parent, "line\nbreak"),
        with(vec![attribute("", 0, "")]),
        with(vec![attribute("x", 1, "a"), attribute("x", 1, "b")]),
        with(vec![attribute("x", 0, &"v".repeat(16_376))]),
    ]
    .into_iter()
    .enumerate()
    {
        assert_eq!(
            Request::try_from(request).unwrap_err().name(),
            "ValidationException",
            "{number}"
        );
    }
    for change in [None, Some(Change::State(0)), Some(Change::State(99))] {
        let request = v1::UpdateStoredKeyRequest { change, ..rename(&parent, "1", "", "") };
        assert_eq!(Request::try_from(request).unwrap_err().name(), "ValidationException");
    }
    service.store_key(v1::CreateStoredKeyRequest {
        name: "n".repeat(256),
        attributes: (0..1_820).map(|number| attribute("x", u32::MAX - number, "")).collect(),
        ..typed(StoredKeyType { format: vec![0; 64], ..opaque }, 4096)
    });
}
