//! Calls that meet a failing key store.

use conclave_client::ItemRequest;
use conclave_proto::RefusalCause;
use conclave_proto::v1::batch_result::Response;
use conclave_proto::v1::{
    BatchError, BatchRequest, BatchResponse, BatchResult, EncryptRequest, EncryptResponse,
};
use tonic::Code;

use crate::common::{Call, Cluster, ScriptedResponse};

const IN_STORE: &str = "alias/in-store";

fn encrypt(key_id: &str) -> EncryptRequest {
    EncryptRequest { key_id: key_id.to_owned(), ..Default::default() }
}

fn without_store(_: usize, call: &Call) -> ScriptedResponse {
    match call.decode::<EncryptRequest>().key_id.as_str() {
        IN_STORE => ScriptedResponse::StoreFailing,
        _ => ScriptedResponse::of(&EncryptResponse::default()),
    }
}

#[tokio::test]
async fn a_node_with_a_working_store_is_found_even_as_the_last_of_five() {
    let cluster = Cluster::new("c1");
    let (failing, _) = cluster.node_reading(without_store).await;
    let (good, _) = cluster.node(|_| ScriptedResponse::of(&EncryptResponse::default())).await;
    let client = cluster.client(&[&failing, &failing, &failing, &failing, &good], 30_000);
    assert_eq!(client.encrypt(encrypt(IN_STORE)).await.unwrap().endpoint, good);
}

#[tokio::test]
async fn a_call_ends_with_the_cause_after_three_attempts_and_other_keys_keep_their_node() {
    let cluster = Cluster::new("c1");
    for count in [1, 3] {
        let mut nodes = Vec::new();
        for _ in 0..count {
            nodes.push(cluster.node_reading(without_store).await);
        }
        let client = cluster.client(&Vec::from_iter(nodes.iter().map(|node| &node.0)), 30_000);
        let error = client.encrypt(encrypt(IN_STORE)).await.unwrap_err();
        assert_eq!(error.cause(), Some(RefusalCause::KeyStoreFailing));
        assert!(nodes.iter().all(|(_, received)| received.lock().len() == 3 / count));
        assert_eq!(client.encrypt(encrypt("alias/ordinary")).await.unwrap().endpoint, nodes[0].0);
    }
}

#[tokio::test]
async fn an_item_of_a_failing_store_fails_alone_even_in_a_batch_of_several_calls() {
    let answer = |request| match request {
        Some(ItemRequest::Encrypt(EncryptRequest { key_id, .. })) if key_id == IN_STORE => {
            let error = BatchError {
                code: Code::Unavailable.into(),
                name: "KeyUnavailableException".to_owned(),
                cause: RefusalCause::KeyStoreFailing.as_str().to_owned(),
                ..Default::default()
            };
            BatchResult { error: Some(error), ..Default::default() }
        }
        _ => {
            let response = Some(Response::Encrypt(EncryptResponse::default()));
            BatchResult { response, ..Default::default() }
        }
    };
    let respond = move |_, call: &Call| {
        let items = call.decode::<BatchRequest>().items.into_iter();
        let results = items.map(|item| answer(item.request)).collect();
        ScriptedResponse::of(&BatchResponse { results })
    };
    let cluster = Cluster::new("c1");
    let (endpoint, _) = cluster.node_reading(respond).await;
    let mut requests = vec![ItemRequest::Encrypt(encrypt("alias/ordinary")); 1_500];
    requests[0] = ItemRequest::Encrypt(encrypt(IN_STORE));
    let results = cluster.client(&[&endpoint], 30_000).batch(requests).await;
    assert_eq!(results[0].as_ref().unwrap_err().cause(), Some(RefusalCause::KeyStoreFailing));
    assert!(results[1..].iter().all(Result::is_ok));
}
