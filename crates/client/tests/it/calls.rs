//! Tests of the retry loop against nodes with real TLS and scripted responses.

use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use crate::common::{Cluster, ScriptedResponse};
use conclave_client::{ClientError, Endpoint, PLAINTEXT_BYTES_MAX};
use conclave_proto::v1::{
    DescribeKeyRequest, DescribeKeyResponse, EnableKeyRequest, EnableKeyResponse, EncryptRequest,
    StatusRequest, StatusResponse,
};
use tonic::Code;

fn enable() -> EnableKeyRequest {
    EnableKeyRequest { key_id: "alias/a".to_owned() }
}

fn enabled() -> ScriptedResponse {
    ScriptedResponse::of(&EnableKeyResponse::default())
}

fn sealed() -> ScriptedResponse {
    ScriptedResponse::Error(Code::Unavailable, "KMSInternalException", "")
}

#[tokio::test]
async fn a_response_comes_with_its_revision_and_request_id() {
    let cluster = Cluster::new("c1");
    let (endpoint, received) = cluster.node(|_| enabled()).await;
    let client = cluster.client(&[&endpoint], 5_000);
    let reply = client.enable_key(enable()).await.unwrap();
    assert_eq!(reply.revision.unwrap().to_string(), "eu:42:7");
    assert_eq!(reply.endpoint, endpoint);
    let named = client.with_request_id("mine".parse().unwrap());
    named.enable_key(enable()).await.unwrap();

    let received = received.lock();
    assert_eq!(received[0].request_id, reply.request_id.as_str());
    assert_eq!((received[0].attempt_age_ms, received[1].request_id.as_str()), (None, "mine"));
}

#[tokio::test]
async fn a_retry_keeps_its_request_id_and_states_its_age() {
    let cluster = Cluster::new("c1");
    let (endpoint, received) =
        cluster.node(|number| if number < 2 { sealed() } else { enabled() }).await;
    cluster.client(&[&endpoint], 5_000).enable_key(enable()).await.unwrap();

    let received = received.lock();
    assert_eq!(received.len(), 3);
    assert!(received.iter().all(|attempt| attempt.request_id == received[0].request_id));
    assert_eq!(received[0].attempt_age_ms, None);
    assert!(received[1].attempt_age_ms.unwrap() >= 50);
    assert!(received[2].attempt_age_ms.unwrap() >= 150);
}

#[tokio::test]
async fn a_sealed_node_is_passed_over_and_the_good_one_remembered() {
    let cluster = Cluster::new("c1");
    let (first, received_first) = cluster.node(|_| sealed()).await;
    let (second, received_second) = cluster.node(|_| enabled()).await;
    let client = cluster.client(&[&first, &second], 5_000);
    assert_eq!(client.enable_key(enable()).await.unwrap().endpoint, second);
    client.enable_key(enable()).await.unwrap();
    assert_eq!(received_first.lock().len(), 1);
    assert_eq!(received_second.lock().len(), 2);
}

#[tokio::test]
async fn a_refusal_is_final() {
    let cluster = Cluster::new("c1");
    let refused = || ScriptedResponse::Error(Code::NotFound, "NotFoundException", "eu:9:0");
    let (endpoint, received) = cluster.node(move |_| refused()).await;
    let error = cluster.client(&[&endpoint], 5_000).enable_key(enable()).await.unwrap_err();
    let ClientError::Refused(refusal) = error else { panic!("{error}") };
    assert_eq!((refusal.name.as_str(), refusal.code), ("NotFoundException", Code::NotFound));
    assert_eq!((refusal.message.as_str(), refusal.revision.unwrap().log_index), ("said so", 9));
    assert_eq!(received.lock().len(), 1);
}

