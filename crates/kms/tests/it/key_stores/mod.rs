//! Keys that need a key store (P15), with devices in memory.

mod forged;
mod formats;
mod life;
mod pairs;
mod stores;
mod survey;
mod symmetric;

use conclave_kms::key_stores::StoreQuestion;
use conclave_kms::{Account, Caller, Decision, KeyId, Refusal, Request, decide};
use conclave_proto::{record, v1};
use conclave_store::{Kind, RecordId, View};
use conclave_test_devices::PIN;
use prost::Message;

use crate::common::{Service, created};
use crate::import_helpers::send;

const SECRET: [u8; 32] = [0x22; 32];

/// A service with the connected store `main`.
fn with_store() -> Service {
    add_store(Service::new())
}

pub(crate) fn add_store(mut service: Service) -> Service {
    service.devices.configure("main", Account::First);
    service.devices.add_secret("main.default", SECRET);
    service.must("ada", create_store("main", PIN));
    service.must("ada", connect("main"));
    service
}

fn create_store(name: &str, pin: &str) -> v1::CreateCustomKeyStoreRequest {
    v1::CreateCustomKeyStoreRequest {
        custom_key_store_name: name.to_owned(),
        key_store_password: pin.to_owned(),
        ..Default::default()
    }
}

pub(crate) fn connect(store: &str) -> v1::ConnectCustomKeyStoreRequest {
    v1::ConnectCustomKeyStoreRequest { custom_key_store_id: store.to_owned() }
}

pub(crate) fn disconnect(store: &str) -> v1::DisconnectCustomKeyStoreRequest {
    v1::DisconnectCustomKeyStoreRequest { custom_key_store_id: store.to_owned() }
}

fn delete_store(store: &str) -> v1::DeleteCustomKeyStoreRequest {
    v1::DeleteCustomKeyStoreRequest { custom_key_store_id: store.to_owned() }
}

pub(crate) fn update_store(pin: &str, secret: &str) -> v1::UpdateCustomKeyStoreRequest {
    v1::UpdateCustomKeyStoreRequest {
        custom_key_store_id: "main".to_owned(),
        key_store_password: pin.to_owned(),
        hsm_key: secret.to_owned(),
        ..Default::default()
    }
}

/// A symmetric key in `main`, with the default secret if `object` is empty.
fn store_key(object: &str) -> v1::CreateKeyRequest {
    v1::CreateKeyRequest {
        origin: if object.is_empty() { "AWS_CLOUDHSM" } else { "EXTERNAL_KEY_STORE" }.to_owned(),
        custom_key_store_id: "main".to_owned(),
        xks_key_id: object.to_owned(),
        ..Default::default()
    }
}

fn pair_key(object: &str, spec: &str) -> v1::CreateKeyRequest {
    let key_usage = "SIGN_VERIFY".to_owned();
    v1::CreateKeyRequest { key_spec: spec.to_owned(), key_usage, ..store_key(object) }
}

fn new_key(service: &mut Service, request: v1::CreateKeyRequest) -> String {
    created(service.call("ada", request)).key_id
}

fn rotate(key: &str) -> v1::RotateKeyOnDemandRequest {
    v1::RotateKeyOnDemandRequest { key_id: key.to_owned() }
}

/// Asserts the exception and a part of the message, whether the parser or the decision refuses.
#[track_caller]
fn refused(
    service: &mut Service,
    principal: &str,
    request: impl TryInto<Request, Error = Refusal>,
    exception: &str,
    part: &str,
) {
    let caller = service.caller(principal);
    let reply = request.try_into().and_then(|request| service.call_as(&caller, &request).reply);
    let refusal = reply.expect_err("a refusal");
    assert!(
        refusal.name() == exception && refusal.message().contains(part),
        "{}",
        refusal.reason()
    );
}

fn stores(service: &mut Service, principal: &str) -> Vec<v1::CustomKeyStoresListEntry> {
    let request = v1::DescribeCustomKeyStoresRequest::default();
    send::<v1::DescribeCustomKeyStoresResponse>(service, principal, request)
        .unwrap()
        .custom_key_stores
}

fn labels(objects: &[v1::KeyStoreObject]) -> Vec<&str> {
    objects.iter().map(|object| object.label.as_str()).collect()
}

/// The first decision, which must end with a question.
fn question(service: &mut Service, caller: &Caller, request: &Request) -> StoreQuestion {
    let store = service.store.clone();
    match decide(&mut service.ctx(&store, caller), request).unwrap() {
        Decision::AskStore(question) => *question,
        other => panic!("no question: {other:?}"),
    }
}

fn key_record(key: &str) -> RecordId {
    RecordId::new(Kind::Key, *KeyId::parse(key).unwrap().bytes())
}

/// What an attacker with the domain's keys reads.
fn read_key(service: &Service, key: &str) -> record::Key {
    let blob = service.store.blob(&key_record(key)).unwrap().unwrap();
    let plaintext = service.keyring.decrypt_record(&key_record(key), &blob).unwrap();
    record::Key::decode(plaintext.expose()).unwrap()
}
