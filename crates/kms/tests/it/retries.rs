//! Exactly-once mutations: a retry has no effect and gets the reply of the first attempt.

use crate::common::{Service, caller, created};
use conclave_kms::{Caller, DecideError, Request, Response, replay};
use conclave_proto::audit::Outcome;
use conclave_proto::v1;
use conclave_seal::keyring::IdempotencyRecordError;
use conclave_seal::keyring::reencryption::RecordScan;
use conclave_seal::keyring::rotation::RETIRE_AFTER_MS;
use conclave_store::{FailedGuard, Kind, Outcome as StoreOutcome, RecordId, View};

fn keys(service: &Service) -> usize {
    service.store.list(Kind::Key, None, 100).len()
}

fn create(alias: &str, description: &str) -> Request {
    let message = v1::CreateKeyRequest {
        alias: alias.to_owned(),
        description: description.to_owned(),
        tags: vec![v1::Tag { tag_key: "a".to_owned(), tag_value: "b".to_owned() }],
        ..Default::default()
    };
    message.try_into().unwrap()
}

fn ada() -> Caller {
    caller("ada", "one-request")
}

#[test]
fn a_retried_creation_is_the_same_key() {
    let mut service = Service::new();
    let request = create("alias/a", "first");
    let first = created(service.call_as(&ada(), &request));
    // The retry gets the first response, although the key and the time have changed.
    service.now_ms += 60_000;
    service.call("ada", v1::DisableKeyRequest { key_id: first.key_id.clone() }).reply.unwrap();
    let again = created(service.call_as(&ada(), &request));
    assert_eq!(v1::KeyMetadata::encode(&first), v1::KeyMetadata::encode(&again));
    assert_eq!(
        (again.key_state.as_str(), again.aliases.len(), again.tags.len()),
        ("Enabled", 1, 1)
    );
    assert_eq!(keys(&service), 1);
}

/// The txn of a lagging node conflicts with a rotation of the domain key, but stays in the Raft log,
/// where the old domain key decrypts it.
#[test]
fn a_new_key_gets_other_material_after_a_conflict_with_a_new_domain_key() {
    let mut service = Service::new();
    let request = create("", "");
    let material_id = |reply: Result<Response, _>| {
        let Ok(Response::CreateKey(created)) = reply else { panic!("no key was created") };
        created.key_metadata.unwrap().current_key_material_id
    };
    let stale = service.decide(&ada(), &request);
    let exposed = material_id(stale.reply);
    assert_eq!(material_id(service.decide(&ada(), &request).reply), exposed);

    let Service { keyring, store, now_ms, entropy, .. } = &mut service;
    let rotation = keyring.rotate_domain_key(store, *now_ms, entropy).unwrap();
    store.write(rotation.writes);
    *keyring = keyring.reload_if_changed(store).unwrap().unwrap();
    assert!(matches!(store.commit(stale.body, *now_ms), StoreOutcome::Conflict { .. }));
    assert_ne!(material_id(service.call_as(&ada(), &request).reply), exposed);
}

/// Two principals can use equal request ids independently.
#[test]
fn request_ids_belong_to_their_principal() {
    let mut service = Service::new();
    service.set_principal("adam", "key-administrator");
    let first = created(service.call_as(&ada(), &create("", "")));
    let other = created(service.call_as(&caller("adam", "one-request"), &create("", "")));
    assert_ne!(first.key_id, other.key_id);
}

#[test]
fn another_request_under_the_same_id_is_refused() {
    let mut service = Service::new();
    let key = created(service.call_as(&ada(), &create("", "first"))).key_id;
    let others = [
        create("", "second"),
        create("alias/a", "first"),
        v1::DisableKeyRequest { key_id: key }.try_into().unwrap(),
    ];
    for other in others {
        let refusal = service.call_as(&ada(), &other).reply.unwrap_err();
        assert_eq!(refusal.name(), "ValidationException");
        assert_eq!(
            refusal.message(),
            "request id one-request was already used for another request; use a new one"
        );
    }
    assert_eq!(keys(&service), 1);
}

