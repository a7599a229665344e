//! Joined calls against scripted nodes.

use std::sync::Arc;
use std::time::Duration;

use conclave_client::{ClientError, JoiningClient, Reply};
use conclave_proto::joined::CALLS_MAX;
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

/// A node never answers a message that has a call with this request id.
const STUCK: &str = "stuck";

/// A client, and the messages that each of its nodes has received: the request ids of a batch with
/// `+` between them, or the id of a single call. A retry ends with `!`.
struct Scene {
    client: JoiningClient,
    received: Arc<Mutex<Vec<(usize, String)>>>,
}

impl Scene {
    /// The nodes echo single calls, and leave batches to `respond`.
    async fn new(nodes: usize, respond: fn(Vec<JoinedCall>) -> ScriptedResponse) -> Self {
        let cluster = Cluster::new("c1");
        let received = Arc::new(Mutex::new(Vec::new()));
        let mut endpoints = Vec::new();
        for node in 0..nodes {
            let recorded = Arc::clone(&received);
            let script = move |_, call: &Call| {
                let is_joined = call.path == "/conclave.v1.Aws/CallJoined";
                let encoded = if is_joined { call.decode::<JoinedRequest>().calls } else { vec![] };
                let calls: Vec<_> =
                    encoded.iter().map(|it| JoinedCall::decode(it.as_slice()).unwrap()).collect();
                let ids: Vec<_> = calls.iter().map(|it| it.request_id.as_str()).collect();
                let ids = if is_joined { ids.join("+") } else { call.request_id.clone() };
                let mark = if call.attempt_age_ms.is_some() { "!" } else { "" };
                recorded.lock().push((node, format!("{ids}{mark}")));
                if ids.contains(STUCK) {
                    ScriptedResponse::Silence
                } else if is_joined {
                    respond(calls)
                } else {
                    ScriptedResponse::of(&AwsResponse { body: call.decode::<AwsRequest>().body })
                }
            };
            endpoints.push(cluster.node_reading(script).await.0);
        }
        let client = cluster.client(&Vec::from_iter(&endpoints), 30_000).balanced();
        Self { client: JoiningClient::new(client), received }
    }

    async fn busy(respond: fn(Vec<JoinedCall>) -> ScriptedResponse) -> Self {
        Self::new(1, respond).await.with_stuck_calls().await
    }

    /// Begins so many calls that never end, that further calls form the largest groups.
    async fn with_stuck_calls(self) -> Self {
        let count = 4 * CALLS_MAX;
        for _ in 0..count {
            let client = self.client.clone();
            let stuck = request("Encrypt", "");
            tokio::spawn(async move { client.call_aws(STUCK.parse().unwrap(), stuck).await });
        }
        let mut arrived = 0;
        while arrived < count {
            tokio::time::sleep(Duration::from_millis(1)).await;
            let mut received = self.received.lock();
            arrived += received.drain(..).map(|(_, ids)| ids.matches(STUCK).count()).sum::<usize>();
        }
        self
    }

    /// Encrypts without a yield, so that all calls begin before a timer can end a group.
    async fn encrypt_at_once(&self, count: usize, body: &str) {
        let ids = Vec::from_iter((0..count).map(|id| format!("{id:03}")));
        let call = |id| Box::pin(unconstrained(self.call(id, request("Encrypt", body))));
        let mut calls: Vec<_> = ids.iter().map(String::as_str).map(call).collect();
        assert!(calls.iter_mut().all(|call| call.now_or_never().is_none()));
        assert!(join_all(calls).await.iter().all(Result::is_ok));
    }

    /// Encrypts concurrently. Each call has its request id as its body.
    async fn encrypt(&self, ids: &[&str]) -> Vec<String> {
        let calls = ids.iter().map(|id| self.call(id, request("Encrypt", id)));
        join_all(calls).await.into_iter().map(describe).collect()
    }

    async fn call(&self, id: &str, request: AwsRequest) -> Result<Reply<AwsResponse>, ClientError> {
        self.client.call_aws(id.parse().unwrap(), request).await
    }

