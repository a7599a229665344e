//! Each node has a token of its own.

use std::fs;
use std::path::Path;

use conclave_hsm_faults::nss::{self, Nss};
use conclave_hsm_faults::softhsm::{self, SoftHsm};
use conclave_hsm_faults::swtpm::{self, PIN, SoftTpm};

use super::{add_section, pipe_at, wait_for_problem};
use crate::harness::shell::assert_contains;
use crate::harness::{Cluster, conclave, json, run};
use crate::seals::kms::write_private;

const SECRET: [u8; 32] = [0x9c; 32];
const NODES: [&str; 3] = ["n1", "n2", "n3"];

fn section(module: &Path) -> String {
    format!("[key_stores.main]\nmodule = {module:?}\ntoken_label = 'keys'\ncalls = 1\n")
}

fn start() -> Cluster {
    let cluster = Cluster::start_with(3, &["--seal", "file"]);
    write_private(&cluster.dir.path().join("pin"), PIN);
    cluster
}

/// Gives a node a SoftHSM token, into which the command line has imported `secret`.
fn add_softhsm(cluster: &mut Cluster, id: &str, secret: &[u8; 32]) {
    let dir = cluster.dir.path().join(id).join("keys");
    fs::create_dir(&dir).unwrap();
    let tokens = SoftHsm::create(&dir);
    tokens.add_token("keys", PIN);
    write_private(&dir.join("secret"), hex::encode(secret));
    let mut import = conclave();
    import.args(["hsm", "create-key", "--token-label", "keys", "--label", "main.default"]);
    import.arg("--module").arg(softhsm::module()).arg("--in").arg(dir.join("secret"));
    import.arg("--pin-file").arg(cluster.dir.path().join("pin"));
    run(import.env("SOFTHSM2_CONF", tokens.configuration()));
    let configuration = tokens.configuration().display().to_string();
    cluster.node_mut(id).env.insert("SOFTHSM2_CONF".to_owned(), configuration);
    add_section(cluster, id, &section(&softhsm::module()));
}

/// Returns the problems that the command has found on single nodes.
fn connect_and_create_key(cluster: &Cluster) -> String {
    let pin = cluster.dir.path().join("pin");
    let connected = json(cluster.command("hsm connect main --pin-file", &[]).arg(pin)).unwrap();
    run(&mut cluster.command("key create --alias ledger --hsm main", &[]));
    connected["node_problems"].to_string()
}

#[test]
#[ignore = "long: three nodes and a simulated TPM"]
fn three_kinds_of_token_decrypt_each_others_ciphertexts() {
    if !softhsm::ready() || !nss::ready() || !swtpm::ready_to_import() {
        return;
    }
    let mut cluster = start();
    add_softhsm(&mut cluster, "n1", &SECRET);
    let database = Nss::create(&cluster.dir.path().join("nss"), "keys", PIN);
    database.import_secret("main.default", &SECRET);
    cluster.node_mut("n2").env.extend(database.env());
    add_section(&mut cluster, "n2", &section(&nss::module()));
    let tpm =
        SoftTpm::with_secret(&cluster.dir.path().join("tpm"), "keys", "main.default", &SECRET);
    cluster.node_mut("n3").env.extend(tpm.env());
    add_section(&mut cluster, "n3", &section(&swtpm::module()));

    connect_and_create_key(&cluster);
    for writer in NODES {
        let ciphertext = pipe_at(&cluster, writer, "encrypt ledger", writer.as_bytes()).unwrap();
        for reader in NODES {
            assert_eq!(
                pipe_at(&cluster, reader, "decrypt", &ciphertext).unwrap(),
                writer.as_bytes()
            );
        }
    }
}

#[test]
#[ignore = "long: restarts three nodes"]
fn a_node_with_a_wrong_secret_refuses_the_key_and_doctor_names_it() {
    if !softhsm::ready() {
        return;
    }
    let mut cluster = start();
    // The first endpoint has the wrong secret.
    add_softhsm(&mut cluster, "n1", &[1; 32]);
    add_softhsm(&mut cluster, "n2", &SECRET);
    add_softhsm(&mut cluster, "n3", &SECRET);
    assert_contains(&connect_and_create_key(&cluster), &["n1", "main.default"]);

    let ciphertext = pipe_at(&cluster, "n2", "encrypt ledger", b"x").unwrap();
    assert_eq!(pipe_at(&cluster, "n3", "decrypt", &ciphertext).unwrap(), b"x");
    for (line, input) in [("encrypt ledger", &b"x"[..]), ("decrypt", &ciphertext)] {
        let refused = pipe_at(&cluster, "n1", line, input).unwrap_err();
        assert_contains(&refused, &["the node n1 cannot use", "another fingerprint"]);
    }
    let report = wait_for_problem(&cluster, "key-store-object-unusable n1");
    assert_contains(&report, &["main.default has the fingerprint"]);
}
