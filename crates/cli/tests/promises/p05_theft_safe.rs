//! A stolen node has no part in the domain after its removal. `it/attacks/theft.rs` has the thefts of HSMs.

use crate::harness::keys::key_and_ciphertext;
use crate::harness::{Cluster, json, run_with_input, start_code_files};

/// After the theft of a running node, each new share goes to a process whose start code the operator has read.
#[test]
fn a_compromised_node_goes_and_known_processes_get_the_new_shares() {
    let mut cluster = Cluster::start(4);
    let (key, ciphertext) = key_and_ciphertext(&cluster);
    let dir = cluster.dir.path().join("refused");
    let remove = || cluster.remove_compromised_command("n4", &dir);
    let own = format!("https://{}", cluster.node("n4").api);
    let refused = json(remove().args(["--endpoints", &own])).unwrap_err();
    assert!(refused.contains("cannot carry out its own removal"), "{refused}");
    let known = start_code_files(&cluster.nodes[..2]);
    let refused = json(remove().env("CONCLAVE_START_CODES", known)).unwrap_err();
    assert!(refused.contains("the start code of n3 is not known"), "{refused}");
    // The second pass is like the retry of an interrupted removal.
    for _ in 0..2 {
        let removed = cluster.remove_compromised("n4");
        assert_eq!(removed["known_keys"], serde_json::json!([key]));
        assert_eq!(removed["missing"], serde_json::json!([]));
    }

    let rest = ["n1", "n2", "n3"];
    // A node connects to its peers with the old root key until the new root key arrives.
    for id in rest {
        assert!(!cluster.log_of(id).contains("this node is sealed"), "{id} lost its last root key");
    }
    cluster.kill("n4");
    cluster.set_endpoints(&rest);
    for id in rest {
        cluster.kill(id);
    }
    rest.iter().for_each(|id| cluster.restart(id));
    rest.iter().for_each(|id| drop(cluster.enter_shares(id, &[1, 2, 3])));
    for id in rest {
        cluster.wait_state(id, "open");
        let opened = run_with_input(cluster.cli_at(id).args(["decrypt"]), &ciphertext);
        assert_eq!(opened.stdout, b"secret");
    }
}