    /// Leaves out the retries of stuck calls, which follow a late ping on a starved machine.
    fn take_received(&self) -> Vec<String> {
        let mut received = Vec::from_iter(self.received.lock().drain(..).map(|(_, ids)| ids));
        received.retain(|ids| ids.strip_suffix('!') != Some(STUCK));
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
    let scene = Scene::new(1, echo).await;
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
        scene.call("c", request("Sign", r#"{"SigningAlgorithm": "ECDSA_SHA_256"}"#)),
        scene.call("pss", request("Sign", r#"{"SigningAlgorithm": "RSASSA_PSS_SHA_256"}"#)),
    ])
    .await;
    assert!(replies.iter().all(Result::is_ok));
    assert_eq!(
        scene.take_received(),
        ["a+b+c", "change", "escaped", "large", "managed", "pss", "rsa"]
    );
    let last = replies[4].as_ref().unwrap();
    assert_eq!(last.request_id.as_str(), "b");
    assert_eq!(last.revision.as_ref().unwrap().to_string(), "eu:9:1");
}

#[tokio::test]
async fn a_batch_stays_within_the_limits_of_a_node() {
    let scene = Scene::busy(echo).await;
    for (len, bytes, expected) in [(130, 1, [128, 2]), (10, 16_000, [8, 2])] {
        scene.encrypt_at_once(len, &" ".repeat(bytes)).await;
        let sizes: Vec<_> = scene.take_received().iter().map(|it| it.split('+').count()).collect();
        assert_eq!(sizes, expected);
    }
}

#[tokio::test]
async fn a_group_goes_to_one_node_and_the_next_group_to_another() {
    let scene = Scene::new(3, echo).await;
    scene.encrypt_at_once(60, "").await;
    let mut messages = scene.received.lock().clone();
    // The first calls travel alone, and the groups grow with the number of concurrent calls.
    messages.retain(|(_, ids)| ids.contains('+'));
    messages.sort_by(|(_, left), (_, right)| left.cmp(right));
    let groups = Vec::from_iter(messages.iter().map(|(_, ids)| ids.as_str())).join("+");
    assert_eq!(groups, Vec::from_iter((7..60).map(|id| format!("{id:03}"))).join("+"));
    assert!(messages.len() > 3, "{messages:?}");
    assert!(messages.windows(2).all(|pair| pair[0].0 != pair[1].0), "{messages:?}");
}

#[tokio::test]
async fn an_older_node_gets_single_calls_that_are_no_retries() {
    let scene = Scene::busy(|_| ScriptedResponse::Error(Code::Unimplemented, "", "")).await;
    assert_eq!(scene.encrypt(&["a", "b"]).await, ["a", "b"]);
    assert_eq!(scene.encrypt(&["c", "d"]).await, ["c", "d"]);
    assert_eq!(scene.take_received(), ["a", "a+b", "b", "c", "d"]);
}

#[tokio::test]
async fn signatures_travel_alone_once_a_node_has_refused_to_join_one() {
    let scene = Scene::busy(|_| {
        let (code, name) = (Code::InvalidArgument.into(), "ValidationException".to_owned());
        let error = Some(BatchError { code, name, ..Default::default() });
        let refusal = JoinedResult { error, ..Default::default() };
        let audited = JoinedResult { revision: "eu:9:0".to_owned(), ..refusal.clone() };
        ScriptedResponse::of(&JoinedResponse { results: vec![refusal, audited] })
    })
    .await;
    let sign = async |ids: [&str; 2]| {
        let replies = join_all(ids.map(|id| scene.call(id, request("Sign", id)))).await;
        Vec::from_iter(replies.into_iter().map(describe))
    };
    assert_eq!(sign(["a", "b"]).await, ["a", "ValidationException"]);
    assert_eq!(sign(["c", "d"]).await, ["c", "d"]);
    assert_eq!(scene.encrypt(&["e", "f"]).await, ["ValidationException"; 2]);
    assert_eq!(scene.take_received(), ["a", "a+b", "c", "d", "e+f"]);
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

/// Three calls travel alone, and twenty make batches.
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
