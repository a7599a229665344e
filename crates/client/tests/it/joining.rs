//! Joined calls against scripted nodes.

use std::sync::Arc;
use std::time::Duration;

use conclave_client::{ClientError, JoiningClient, Reply};
use conclave_proto::v1::{
    AwsRequest, AwsResponse, BatchError, JoinedCall, JoinedRequest, JoinedResponse, JoinedResult,
};
use futures::FutureExt;
use futures::future::join_all;
use parking_lot::Mutex;
use prost::Message;
use tokio::task::unconstrained;
use tonic::Code;

use crate::common::{Call, Cluster, ScriptedResponse};

/// The node never answers a single call with this request id.
const STUCK: &str = "stuck";

/// A client, and the messages that its node has received: the request ids of a batch with `+`
/// between them, or the id of a single call. A retry ends with `!`.
struct Scene {
    client: JoiningClient,
    received: Arc<Mutex<Vec<String>>>,
}

impl Scene {
    /// The node echoes single calls, and leaves batches to `respond`.
    async fn new(respond: fn(Vec<JoinedCall>) -> ScriptedResponse) -> Self {
        let cluster = Cluster::new("c1");
        let received = Arc::new(Mutex::new(Vec::new()));
        let recorded = Arc::clone(&received);
        let script = move |_, call: &Call| {
            let mark = if call.attempt_age_ms.is_some() { "!" } else { "" };
            if call.path == "/conclave.v1.Aws/CallJoined" {
                let encoded = call.decode::<JoinedRequest>().calls;
                let calls: Vec<_> =
                    encoded.iter().map(|it| JoinedCall::decode(it.as_slice()).unwrap()).collect();
                let ids: Vec<_> = calls.iter().map(|it| it.request_id.as_str()).collect();
                recorded.lock().push(ids.join("+") + mark);
                return respond(calls);
            }
            recorded.lock().push(format!("{}{mark}", call.request_id));
            match call.request_id.as_str() {
                STUCK => ScriptedResponse::Silence,
                _ => ScriptedResponse::of(&AwsResponse { body: call.decode::<AwsRequest>().body }),
            }
        };
        let (node, _) = cluster.node_reading(script).await;
        Self { client: JoiningClient::new(cluster.client(&[&node], 30_000)), received }
    }

    /// Fills both slots with calls that never end, so that further calls are joined.
    async fn busy(respond: fn(Vec<JoinedCall>) -> ScriptedResponse) -> Self {
        let scene = Self::new(respond).await;
        for _ in 0..2 {
            let client = scene.client.clone();
            let stuck = request("Encrypt", "");
            tokio::spawn(async move { client.call_aws(STUCK.parse().unwrap(), stuck).await });
        }
        while scene.received.lock().len() < 2 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        scene.take_received();
        scene
    }

    /// Encrypts concurrently. Each call has its request id as its body.
    async fn encrypt(&self, ids: &[&str]) -> Vec<String> {
        let calls = ids.iter().map(|id| self.call(id, request("Encrypt", id)));
        join_all(calls).await.into_iter().map(describe).collect()
    }

    async fn call(&self, id: &str, request: AwsRequest) -> Result<Reply<AwsResponse>, ClientError> {
        self.client.call_aws(id.parse().unwrap(), request).await
    }

    fn take_received(&self) -> Vec<String> {
        let mut received = std::mem::take(&mut *self.received.lock());
        received.sort();
        received
    }
}

fn request(operation: &str, body: &str) -> AwsRequest {
    let target = format!("TrentService.{operation}");
    AwsRequest { target, body: body.into(), ..Default::default() }
}

/// The body of a response, or the name of an error.
fn describe(result: Result<Reply<AwsResponse>, ClientError>) -> String {
    match result {
        Ok(reply) => String::from_utf8(reply.value.body).unwrap(),
        Err(error) => error.name().to_owned(),
    }
}

/// Echoes each call, except those with the ids `denied` and `slow`.
fn echo(calls: Vec<JoinedCall>) -> ScriptedResponse {
    let mut results = Vec::new();
    for (index, call) in calls.into_iter().enumerate() {
        let error = match call.request_id.as_str() {
            "denied" => Some((Code::PermissionDenied, "AccessDeniedException")),
            "slow" => Some((Code::DeadlineExceeded, "OutcomeUnknownException")),
            _ => None,
        };
        let error = error.map(|(code, name)| BatchError {
            code: code.into(),
            name: name.to_owned(),
            ..Default::default()
        });
        let body = AwsRequest::decode(call.message.as_slice()).unwrap().body;
        let message = AwsResponse { body }.encode_to_vec();
        results.push(JoinedResult { message, error, revision: format!("eu:9:{index}") });
    }
    ScriptedResponse::of(&JoinedResponse { results })
}