#[tokio::test]
async fn a_timeout_is_an_unknown_outcome_for_a_write_but_not_for_a_read() {
    let cluster = Cluster::new("c1");
    let (endpoint, _) = cluster.node(|_| ScriptedResponse::Silence).await;
    let client = cluster.client(&[&endpoint], 300);
    let error = client.enable_key(enable()).await.unwrap_err();
    assert!(matches!(error, ClientError::OutcomeUnknown { .. }), "{error}");
    let error = client.describe_key(DescribeKeyRequest::default()).await.unwrap_err();
    assert!(matches!(error, ClientError::Unreachable { .. }), "{error}");
}

#[tokio::test]
async fn a_last_attempt_without_enough_time_does_not_hide_the_cause() {
    let cluster = Cluster::new("c1");
    // After six refusals, the pauses have taken 1.1 s.
    let response = |number| if number < 6 { sealed() } else { ScriptedResponse::Silence };
    let (endpoint, _) = cluster.node(response).await;
    let client = cluster.client(&[&endpoint], 2_000);
    let error = client.describe_key(DescribeKeyRequest::default()).await.unwrap_err();
    let ClientError::Unreachable { failures, .. } = error else { panic!("{error}") };
    assert_eq!(failures[0].name.as_deref(), Some("KMSInternalException"), "{failures:?}");
}

#[tokio::test]
async fn a_node_that_hangs_leaves_time_for_the_others() {
    let cluster = Cluster::new("c1");
    let (hanging, _) = cluster.node(|_| ScriptedResponse::Silence).await;
    let (good, received) = cluster.node(|_| enabled()).await;
    let client = cluster.client(&[&hanging, &good], 5_000);
    assert_eq!(client.enable_key(enable()).await.unwrap().endpoint, good);
    assert!(received.lock()[0].attempt_age_ms.unwrap() >= 1_000);
}

#[tokio::test]
async fn a_slow_procedure_does_not_start_again_at_another_node() {
    let cluster = Cluster::new("c1");
    let (slow, _) = cluster.node(|_| ScriptedResponse::Silence).await;
    let (other, received) = cluster.node(|_| sealed()).await;
    cluster.client(&[&slow, &other], 2_000).rotate_root(Default::default()).await.unwrap_err();
    assert!(received.lock().is_empty());
}

#[tokio::test]
async fn a_refused_retry_does_not_hide_a_procedure_that_may_still_run() {
    let cluster = Cluster::new("c1");
    let response = |number| match number {
        0 => ScriptedResponse::Error(Code::DeadlineExceeded, "OutcomeUnknownException", ""),
        _ => ScriptedResponse::Error(Code::FailedPrecondition, "KMSInvalidStateException", ""),
    };
    let (endpoint, _) = cluster.node(response).await;
    let error =
        cluster.client(&[&endpoint], 5_000).add_nodes(Default::default()).await.unwrap_err();
    assert!(matches!(error, ClientError::OutcomeUnknown { .. }), "{error}");
}

#[tokio::test]
async fn a_denial_without_a_revision_does_not_hide_an_unknown_outcome() {
    let cluster = Cluster::new("c1");
    let response = |number| match number {
        0 => ScriptedResponse::Error(Code::DeadlineExceeded, "OutcomeUnknownException", ""),
        _ => ScriptedResponse::Error(Code::PermissionDenied, "AccessDeniedException", ""),
    };
    let (endpoint, _) = cluster.node(response).await;
    let error = cluster.client(&[&endpoint], 5_000).enable_key(enable()).await.unwrap_err();
    assert!(matches!(error, ClientError::OutcomeUnknown { .. }), "{error}");
}

#[tokio::test]
async fn credentials_that_expire_before_the_retry_do_not_hide_an_unknown_outcome() {
    let cluster = Cluster::new("c1");
    let response = |number| match number {
        0 => ScriptedResponse::Error(Code::DeadlineExceeded, "OutcomeUnknownException", ""),
        _ => ScriptedResponse::Error(Code::Unauthenticated, "ExpiredTokenException", ""),
    };
    let (endpoint, _) = cluster.node(response).await;
    let client = cluster.client(&[&endpoint], 5_000);
    let error = client.enable_key(enable()).await.unwrap_err();
    assert!(matches!(error, ClientError::OutcomeUnknown { .. }), "{error}");
    let error = client.enable_key(enable()).await.unwrap_err();
    assert!(matches!(error, ClientError::Refused(_)), "{error}");
}

