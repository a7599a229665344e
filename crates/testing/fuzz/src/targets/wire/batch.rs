//! The targets for batches: the message of the call, a joined call, and a line of `conclave re-encrypt --lines`.

use std::time::Duration;

use bytes::Bytes;
use conclave_api::aws::CheckedCall;
use conclave_api::batch::{BATCH_ITEMS_MAX, Item, split_items};
use conclave_kms::ciphertext::line::CiphertextLine;
use conclave_kms::params::RequestId;
use conclave_proto::joined::{AWS_METHOD, is_joinable};
use conclave_proto::v1::{self, batch_item::Request};
use prost::Message;

use crate::Target;

pub(crate) const BATCH_REQUEST: Target =
    Target { name: "batch_request", run: batch_request, valid: batches, smoke_cases: 6_000 };

pub(crate) const JOINED_CALL: Target =
    Target { name: "joined_call", run: joined_call, valid: joined_calls, smoke_cases: 3_000 };

pub(crate) const CIPHERTEXT_LINE: Target =
    Target { name: "ciphertext_line", run: ciphertext_line, valid: lines, smoke_cases: 6_000 };

/// Our splitter must find the same items as the generated decoder.
fn batch_request(input: &[u8]) -> bool {
    let split = split_items(Bytes::copy_from_slice(input));
    let whole = v1::BatchRequest::decode(input).map(|batch| batch.items);
    if let Some(whole) = whole.ok().filter(|it| (1..=BATCH_ITEMS_MAX).contains(&it.len())) {
        let items = split.as_ref().expect("a valid batch splits").iter().cloned();
        let items: Result<Vec<_>, _> = items.map(v1::BatchItem::decode).collect();
        assert!(items.is_ok_and(|items| items == whole), "the items differ");
    }
    let Ok(items) = split else { return false };
    assert!((1..=BATCH_ITEMS_MAX).contains(&items.len()));
    let call_id = RequestId::parse("call").expect("a valid id");
    let parsed = items.into_iter().enumerate().map(|(index, it)| Item::parse(it, &call_id, index));
    parsed.filter(Result::is_err).count() == 0
}

fn batches() -> Vec<Vec<u8>> {
    let key_id = "alias/k".to_owned();
    let encrypt = v1::EncryptRequest {
        key_id: key_id.clone(),
        plaintext: vec![1; 8],
        encryption_context: [("a".to_owned(), "b".to_owned())].into(),
        ..Default::default()
    };
    let data_key =
        v1::GenerateDataKeyRequest { key_id, number_of_bytes: Some(32), ..Default::default() };
    let items = vec![
        v1::BatchItem { request_id: "own".to_owned(), request: Some(Request::Encrypt(encrypt)) },
        v1::BatchItem { request: Some(Request::GenerateDataKey(data_key)), ..Default::default() },
    ];
    vec![v1::BatchRequest { items }.encode_to_vec()]
}

/// No change may pass, because the node may give a joined call up.
fn joined_call(input: &[u8]) -> bool {
    let Ok(call) = CheckedCall::parse(input, Duration::ZERO) else { return false };
    let Some(request) = call.request() else { return false };
    assert!(is_joinable(request.action().name()) && !request.is_mutation());
    true
}

fn joined_calls() -> Vec<Vec<u8>> {
    let key_id = "alias/k".to_owned();
    let encrypt = v1::EncryptRequest { key_id, plaintext: vec![1; 8], ..Default::default() };
    let aws = v1::AwsRequest {
        target: "TrentService.Encrypt".to_owned(),
        body: br#"{"KeyId": "alias/k", "Plaintext": "AQ=="}"#.to_vec(),
        ..Default::default()
    };
    let call = |method: &str, message| {
        let request_id = "own".to_owned();
        v1::JoinedCall { request_id, method: method.to_owned(), message }.encode_to_vec()
    };
    vec![call("Encrypt", encrypt.encode_to_vec()), call(AWS_METHOD, aws.encode_to_vec())]
}

/// A line with a new ciphertext must read back with that ciphertext and the old context.
fn ciphertext_line(input: &[u8]) -> bool {
    let Ok(line) = CiphertextLine::parse(input) else { return false };
    let Some(line) = line else { return true };
    let changed = line.with_ciphertext(&[0xff; 2]);
    let again = CiphertextLine::parse(changed.as_bytes());
    if changed.len() <= input.len() || again.is_ok() {
        let again = again.expect("a changed line is valid").expect("a changed line is no null");
        assert_eq!((again.ciphertext, again.context), (vec![0xff; 2], line.context));
    }
    true
}

fn lines() -> Vec<Vec<u8>> {
    let object = r#"{"id": [1], "ciphertext": "wE5WAQ\/\/", "context": {"a": "b"}}"#;
    let wrapped = r#"{"ciphertext": "wE5W\nAQ==\n"}"#;
    ["wE5WAQ==\n", " c04e5601", r"\\xC04E5601", r"\N", object, wrapped].map(Vec::from).into()
}