#[tokio::test]
async fn an_idle_client_joins_nothing() {
    let scene = Scene::new(echo).await;
    assert_eq!(scene.encrypt(&["a", "b"]).await, ["a", "b"]);
    assert_eq!(scene.take_received(), ["a", "b"]);
}

#[tokio::test]
async fn joined_calls_end_separately_and_a_retry_travels_alone() {
    let scene = Scene::busy(echo).await;
    let outcomes = scene.encrypt(&["a", "denied", "slow", "b"]).await;
    assert_eq!(outcomes, ["a", "AccessDeniedException", "slow", "b"]);
    assert_eq!(scene.take_received(), ["a+denied+slow+b", "slow!"]);
}

#[tokio::test]
async fn changes_and_large_or_slow_calls_travel_alone() {
    let scene = Scene::busy(echo).await;
    let replies = join_all([
        scene.call("a", request("Encrypt", "")),
        scene.call("change", request("DisableKey", "")),
        scene.call("large", request("Encrypt", &" ".repeat(20_000))),
        scene.call("rsa", request("Decrypt", r#"{"EncryptionAlgorithm": "RSAES_OAEP_SHA_1"}"#)),
        scene.call("b", request("Decrypt", "")),
        scene.call("managed", request("Encrypt", r#"{"KeyId": "alias/aws/s3"}"#)),
        scene.call("escaped", request("Encrypt", r#"{"KeyId": "alias\/aws\/s3"}"#)),
    ])
    .await;
    assert!(replies.iter().all(Result::is_ok));
    assert_eq!(scene.take_received(), ["a+b", "change", "escaped", "large", "managed", "rsa"]);
    let last = replies[4].as_ref().unwrap();
    assert_eq!(last.request_id.as_str(), "b");
    assert_eq!(last.revision.as_ref().unwrap().to_string(), "eu:9:1");
}

#[tokio::test]
async fn a_batch_stays_within_the_limits_of_a_node() {
    let scene = Scene::busy(echo).await;
    for (len, bytes, expected) in [(130, 1, [2, 128]), (10, 16_000, [2, 8])] {
        let body = " ".repeat(bytes);
        let call = |_| Box::pin(unconstrained(scene.call("a", request("Encrypt", &body))));
        let mut calls: Vec<_> = (0..len).map(call).collect();
        // The test does not yield here, so all calls wait before the first batch can leave.
        assert!(calls.iter_mut().all(|call| call.now_or_never().is_none()));
        join_all(calls).await;
        let sizes: Vec<_> = scene.take_received().iter().map(|it| it.split('+').count()).collect();
        assert_eq!(sizes, expected);
    }
}

#[tokio::test]
async fn an_older_node_gets_single_calls_that_are_no_retries() {
    let scene = Scene::busy(|_| ScriptedResponse::Error(Code::Unimplemented, "", "")).await;
    assert_eq!(scene.encrypt(&["a", "b"]).await, ["a", "b"]);
    assert_eq!(scene.encrypt(&["c", "d"]).await, ["c", "d"]);
    assert_eq!(scene.take_received(), ["a", "a+b", "b", "c", "d"]);
}

#[tokio::test]
async fn each_call_of_a_lost_batch_is_retried() {
    let scene = Scene::busy(|_| ScriptedResponse::of(&JoinedResponse::default())).await;
    assert_eq!(scene.encrypt(&["a", "b"]).await, ["a", "b"]);
    assert_eq!(scene.take_received(), ["a!", "a+b", "b!"]);
}

#[tokio::test]
async fn a_caller_that_leaves_takes_no_neighbour_along() {
    let scene = Scene::busy(echo).await;
    let mut leaving = Box::pin(scene.call("gone", request("Encrypt", "")));
    assert!(futures::poll!(&mut leaving).is_pending());
    drop(leaving);
    assert_eq!(scene.encrypt(&["a", "b"]).await, ["a", "b"]);
    assert_eq!(scene.take_received(), ["a+b"]);
}

/// Two calls take the slots. A third waits alone, and more make a batch.
#[tokio::test]
async fn a_call_that_was_never_sent_has_a_known_outcome() {
    let frozen = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = frozen.local_addr().unwrap().to_string().parse().unwrap();
    for count in [3, 20] {
        let client = JoiningClient::new(Cluster::new("c1").client(&[&endpoint], 100));
        let call = |_| client.call_aws("a".parse().unwrap(), request("Encrypt", ""));
        for outcome in join_all((0..count).map(call)).await {
            assert_eq!(describe(outcome), "Unreachable");
        }
    }
}