/// Every mutation is retried on the state after the first attempt.
#[test]
fn a_retried_mutation_gets_the_first_response() {
    let mut service = Service::new();
    let key = service.key("alias/a");
    let changes: [Request; 5] = [
        v1::RotateKeyOnDemandRequest { key_id: key.clone() }.try_into().unwrap(),
        v1::DisableKeyRequest { key_id: key.clone() }.try_into().unwrap(),
        v1::EnableKeyRequest { key_id: key.clone() }.try_into().unwrap(),
        v1::ScheduleKeyDeletionRequest { key_id: key.clone(), pending_window_in_days: Some(7) }
            .try_into()
            .unwrap(),
        v1::CancelKeyDeletionRequest { key_id: key.clone() }.try_into().unwrap(),
    ];
    for request in &changes {
        let caller = service.caller("ada");
        let first = format!("{:?}", service.call_as(&caller, request).reply);
        assert!(first.starts_with("Ok"), "{first}");
        service.now_ms += 1000;
        assert_eq!(format!("{:?}", service.call_as(&caller, request).reply), first);
    }
    let last = service.call("ada", v1::DescribeKeyRequest { key_id: key, ..Default::default() });
    assert_eq!(last.line(), "key Disabled v2 alias/a | DescribeKey Success role:key-administrator");
}

#[test]
fn retried_principals() {
    let mut service = Service::new();
    let message = v1::CreatePrincipalRequest {
        name: "new".to_owned(),
        roles: vec!["auditor".to_owned()],
        ..Default::default()
    };
    let requests: [Request; 2] = [
        message.try_into().unwrap(),
        v1::DeletePrincipalRequest { name: "new".to_owned() }.try_into().unwrap(),
    ];
    for request in &requests {
        let caller = service.caller("olga");
        let first = format!("{:?}", service.call_as(&caller, request).reply);
        assert!(first.starts_with("Ok"), "{first}");
        assert_eq!(format!("{:?}", service.call_as(&caller, request).reply), first);
    }
}

/// A delayed first attempt takes no effect after the retry was refused.
#[test]
fn a_refusal_is_final_for_its_request_id() {
    let mut service = Service::new();
    let key = service.key("");
    let request: Request = v1::CancelKeyDeletionRequest { key_id: key.clone() }.try_into().unwrap();
    let refused = service.call_as(&ada(), &request).reply.unwrap_err();
    service
        .call(
            "ada",
            v1::ScheduleKeyDeletionRequest { key_id: key.clone(), pending_window_in_days: Some(7) },
        )
        .reply
        .unwrap();
    let late = service.call_as(&ada(), &request).reply.unwrap_err();
    assert_eq!(late.name(), refused.name());
    assert_eq!(late.message(), refused.message());
    let result = service.call("ada", v1::DescribeKeyRequest { key_id: key, ..Default::default() });
    assert!(result.line().starts_with("key PendingDeletion"));
}

/// The message is too long for the idempotency record.
#[test]
fn a_retry_gets_the_whole_text_of_a_long_refusal() {
    let mut service = Service::new();
    let alias = format!("alias/{}", "a".repeat(250));
    service.key(&alias);
    let request = create(&alias, "");
    let first = service.call_as(&ada(), &request).reply.unwrap_err();
    let again = service.call_as(&ada(), &request).reply.unwrap_err();
    assert_eq!(again.name(), "AlreadyExistsException");
    assert!(first.message().len() > 256);
    assert_eq!(again.message(), first.message());
}

/// The derived key id prevents a duplicate even after the idempotency key has expired.
#[test]
fn a_retry_without_an_idempotency_record_creates_no_key() {
    let mut service = Service::new();
    let request = create("alias/a", "");
    let mut plan = service.decide(&ada(), &request);
    (plan.body.idempotency_key, plan.body.response) = (None, Vec::new());
    let first = created(service.commit(&ada(), &request, plan));
    let refusal = service.call_as(&ada(), &request).reply.unwrap_err();
    assert_eq!(refusal.name(), "AlreadyExistsException");
    assert!(refusal.message().contains(&first.arn));
    assert_eq!(keys(&service), 1);
}

/// A denial would wrongly suggest that the first attempt had no effect.
#[test]
fn a_retry_by_a_deleted_principal_gets_the_first_response() {
    let mut service = Service::new();
    let first = created(service.call_as(&ada(), &create("", "")));
    service.call("olga", v1::DeletePrincipalRequest { name: "ada".to_owned() }).reply.unwrap();
    let again = created(service.call_as(&ada(), &create("", "")));
    assert_eq!(first.key_id, again.key_id);
    let refusal = service.call("ada", v1::CreateKeyRequest::default()).reply.unwrap_err();
    assert_eq!(refusal.name(), "AccessDeniedException");
}

trait Encode {
    fn encode(&self) -> Vec<u8>;
}

