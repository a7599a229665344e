//! A token behind the module that records and delays its calls.

use std::fs;

use conclave_hsm_faults::control::{Control, Faults};
use conclave_hsm_faults::softhsm;

use super::pipe_at;
use crate::harness::key_store::DevStore;
use crate::harness::shell::assert_contains;
use crate::harness::{Cluster, LONG, conclave, run, wait_for};

const ENCRYPT: &str = "encrypt hsm-example";

fn start() -> (Cluster, Control) {
    let mut cluster = Cluster::start_with(1, &["--key-store", "--seal", "file"]);
    cluster.terminate("n1");
    let control = DevStore::of(&cluster).make_faulty(&mut cluster);
    cluster.restart("n1");
    cluster.open_all(&["n1"]);
    run(&mut cluster.command("hsm connect main", &[]));
    (cluster, control)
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
    for line in [
        "hsm connect main --hsm-key next",
        "key rotate hsm-example",
        "key create --alias own --hsm main --hsm-key own",
        "key create --alias ca --hsm main --hsm-key ca --spec ECC_NIST_P256 --usage SIGN_VERIFY",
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