#[tokio::test]
async fn an_unanswered_attempt_does_not_prevent_the_fallback() {
    let cluster = Cluster::new("c1");
    for accepts_previous in [true, false] {
        let response = move |number| match number {
            0 => ScriptedResponse::Error(Code::DeadlineExceeded, "OutcomeUnknownException", ""),
            2 if accepts_previous => enabled(),
            _ => ScriptedResponse::Unrecorded,
        };
        let (endpoint, received) = cluster.node(response).await;
        let previous = cluster.config(&cluster, &[], 0).tls;
        let client = cluster.client(&[&endpoint], 5_000).with_fallback(move |client| {
            client.replace_tls(&previous).unwrap();
            Box::pin(async {})
        });
        match client.enable_key(enable()).await {
            Ok(_) => assert!(accepts_previous),
            Err(error) => {
                let is_unknown = matches!(error, ClientError::OutcomeUnknown { .. });
                assert!(is_unknown && !accepts_previous, "{error}");
            }
        }
        let received = received.lock();
        assert_eq!(received.len(), 3);
        assert_eq!(received[2].request_id, received[0].request_id);
    }
}

/// The node answers from its second request on, or only after it has refused both pairs.
#[tokio::test]
async fn a_sealed_node_gets_the_previous_pair_at_once_and_never_starts_the_fallback() {
    let cluster = Cluster::new("c1");
    for refusals in [1, 3] {
        let response = move |number| match number < refusals {
            true => ScriptedResponse::UnrecordedWhileSealed,
            false => ScriptedResponse::of(&StatusResponse::default()),
        };
        let (endpoint, received) = cluster.node(response).await;
        let previous = cluster.config(&cluster, &[], 0).tls;
        let loads = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&loads);
        let client = cluster
            .client(&[&endpoint], 30_000)
            .with_fallback(|_| panic!("a sealed node proves nothing"))
            .with_previous_pair(move || {
                counted.fetch_add(1, Ordering::Relaxed);
                Box::pin(std::future::ready(Some(previous.clone())))
            });
        client.status(StatusRequest { local_only: true }).await.unwrap();
        assert_eq!((loads.load(Ordering::Relaxed), received.lock().len()), (1, refusals + 1));
    }
}

/// A machine whose kernel accepts connections, and whose node never answers.
fn frozen_node() -> (TcpListener, Endpoint) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = listener.local_addr().unwrap().to_string().parse().unwrap();
    (listener, endpoint)
}

#[tokio::test]
async fn a_request_that_was_never_sent_has_a_known_outcome() {
    let (_listener, frozen) = frozen_node();
    let error = Cluster::new("c1").client(&[&frozen], 300).enable_key(enable()).await.unwrap_err();
    assert!(matches!(error, ClientError::Unreachable { .. }), "{error}");
}

/// One attempt after another would use up the whole time at the three frozen nodes.
#[tokio::test]
async fn the_next_node_is_asked_while_unresponsive_nodes_are_still_awaited() {
    let cluster = Cluster::new("c1");
    let frozen = [(); 3].map(|()| frozen_node());
    let (good, _) = cluster.node(|_| enabled()).await;
    let client = cluster.client(&[&frozen[0].1, &frozen[1].1, &frozen[2].1, &good], 6_000);
    assert_eq!(client.enable_key(enable()).await.unwrap().endpoint, good);
}

#[tokio::test]
async fn a_throttled_retry_does_not_hide_an_unknown_outcome() {
    let cluster = Cluster::new("c1");
    let response = |number| match number {
        0 => ScriptedResponse::Error(Code::DeadlineExceeded, "OutcomeUnknownException", ""),
        1 => ScriptedResponse::Error(Code::ResourceExhausted, "ThrottlingException", ""),
        _ => enabled(),
    };
    let (endpoint, _) = cluster.node(response).await;
    cluster.client(&[&endpoint], 5_000).enable_key(enable()).await.unwrap();
}