impl Encode for v1::KeyMetadata {
    fn encode(&self) -> Vec<u8> {
        prost::Message::encode_to_vec(self)
    }
}

fn rotate(service: &mut Service, request_id: &str) -> u32 {
    let caller = caller("olga", request_id);
    let result =
        service.call_as(&caller, &Request::try_from(v1::RotateDomainKeyRequest {}).unwrap());
    refresh(service);
    match result.reply.unwrap() {
        Response::RotateDomainKey(rotated) => rotated.domain_key,
        other => panic!("{other:?}"),
    }
}

fn refresh(service: &mut Service) {
    if let Some(next) = service.keyring.reload_if_changed(&service.store).unwrap() {
        service.keyring = next;
    }
}

/// The retry sees the state after the first attempt, and must not rotate again.
#[test]
fn a_retried_rotation_is_one_rotation() {
    let mut service = Service::new();
    assert_eq!((rotate(&mut service, "one"), rotate(&mut service, "one")), (2, 2));
    assert_eq!((rotate(&mut service, "two"), rotate(&mut service, "one")), (3, 2));
    assert_eq!(service.keyring.domain_key_epoch(), 3);
}

/// With fifteen older domain keys, re-encryption must catch up first.
#[test]
fn a_rotation_too_many_is_refused_and_audited() {
    let mut service = Service::new();
    for number in 2..=16 {
        assert_eq!(rotate(&mut service, &number.to_string()), number);
    }
    let olga = service.caller("olga");
    let result = service.call_as(&olga, &Request::try_from(v1::RotateDomainKeyRequest {}).unwrap());
    assert_eq!(result.entry.outcome(), Outcome::Refused);
    assert_eq!(result.reply.unwrap_err().name(), "LimitExceededException");
}

/// A mutation decided before a domain key rotation conflicts, even a refused mutation. The
/// idempotency record would use the old key.
#[test]
fn a_mutation_does_not_outlive_a_rotation() {
    let mut service = Service::new();
    service.key("alias/a");
    for (id, request) in
        [("1", create("alias/b", "")), ("2", create("alias/a", "is there already"))]
    {
        let plan = service.decide(&ada(), &request);
        rotate(&mut service, id);
        let outcome = service.store.commit(plan.body, service.now_ms);
        let keys = Some(FailedGuard::Record(RecordId::singleton(Kind::DomainKeys)));
        assert!(matches!(outcome, StoreOutcome::Conflict { on, .. } if on == keys));
    }
    assert!(service.call_as(&ada(), &create("alias/b", "")).reply.is_ok());
}

/// Idempotency records are not re-encrypted. After the old domain key is retired, a retry gets an
/// error and never a wrong reply.
#[test]
fn an_idempotency_record_lasts_until_its_domain_key_is_retired() {
    let mut service = Service::new();
    let request = create("alias/a", "");
    let first = created(service.call_as(&ada(), &request)).key_id;
    rotate(&mut service, "rotation");
    assert_eq!(created(service.call_as(&ada(), &request)).key_id, first);

    let (mut walk, store) =
        (RecordScan::new(&service.store).unwrap().unwrap(), service.store.clone());
    let mut again = Vec::new();
    while !walk.is_finished() {
        let page = walk.read_page(&store).unwrap();
        again.extend(service.keyring.reencrypt_records(&page.stale, &mut service.entropy).unwrap());
        walk.advance(&page);
    }
    service.store.write(again);
    refresh(&mut service);
    let mut walk = RecordScan::new(&service.store).unwrap().unwrap();
    while !walk.is_finished() {
        walk.advance(&walk.read_page(&service.store).unwrap());
    }
    service.now_ms += RETIRE_AFTER_MS;
    let proof = walk.no_stale_records().unwrap();
    let retired =
        service.keyring.retire_domain_keys(&service.store, service.now_ms, proof).unwrap();
    service.store.write(retired.writes);
    refresh(&mut service);

    let plan = service.decide(&ada(), &request);
    let StoreOutcome::AlreadyApplied { response, .. } =
        service.store.commit(plan.body, service.now_ms)
    else {
        panic!("the idempotency key has expired")
    };
    let store = service.store.clone();
    let result = replay(&service.ctx(&store, &ada()), &request, &response, None);
    let unknown = DecideError::IdempotencyRecord(IdempotencyRecordError::UnknownEpoch { epoch: 1 });
    assert_eq!(result.unwrap_err().to_string(), unknown.to_string());
}
