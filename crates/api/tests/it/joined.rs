//! Calls that the agent has joined.

use std::sync::atomic::Ordering;
use std::time::Duration;

use conclave_api::aws::JoinedCalls;
use conclave_api::error::RequestError;
use conclave_kms::Caller;
use conclave_proto::joined::{AWS_METHOD, CALLS_MAX};
use conclave_proto::v1::{self, AwsRequest, JoinedCall, JoinedResult};
use conclave_test_domain::TestDomain;
use prost::Message;

use crate::batch::{KEY, domain_with_key};

fn call(request_id: &str, method: &str, message: &impl Message) -> Vec<u8> {
    let request_id = request_id.to_owned();
    JoinedCall { request_id, method: method.to_owned(), message: message.encode_to_vec() }
        .encode_to_vec()
}

fn encrypt(request_id: &str, key: &str) -> Vec<u8> {
    let request = v1::EncryptRequest { key_id: key.to_owned(), ..Default::default() };
    call(request_id, "Encrypt", &request)
}

fn aws(operation: &str) -> AwsRequest {
    AwsRequest {
        target: format!("TrentService.{operation}"),
        body: format!(r#"{{"KeyId": "{KEY}", "Plaintext": "AQ=="}}"#).into_bytes(),
        ..Default::default()
    }
}

async fn send(domain: &TestDomain, calls: Vec<Vec<u8>>) -> Result<Vec<JoinedResult>, RequestError> {
    let caller = Caller { principal: "admin".to_owned(), ..Caller::node("") };
    let sender = JoinedCalls { caller: &caller, quota_name: "admin", age: Duration::ZERO };
    sender.execute(domain, calls).await
}

fn names(results: &[JoinedResult]) -> Vec<&str> {
    results.iter().map(|it| it.error.as_ref().map_or("ok", |error| error.name.as_str())).collect()
}

#[tokio::test]
async fn each_joined_call_has_its_own_id_result_and_audit_entry() {
    let domain = domain_with_key();
    let before = domain.entries().len();
    let elsewhere = AwsRequest { region: "elsewhere".to_owned(), ..aws("Encrypt") };
    let oversized = AwsRequest { body: vec![b' '; 64 * 1024], ..aws("Encrypt") };
    let (calls, expected): (Vec<_>, Vec<_>) = [
        (call("a", AWS_METHOD, &aws("Encrypt")), "ok"),
        (call("b", AWS_METHOD, &AwsRequest { is_retry: true, ..aws("Encrypt") }), "ok"),
        (encrypt("c", KEY), "ok"),
        (encrypt("d", "alias/none"), "NotFoundException"),
        (call("e", AWS_METHOD, &elsewhere), "InvalidSignatureException"),
        (call("f", AWS_METHOD, &aws("DisableKey")), "ValidationException"),
        (call("g", "CreateKey", &v1::CreateKeyRequest::default()), "ValidationException"),
        (call("h", AWS_METHOD, &oversized), "ValidationException"),
        (vec![0xff], "ValidationException"),
    ]
    .into_iter()
    .unzip();
    let results = send(&domain, calls).await.unwrap();
    assert_eq!(names(&results), expected);

    let body = v1::AwsResponse::decode(results[0].message.as_slice()).unwrap().body;
    let json: serde_json::Value = serde_json::from_slice(&body).unwrap();
    let response = v1::EncryptResponse::decode(results[2].message.as_slice()).unwrap();
    assert_eq!(json["KeyId"], response.key_id);
    let entries = domain.entries().split_off(before);
    let mut audited: Vec<_> =
        entries.iter().map(|it| (it.request_id.as_str(), it.retry_of.as_str())).collect();
    audited.sort_unstable();
    assert_eq!(audited, [("a", ""), ("b", "b"), ("c", ""), ("d", "")]);
}

#[tokio::test]
async fn a_stalled_call_does_not_hold_up_its_neighbours() {
    let domain = domain_with_key();
    domain.stall("b");
    let results = send(&domain, ["a", "b", "c"].map(|id| encrypt(id, KEY)).into()).await.unwrap();
    assert_eq!(names(&results), ["ok", "OutcomeUnknownException", "ok"]);
}

#[tokio::test]
async fn joined_calls_count_towards_the_limits() {
    let domain = domain_with_key();
    for len in [0, CALLS_MAX + 1] {
        assert!(send(&domain, vec![encrypt("a", KEY); len]).await.is_err());
    }
    domain.admissions_left.store(1, Ordering::Relaxed);
    let results = send(&domain, vec![encrypt("a", KEY); 3]).await.unwrap();
    // The listener has admitted the first call. The others start in any order.
    let mut names = names(&results);
    names[1..].sort_unstable();
    assert_eq!(names, ["ok", "ThrottlingException", "ok"]);
}
