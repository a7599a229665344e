//! Batches against scripted nodes.

use std::sync::Arc;

use conclave_client::{ClientError, Endpoint, ItemRequest, ItemResponse, ItemResult};
use conclave_proto::v1::{
    BatchError, BatchRequest, BatchResponse, BatchResult, EncryptRequest, EncryptResponse,
};
use parking_lot::Mutex;
use tonic::Code;

use crate::common::{Call, Cluster, ScriptedResponse};

type ItemError = (Code, &'static str);
const DENIED: ItemError = (Code::PermissionDenied, "AccessDeniedException");
const THROTTLED: ItemError = (Code::ResourceExhausted, "ThrottlingException");
const UNAVAILABLE: ItemError = (Code::Unavailable, "KMSInternalException");
const UNKNOWN: ItemError = (Code::DeadlineExceeded, "OutcomeUnknownException");

/// Each request has its index as the key.
fn requests(len: usize, bytes: usize) -> Vec<ItemRequest> {
    let request = |index: usize| EncryptRequest {
        key_id: index.to_string(),
        plaintext: vec![0; bytes],
        ..Default::default()
    };
    (0..len).map(request).map(ItemRequest::Encrypt).collect()
}

fn echo(request: EncryptRequest) -> EncryptResponse {
    EncryptResponse { key_id: request.key_id, ..Default::default() }
}

/// The key of each response, or the name of the error.
fn outcomes(results: &[ItemResult]) -> Vec<&str> {
    let mut outcomes = Vec::new();
    for result in results {
        outcomes.push(match result.as_ref().map(|reply| &reply.value) {
            Ok(ItemResponse::Encrypt(response)) => response.key_id.as_str(),
            Ok(other) => panic!("{other:?}"),
            Err(error) => error.name(),
        });
    }
    outcomes
}

/// For each call, whether the call is a retry, and the request ids of the items.
type Received = Arc<Mutex<Vec<(bool, Vec<String>)>>>;

/// A node that fails the items for which `fail` has an error. `fail` gets the number of the call
/// and the key.
async fn batch_node(
    cluster: &Cluster,
    fail: impl Fn(usize, &str) -> Option<ItemError> + Send + Sync + 'static,
) -> (Endpoint, Received) {
    let received = Received::default();
    let recorded = Arc::clone(&received);
    let respond = move |number, call: &Call| {
        let items = call.decode::<BatchRequest>().items;
        assert!(items.len() <= 1_000 && call.message.len() <= 1 << 20);
        let ids = items.iter().map(|item| item.request_id.clone()).collect();
        recorded.lock().push((call.attempt_age_ms.is_some(), ids));
        let mut results = Vec::new();
        for item in items {
            let Some(ItemRequest::Encrypt(request)) = item.request else { panic!("no Encrypt") };
            let mut result =
                BatchResult { revision: format!("eu:9:{}", request.key_id), ..Default::default() };
            match fail(number, &request.key_id) {
                None => result.response = Some(ItemResponse::Encrypt(echo(request))),
                Some((code, name)) => {
                    let name = name.to_owned();
                    result.error =
                        Some(BatchError { code: code.into(), name, ..Default::default() });
                }
            }
            results.push(result);
        }
        ScriptedResponse::of(&BatchResponse { results })
    };
    (cluster.node_reading(respond).await.0, received)
}

#[tokio::test]
async fn only_undecided_items_go_to_the_next_node() {
    let cluster = Cluster::new("c1");
    let errors = [None, Some(UNAVAILABLE), Some(DENIED), Some(UNKNOWN), Some(THROTTLED)];
    let (first, _) =
        batch_node(&cluster, move |_, key| errors[key.parse::<usize>().unwrap()]).await;
    let (second, received) = batch_node(&cluster, |_, _| None).await;
    let client = cluster.client(&[&first, &second], 30_000).with_request_id("b".parse().unwrap());
    let results = client.batch([requests(5, 1), requests(1, 4_097)].concat()).await;

    assert_eq!(outcomes(&results), ["0", "1", DENIED.1, "3", THROTTLED.1, "PlaintextTooLarge"]);
    assert_eq!(*received.lock(), [(true, vec!["b-1".to_owned(), "b-3".to_owned()])]);
    let [early, late] = [0, 3].map(|index| results[index].as_ref().unwrap());
    assert_eq!((&early.endpoint, &late.endpoint), (&first, &second));
    assert_eq!(late.revision.as_ref().unwrap().to_string(), "eu:9:3");
    let Err(ClientError::Refused(denial)) = &results[2] else { panic!("{results:?}") };
    assert_eq!((denial.request_id.as_str(), denial.code), ("b-2", DENIED.0));
    assert_eq!(denial.revision.as_ref().unwrap().position, 2);
}

#[tokio::test]
async fn an_item_that_may_have_run_never_ends_as_throttled_or_unreachable() {
    let cluster = Cluster::new("c1");
    let (node, _) = batch_node(&cluster, |call, key| match (call, key) {
        (_, "0") => None,
        (0, "1" | "2") => Some(UNKNOWN),
        (_, "1") => Some(THROTTLED),
        _ => Some(UNAVAILABLE),
    })
    .await;
    let results = cluster.client(&[&node], 2_000).batch(requests(3, 1)).await;
    assert_eq!(outcomes(&results), ["0", "OutcomeUnknown", "OutcomeUnknown"]);
}

#[tokio::test]
async fn an_outage_tells_sent_items_from_unsent_items() {
    let cluster = Cluster::new("c1");
    let (node, received) = batch_node(&cluster, |_, key| match key {
        "0" => None,
        "1" => Some(UNKNOWN),
        _ => Some(UNAVAILABLE),
    })
    .await;
    let results = cluster.client(&[&node], 30_000).at_first().batch(requests(1_001, 1)).await;
    let outcomes = outcomes(&results);
    assert_eq!(outcomes[..2], ["0", "OutcomeUnknown"]);
    assert_eq!(outcomes[2..], ["Unreachable"; 999]);
    assert_eq!(received.lock().len(), 1);
}

#[tokio::test]
async fn a_large_batch_becomes_several_calls() {
    let cluster = Cluster::new("c1");
    let (node, received) = batch_node(&cluster, |_, _| None).await;
    let client = cluster.client(&[&node], 30_000);
    for (len, bytes) in [(1_001, 1), (300, 4_096)] {
        let results = client.batch(requests(len, bytes)).await;
        assert_eq!(outcomes(&results), (0..len).map(|it| it.to_string()).collect::<Vec<_>>());
        let calls = std::mem::take(&mut *received.lock());
        assert!(matches!(calls[..], [(false, _), (false, _)]), "{}", calls.len());
    }
}

#[tokio::test]
async fn a_message_without_a_response_is_sent_again_in_smaller_parts() {
    let cluster = Cluster::new("c1");
    let late = |_| ScriptedResponse::Error(UNAVAILABLE.0, UNAVAILABLE.1, "");
    let (first, _) = cluster.node(late).await;
    let (second, received) = batch_node(&cluster, |_, _| None).await;
    let results = cluster.client(&[&first, &second], 30_000).batch(requests(200, 4_096)).await;
    assert!(results.iter().all(Result::is_ok));
    assert_eq!(received.lock().len(), 2);
}

#[tokio::test]
async fn a_response_for_other_items_settles_nothing() {
    let cluster = Cluster::new("c1");
    let decrypted = BatchResult {
        response: Some(ItemResponse::Decrypt(Default::default())),
        ..Default::default()
    };
    let respond =
        move |_| ScriptedResponse::of(&BatchResponse { results: vec![decrypted.clone()] });
    let (node, _) = cluster.node(respond).await;
    for len in [1, 2] {
        let results = cluster.client(&[&node], 30_000).at_first().batch(requests(len, 1)).await;
        assert_eq!(outcomes(&results), vec!["OutcomeUnknown"; len]);
    }
}

#[tokio::test]
async fn an_older_node_gets_single_calls_with_the_ids_of_the_items() {
    let cluster = Cluster::new("c1");
    for code in [Code::Unimplemented, Code::OutOfRange] {
        let respond = move |_, call: &Call| match call.path.as_str() {
            "/conclave.v1.Kms/Encrypt" if call.request_id == "b-1" => {
                ScriptedResponse::Error(DENIED.0, DENIED.1, "eu:1:1")
            }
            "/conclave.v1.Kms/Encrypt" => ScriptedResponse::of(&echo(call.decode())),
            _ => ScriptedResponse::Error(code, "", ""),
        };
        let (node, received) = cluster.node_reading(respond).await;
        let client = cluster.client(&[&node], 30_000).with_request_id("b".parse().unwrap());
        let results = client.batch(requests(40, 1)).await;
        assert_eq!(outcomes(&results)[..3], ["0", DENIED.1, "2"]);
        assert_eq!(outcomes(&results)[39], "39");
        assert_eq!(received.lock().len(), 41);
    }
}
