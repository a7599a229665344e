//! A token behind the module that records and delays its calls.

use std::fs;

use conclave_client::{JoiningClient, RequestId};
use conclave_hsm_faults::control::{Control, Faults};
use conclave_hsm_faults::softhsm;
use conclave_proto::v1::AwsRequest;
use futures::future::try_join_all;

use super::pipe_at;
use crate::harness::key_store::DevStore;
use crate::harness::shell::assert_contains;
use crate::harness::{Cluster, LONG, conclave, load, run, wait_for};

const ENCRYPT: &str = "encrypt hsm-example";
const CREATE_SIGNING_KEY: &str =
    "key create --alias ca --hsm main --hsm-key ca --spec ECC_NIST_P256 --usage SIGN_VERIFY";

fn start() -> (Cluster, Control) {
    let mut cluster = Cluster::start_with(1, &["--key-store", "--seal", "file"]);
    cluster.terminate("n1");
    let control = DevStore::of(&cluster).make_faulty(&mut cluster);
    cluster.restart("n1");
    cluster.open_all(&["n1"]);
    run(&mut cluster.command("hsm connect main", &[]));
    (cluster, control)
}

fn create_pair(cluster: &Cluster) {
    let store = DevStore::of(cluster);
    let mut pair = conclave();
    pair.args(
        "hsm create-key --token-label key-store --label main.ca --spec ECC_NIST_P256".split(' '),
    );
    pair.arg("--module").arg(softhsm::module());
    pair.arg("--pin-file").arg(cluster.dir.path().join("key-store/pin"));
    run(pair.env("SOFTHSM2_CONF", store.tokens().configuration()));
    run(cluster
        .command("hsm connect main --pin-file", &[])
        .arg(cluster.dir.path().join("key-store/pin")));
}

/// The processes of the node's key stores.
fn store_processes(cluster: &Cluster) -> usize {
    let threads = fs::read_dir(format!("/proc/{}/task", cluster.pid("n1"))).unwrap();
    let children =
        threads.filter_map(|it| fs::read_to_string(it.ok()?.path().join("children")).ok());
    children.map(|pids| pids.split_whitespace().count()).sum()
}

#[test]
#[ignore = "long: restarts a node, and waits for its probes"]
fn a_disable_or_a_disconnect_during_a_stalled_call_wins() {
    if !softhsm::ready() {
        return;
    }
    let (cluster, control) = start();
    for (change, refusal, undo) in [
        ("key disable hsm-example", "DisabledException", "key enable hsm-example"),
        ("hsm disconnect main", "is disconnected", "hsm connect main"),
    ] {
        pipe_at(&cluster, "n1", ENCRYPT, b"x").unwrap();
        let calls = control.count("C_Sign");
        control.set(&Faults { hang: true, ..Faults::on("C_Sign") });
        let stalled = std::thread::scope(|scope| {
            let use_of_key = scope.spawn(|| pipe_at(&cluster, "n1", ENCRYPT, b"x"));
            wait_for("the call to stall", LONG, || (control.count("C_Sign") > calls).then_some(()));
            run(&mut cluster.command(change, &[]));
            control.set(&Faults::default());
            use_of_key.join().unwrap()
        });
        assert_contains(&stalled.unwrap_err(), &[refusal]);
        run(&mut cluster.command(undo, &[]));
    }
}

#[test]
#[ignore = "long: restarts a node, and waits for its probes"]
fn a_node_only_finds_objects_and_signs_and_its_process_ends_with_the_seal() {
    if !softhsm::ready() {
        return;
    }
    let (cluster, control) = start();
    let store = DevStore::of(&cluster);
    store.create_secret("main.next");
    store.create_secret("main.own");
    create_pair(&cluster);
    for line in [
        "hsm connect main --hsm-key next",
        "key rotate hsm-example",
        "key create --alias own --hsm main --hsm-key own",
        CREATE_SIGNING_KEY,
    ] {
        run(&mut cluster.command(line, &[]));
    }
    for line in [ENCRYPT, "encrypt own"] {
        let ciphertext = pipe_at(&cluster, "n1", line, b"x").unwrap();
        assert_eq!(pipe_at(&cluster, "n1", "decrypt", &ciphertext).unwrap(), b"x");
    }
    pipe_at(&cluster, "n1", "key sign ca --algorithm ECDSA_SHA_256", b"x").unwrap();
    assert!(control.count("C_Sign") >= 5 && control.count("C_FindObjects") > 0);
    assert_eq!(control.changing_calls(), [""; 0]);

    for line in ["hsm disconnect main", "hsm connect main", "operator seal"] {
        run(&mut cluster.command(line, &[]));
        let expected = usize::from(line.starts_with("hsm connect"));
        wait_for(line, LONG, || (store_processes(&cluster) == expected).then_some(()));
    }
}

/// A node gives up a joined call that lags behind its neighbours, and the agent repeats it.
#[test]
#[ignore = "long: restarts a node, and waits for its probes"]
fn a_slow_pair_signs_only_once_for_a_busy_agent() {
    if !softhsm::ready() {
        return;
    }
    let (cluster, control) = start();
    create_pair(&cluster);
    run(&mut cluster.command(CREATE_SIGNING_KEY, &[]));
    run(&mut cluster.command("key create --alias plain", &[]));
    // A signature takes several calls, because the first asks for the length.
    let [first, before] = [(); 2].map(|()| {
        pipe_at(&cluster, "n1", "key sign ca --algorithm ECDSA_SHA_256", b"x").unwrap();
        control.count("C_Sign")
    });
    control.set(&Faults { delay_ms: 400, ..Faults::on("C_Sign") });

    let sign = r#"{"KeyId":"alias/ca","Message":"eA==","SigningAlgorithm":"ECDSA_SHA_256"}"#;
    let encrypt = r#"{"KeyId":"alias/plain","Plaintext":"eA=="}"#;
    let mut calls = vec![("Encrypt", encrypt); 62];
    calls.insert(40, ("Sign", sign));
    calls.insert(50, ("Sign", sign));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let agent = JoiningClient::new(load::client(&cluster, 0, LONG));
        let replies = calls.iter().map(|(operation, body)| {
            let target = format!("TrentService.{operation}");
            let request = AwsRequest { target, body: (*body).into(), ..Default::default() };
            agent.call_aws(RequestId::random(), request)
        });
        try_join_all(replies).await.unwrap();
    });
    assert_eq!(control.count("C_Sign") - before, 2 * (before - first));
}
