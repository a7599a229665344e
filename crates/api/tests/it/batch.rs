//! Batch calls.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Once};
use std::time::Duration;

use conclave_api::batch::{BATCH_ITEMS_MAX, BatchCall, ItemOutcome};
use conclave_api::error::{ErrorKind, RequestError, invalid, outcome_unknown, unavailable};
use conclave_kms::Caller;
use conclave_kms::params::RequestId;
use conclave_proto::v1::batch_item::Request;
use conclave_proto::v1::batch_result::Response;
use conclave_proto::v1::{self, BatchItem, BatchRequest};
use conclave_test_domain::TestDomain;
use prost::Message;
use prost::encoding::bytes::encode as encode_field;

pub(crate) const KEY: &str = "alias/k";

pub(crate) fn domain_with_key() -> TestDomain {
    let domain = TestDomain::default();
    let request = v1::CreateKeyRequest { alias: KEY.to_owned(), ..Default::default() };
    domain.call::<v1::CreateKeyResponse>("admin", request).unwrap();
    domain
}

fn item(request: Request) -> BatchItem {
    BatchItem { request_id: String::new(), request: Some(request) }
}

fn encrypt(key: &str, plaintext: &[u8]) -> BatchItem {
    let (key_id, plaintext) = (key.to_owned(), plaintext.to_vec());
    item(Request::Encrypt(v1::EncryptRequest { key_id, plaintext, ..Default::default() }))
}

fn message(items: Vec<BatchItem>) -> Vec<u8> {
    BatchRequest { items }.encode_to_vec()
}

/// Sends the retry of the call `c`.
async fn send(domain: &TestDomain, message: Vec<u8>) -> Result<Vec<ItemOutcome>, RequestError> {
    let request_id = RequestId::parse("c").unwrap();
    let caller = Caller {
        principal: "key-user".to_owned(),
        retry_of: Some(request_id.clone()),
        request_id,
        ..Caller::node("")
    };
    let call = BatchCall { caller: &caller, quota_name: "key-user", age: Duration::from_secs(1) };
    call.execute(domain, message.into()).await
}

fn names(outcomes: &[ItemOutcome]) -> Vec<&str> {
    outcomes
        .iter()
        .map(|it| it.result.as_ref().map_or_else(|e| e.name.unwrap(), |_| "ok"))
        .collect()
}

#[tokio::test]
async fn each_item_is_a_request_of_its_own() {
    let domain = domain_with_key();
    let first = send(&domain, message(vec![encrypt(KEY, b"secret")])).await.unwrap();
    let Ok((Response::Encrypt(encrypted), _)) = &first[0].result else { panic!("no ciphertext") };
    let (key_id, ciphertext_blob) = (KEY.to_owned(), encrypted.ciphertext_blob.clone());
    let items = vec![
        item(Request::Decrypt(v1::DecryptRequest {
            ciphertext_blob: ciphertext_blob.clone(),
            ..Default::default()
        })),
        BatchItem { request_id: "own".to_owned(), ..encrypt("alias/none", b"a") },
        item(Request::ReEncrypt(v1::ReEncryptRequest {
            ciphertext_blob,
            destination_key_id: key_id.clone(),
            ..Default::default()
        })),
        item(Request::GenerateDataKey(v1::GenerateDataKeyRequest {
            key_id: key_id.clone(),
            number_of_bytes: Some(32),
            ..Default::default()
        })),
        item(Request::GenerateDataKeyWithoutPlaintext(
            v1::GenerateDataKeyWithoutPlaintextRequest {
                key_id,
                number_of_bytes: Some(32),
                ..Default::default()
            },
        )),
    ];
    let before = domain.entries().len();
    let outcomes = send(&domain, message(items)).await.unwrap();
    assert_eq!(names(&outcomes), ["ok", "NotFoundException", "ok", "ok", "ok"]);
    assert!(
        matches!(&outcomes[0].result, Ok((Response::Decrypt(it), _)) if it.plaintext == b"secret")
    );

    let mut entries = domain.entries().split_off(before);
    assert!(entries.iter().all(|entry| entry.retry_of == entry.request_id));
    entries.sort_by(|a, b| a.request_id.cmp(&b.request_id));
    let audited: Vec<_> =
        entries.iter().map(|it| format!("{} {}", it.request_id, it.action)).collect();
    let expected = [
        "c-0 Decrypt",
        "c-2 ReEncrypt",
        "c-3 GenerateDataKey",
        "c-4 GenerateDataKeyWithoutPlaintext",
        "own Encrypt",
    ];
    assert_eq!(audited, expected);
}