#[tokio::test]
async fn an_outcome_stays_unknown_when_later_attempts_fail() {
    let cluster = Cluster::new("c1");
    let unknown = || ScriptedResponse::Error(Code::DeadlineExceeded, "OutcomeUnknownException", "");
    let (endpoint, _) = cluster.node(move |n| if n == 0 { unknown() } else { sealed() }).await;
    let error = cluster.client(&[&endpoint], 400).enable_key(enable()).await.unwrap_err();
    assert!(matches!(error, ClientError::OutcomeUnknown { .. }), "{error}");
}

#[tokio::test]
async fn sealed_everywhere_is_unreachable_and_says_why() {
    let cluster = Cluster::new("c1");
    let (endpoint, _) = cluster.node(|_| sealed()).await;
    let error = cluster.client(&[&endpoint], 300).enable_key(enable()).await.unwrap_err();
    assert!(matches!(error, ClientError::Unreachable { .. }), "{error}");
    assert!(error.to_string().contains("said so"), "{error}");
}

#[tokio::test]
async fn where_nobody_listens_nothing_was_done() {
    let cluster = Cluster::new("c1");
    let nobody = "127.0.0.1:1".parse().unwrap();
    let error = cluster.client(&[&nobody], 300).enable_key(enable()).await.unwrap_err();
    assert!(matches!(error, ClientError::Unreachable { .. }), "{error}");
    assert_eq!(error.name(), "Unreachable");
}

#[tokio::test]
async fn pinned_calls_are_one_attempt() {
    let cluster = Cluster::new("c1");
    let (first, received) = cluster.node(|_| sealed()).await;
    let (second, _) = cluster.node(|_| enabled()).await;
    let client = cluster.client(&[&first, &second], 5_000);
    assert!(client.at(&first).unwrap().enable_key(enable()).await.is_err());
    assert_eq!(received.lock().len(), 1);
    assert_eq!(client.at(&second).unwrap().enable_key(enable()).await.unwrap().endpoint, second);
}

#[tokio::test]
async fn a_rejected_certificate_is_not_retried() {
    let (ours, theirs) = (Cluster::new("c1"), Cluster::new("c2"));
    let (endpoint, received) =
        theirs.node(|_| ScriptedResponse::of(&DescribeKeyResponse::default())).await;
    let started = Instant::now();
    let error = ours.client(&[&endpoint], 20_000).enable_key(enable()).await.unwrap_err();
    assert!(matches!(error, ClientError::Unreachable { .. }), "{error}");
    assert!(error.to_string().contains("unknown CA"), "{error}");
    assert!(started.elapsed() < Duration::from_secs(5) && received.lock().is_empty());
}

#[tokio::test]
async fn a_client_that_the_node_refuses_is_told_so_at_once() {
    let (ours, theirs) = (Cluster::new("c1"), Cluster::new("c1"));
    let (endpoint, received) = theirs.node(|_| enabled()).await;
    let client = ours.client_trusting(&theirs, &[&endpoint], 3_000);
    let started = Instant::now();
    let error = client.enable_key(enable()).await.unwrap_err();
    assert!(matches!(error, ClientError::Unreachable { .. }), "{error}");
    assert!(error.to_string().contains("refused this client's certificate"), "{error}");
    assert!(started.elapsed() < Duration::from_secs(5) && received.lock().is_empty());
}

#[tokio::test]
async fn a_large_plaintext_is_refused_before_it_is_sent() {
    let cluster = Cluster::new("c1");
    let (endpoint, received) = cluster.node(|_| sealed()).await;
    let plaintext = vec![0; PLAINTEXT_BYTES_MAX + 1];
    let request = EncryptRequest { plaintext, ..EncryptRequest::default() };
    let error = cluster.client(&[&endpoint], 300).encrypt(request).await.unwrap_err();
    assert!(error.to_string().contains("envelope encryption"), "{error}");
    assert!(received.lock().is_empty());
}
