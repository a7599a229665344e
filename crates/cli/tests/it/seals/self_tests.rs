//! A node with a failing self-test stays sealed and names the algorithm.

use std::fs::File;

use crate::harness::{Cluster, LONG, json, run, wait_for};
use conclave_crypto::self_test::{Algorithm, KnownAnswer, known_answers};

/// The node that runs inside the test process, because the binary does not accept modified
/// self-tests.
const BROKEN: &str = "n3";

#[test]
fn a_node_whose_self_test_fails_stays_sealed_and_says_which() {
    let mut cluster = Cluster::start(3);
    let key = json(cluster.cli().args(["--output", "json", "key", "create"])).unwrap();
    let key = key["key_id"].as_str().unwrap();
    cluster.kill(BROKEN);

    let log = cluster.dir.path().join("log-of-the-broken-node");
    let writer = File::create(&log).unwrap();
    tracing_subscriber::fmt().with_ansi(false).with_writer(writer).init();
    let config = cluster.node(BROKEN).config.clone();
    let answers: Vec<KnownAnswer> = known_answers().into_iter().map(corrupt_ed25519).collect();
    std::thread::spawn(move || {
        conclave_server::run_with_self_tests(&config, "", &answers).unwrap()
    });

    let status = wait_for("the node to have caught up", LONG, || {
        let status = cluster.own_status(BROKEN)?;
        (status["applied_index"].as_u64()? > 0).then_some(status)
    });
    assert_eq!(status["state"], "sealed");
    let refused = cluster.enter_shares(BROKEN, &[1, 2, 3]);
    let error = String::from_utf8(refused.stderr).unwrap();
    assert_eq!(refused.status.code(), Some(1), "{error}");
    let why = "self-test failed: Ed25519;";
    assert!(error.contains(why), "{error}");
    let detail = wait_for("the status to say why", LONG, || {
        let status = cluster.own_status(BROKEN)?;
        assert_eq!(status["state"], "sealed");
        let detail = status["detail"].as_str()?.to_owned();
        detail.contains(why).then_some(detail)
    });
    assert!(!detail.contains("HPKE"), "{detail}");
    let log = std::fs::read_to_string(log).unwrap();
    assert!(log.contains(why) && log.contains("stays sealed"), "{log}");

    // The healthy nodes keep serving.
    run(cluster.cli_at("n1").args(["encrypt", "--key", key, "--in", "/proc/version"]));
}

fn corrupt_ed25519(answer: KnownAnswer) -> KnownAnswer {
    match answer.algorithm {
        Algorithm::Ed25519 => answer.corrupted(),
        _ => answer,
    }
}