#[tokio::test]
async fn a_malformed_item_fails_alone() {
    let domain = domain_with_key();
    let mut sent = message(vec![
        BatchItem::default(),
        BatchItem { request_id: "a b".to_owned(), ..encrypt(KEY, b"a") },
        encrypt(KEY, &[0; 4097]),
        encrypt(KEY, &vec![0; 64 << 10]),
    ]);
    encode_field(1, &vec![0xff], &mut sent);
    encode_field(9, &b"a field of a newer version".to_vec(), &mut sent);
    sent.extend(message(vec![encrypt(KEY, b"a")]));
    let outcomes = send(&domain, sent).await.unwrap();
    assert_eq!(names(&outcomes), [&["ValidationException"; 5][..], &["ok"]].concat());
    assert!(outcomes[3].result.as_ref().unwrap_err().message.contains("65536 bytes"));
}

#[tokio::test]
async fn a_malformed_batch_executes_nothing() {
    let domain = domain_with_key();
    let before = domain.entries().len();
    let of_len = |len| message(vec![encrypt(KEY, b"a"); len]);
    let mut cut = of_len(2);
    cut.pop();
    for sent in [of_len(0), of_len(BATCH_ITEMS_MAX + 1), cut] {
        assert_eq!(send(&domain, sent).await.err().unwrap().kind, ErrorKind::InvalidArgument);
    }
    assert_eq!(domain.entries().len(), before);
}

#[tokio::test]
async fn each_item_after_the_first_counts_towards_the_rate_limit() {
    let domain = domain_with_key();
    let before = domain.entries().len();
    domain.admissions_left.store(2, Ordering::Relaxed);
    let outcomes = send(&domain, message(vec![encrypt(KEY, b"a"); 5])).await.unwrap();
    assert_eq!(names(&outcomes), ["ok", "ok", "ok", "ThrottlingException", "ThrottlingException"]);
    assert_eq!(domain.entries().len(), before + 3);
}

#[tokio::test]
async fn a_node_that_decides_no_item_fails_the_call() {
    let domain = domain_with_key();
    let sent = message(vec![encrypt(KEY, b"a"); 2]);
    domain.set_outage(Some(|| unavailable("sealed")));
    assert_eq!(send(&domain, sent.clone()).await.err().unwrap().kind, ErrorKind::Unavailable);
    domain.set_outage(Some(|| outcome_unknown("no quorum")));
    assert_eq!(send(&domain, sent).await.err().unwrap().kind, ErrorKind::OutcomeUnknown);
}

#[tokio::test]
async fn a_slow_batch_returns_its_finished_items_and_begins_no_more() {
    let domain = domain_with_key();
    domain.set_outage(Some(|| {
        static STALL: Once = Once::new();
        STALL.call_once(|| std::thread::sleep(Duration::from_millis(5_100)));
        invalid("decided")
    }));
    let outcomes = send(&domain, message(vec![encrypt(KEY, b"a"); BATCH_ITEMS_MAX])).await.unwrap();
    let errors: Vec<_> = outcomes.into_iter().map(|it| it.result.unwrap_err()).collect();
    let (begun, late) = errors.split_at(errors.partition_point(|it| it.message == "decided"));
    assert_eq!((begun.len(), late.len()), (256, 744));
    assert!(late.iter().all(|error| error.kind == ErrorKind::Unavailable));
}

/// The runtime has one thread, and the domain in memory never waits.
#[tokio::test]
async fn other_tasks_run_during_a_full_batch() {
    let domain = Arc::new(domain_with_key());
    let before = domain.entries().len();
    let observed = Arc::clone(&domain);
    let other = tokio::spawn(async move { observed.entries().len() });
    let outcomes = send(&domain, message(vec![encrypt(KEY, b"a"); BATCH_ITEMS_MAX])).await.unwrap();
    assert!(other.await.unwrap() - before < BATCH_ITEMS_MAX);
    assert_eq!(names(&outcomes), ["ok"; BATCH_ITEMS_MAX]);
    for (index, outcome) in outcomes.iter().enumerate() {
        assert_eq!(outcome.request_id.as_ref().unwrap().as_str(), format!("c-{index}"));
    }
}

#[test]
fn no_message_of_a_batch_shows_a_plaintext() {
    let item = encrypt(KEY, &[177; 4]);
    let decrypted = v1::DecryptResponse { plaintext: vec![177; 4], ..Default::default() };
    let result =
        v1::BatchResult { response: Some(Response::Decrypt(decrypted)), ..Default::default() };
    let request = BatchRequest { items: vec![item.clone()] };
    let response = v1::BatchResponse { results: vec![result.clone()] };
    let shown = format!("{item:?} {result:?} {request:?} {response:?}");
    assert!(!shown.contains("177"), "{shown}");
}
