//! Lookups and connections, with a scripted name server.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};

use super::name_state::{LookupError, PROMPT_LOOKUP};
use super::peer::split_address;
use super::race::{DialError, TcpConnection};
use super::resolver::Resolver;

const HOST: &str = "n1.example.test";
const LONG: Duration = Duration::from_secs(30);

fn address(last: u8) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, last], 0))
}

/// Each lookup waits for the next answer from the sender. `None` is a failure.
fn scripted_resolver() -> (Resolver, Sender<Option<u8>>) {
    let (sender, answers) = channel::<Option<u8>>();
    let answers = Mutex::new(answers);
    let resolver = Resolver::new(move |_| {
        let answer = answers.lock().recv().ok().flatten();
        answer.map(|last| vec![address(last)]).ok_or_else(|| io::Error::other("no such name"))
    });
    (resolver, sender)
}

async fn wait_until(condition: impl AsyncFn() -> bool) {
    let polls = async {
        while !condition().await {
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(LONG, polls).await.unwrap();
}

#[tokio::test]
async fn a_lookup_outlasts_the_limit_of_a_connection_and_an_impatient_caller() {
    let (resolver, answers) = scripted_resolver();
    let listener = TcpListener::bind(address(1)).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let limit = Duration::from_millis(500);
    let connect = || resolver.connect(HOST, port, limit, |_| async { Ok::<_, ()>(()) });
    assert!(timeout(Duration::from_millis(10), connect()).await.is_err());

    let answer_late = async {
        sleep(limit + PROMPT_LOOKUP).await;
        // A second lookup would get no answer.
        answers.send(Some(1)).unwrap();
    };
    let (connected, ()) = tokio::join!(connect(), answer_late);
    connected.unwrap();
}

#[tokio::test]
async fn the_last_good_address_serves_until_the_name_server_gives_a_new_one() {
    let (resolver, answers) = scripted_resolver();
    answers.send(Some(1)).unwrap();
    assert_eq!(resolver.resolve(HOST).await, Ok(vec![address(1)]));

    resolver.refresh(HOST, Duration::ZERO);
    assert_eq!(resolver.resolve(HOST).await, Ok(vec![address(1)]), "the name server is silent");
    answers.send(None).unwrap();
    wait_until(async || !resolver.failing_names().is_empty()).await;
    assert_eq!(resolver.resolve(HOST).await, Ok(vec![address(1)]), "the lookup has failed");
    assert_eq!(resolver.failing_names()[0].kept, [address(1).ip()]);

    answers.send(Some(2)).unwrap();
    resolver.refresh(HOST, Duration::ZERO);
    wait_until(async || resolver.resolve(HOST).await == Ok(vec![address(2)])).await;
    assert!(resolver.failing_names().is_empty());
}

#[tokio::test]
async fn a_resolver_without_kept_addresses_fails_like_a_new_process() {
    let (resolver, answers) = scripted_resolver();
    answers.send(Some(1)).unwrap();
    resolver.without_kept_addresses().resolve(HOST).await.unwrap();
    answers.send(None).unwrap();
    let error = resolver.without_kept_addresses().resolve(HOST).await.unwrap_err();
    assert_eq!(error.to_string(), "DNS gives no address for n1.example.test: no such name");
    assert_eq!(resolver.failing_names()[0].error, error);
    assert_eq!(resolver.resolve(HOST).await, Ok(vec![address(1)]));
}

#[tokio::test]
async fn an_operation_that_a_slow_lookup_has_failed_runs_once_more() {
    let failed = LookupError::Failed { host: HOST.to_owned(), cause: "no such name".to_owned() };
    for (answer, expected) in [(Some(1), Ok(vec![address(1)])), (None, Err(Some(failed)))] {
        let (resolver, answers) = scripted_resolver();
        let scope = resolver.scope();
        let runs = AtomicUsize::new(0);
        let outcome = scope.repeat_after_slow_lookups(|| async {
            runs.fetch_add(1, Ordering::Relaxed);
            let Ok(resolved) = timeout(PROMPT_LOOKUP * 2, scope.resolve(HOST)).await else {
                answers.send(answer).unwrap();
                return Err(None);
            };
            resolved.map_err(Some)
        });
        assert_eq!(outcome.await, expected);
        assert_eq!(runs.load(Ordering::Relaxed), 2);
    }
}

#[tokio::test]
async fn a_connection_passes_over_bad_addresses_and_begins_at_the_good_one_next_time() {
    // The addresses: .2 refuses TCP, .3 hangs in the handshake, .4 fails the handshake, .1 works.
    let first = TcpListener::bind(address(1)).await.unwrap();
    let port = first.local_addr().unwrap().port();
    let _hanging = TcpListener::bind((address(3).ip(), port)).await.unwrap();
    let _failing = TcpListener::bind((address(4).ip(), port)).await.unwrap();
    let tried = Arc::new(Mutex::new(Vec::<IpAddr>::new()));
    let handshake = |tcp: TcpConnection| {
        let peer = tcp.stream.peer_addr().unwrap().ip();
        tried.lock().push(peer);
        async move {
            if peer == address(3).ip() {
                std::future::pending::<()>().await;
            }
            if peer == address(1).ip() { Ok(()) } else { Err("another node") }
        }
    };
    let resolver = Resolver::new(|_| Ok([2, 3, 4, 1].map(address).to_vec()));
    for expected in [&[3, 4, 1][..], &[1]] {
        resolver.connect(HOST, port, LONG, handshake).await.unwrap();
        let expected: Vec<_> = expected.iter().map(|last| address(*last).ip()).collect();
        assert_eq!(std::mem::take(&mut *tried.lock()), expected);
    }

    // Raft takes a refusal for the end of the process, so a refusal must not hide an answer.
    let resolver = Resolver::new(|_| Ok([4, 2].map(address).to_vec()));
    let failed = resolver.connect(HOST, port, LONG, handshake).await;
    assert!(matches!(failed, Err(DialError::Handshake("another node"))), "{failed:?}");
}

#[tokio::test]
async fn an_ip_address_needs_no_lookup() {
    let resolver = Resolver::new(|_| Err(io::Error::other("a lookup")));
    for text in ["127.0.0.1:7401", "[::1]:7401"] {
        let (host, port) = split_address(text).unwrap();
        let found = resolver.resolve(host).await.unwrap();
        assert_eq!(SocketAddr::new(found[0].ip(), port).to_string(), text);
    }
    assert!(split_address(HOST).is_err());
}
