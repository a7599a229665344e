//! When a KMS opens a node, and when a KMS must not.

use std::fs;

use conclave_crypto::sharing::Share;
use conclave_crypto::{Key, SystemEntropy};
use conclave_seal::kms::EncryptedDataKey;
use conclave_seal::{StoredShare, WrappedShare};

use super::sealing_domain::{issue_certificate, new_key};
use super::{
    KmsKey, assert_has, assert_refused, check_warnings, pin_own_domain, restart_with,
    wait_problems, wait_sealed, wait_under, write_domain_id, write_seal,
};
use crate::harness::{Cluster, LONG, conclave, json, run, run_with_input, wait_for};

const ALL: [&str; 3] = ["n1", "n2", "n3"];

/// A cluster that is initialized with one key for each node. No configuration has the domain id.
fn init_under(keys: &[KmsKey]) -> Cluster {
    let mut cluster = Cluster::start(keys.len());
    for (node, key) in cluster.nodes.iter().zip(keys) {
        write_seal(&node.config, &key.seal());
    }
    cluster.empty_in(&vec!["local"; keys.len()]);
    cluster.init_again(&[]).unwrap();
    cluster
}

fn kill_and_start_all(cluster: &mut Cluster) {
    for id in ALL {
        cluster.kill(id);
    }
    for id in ALL {
        cluster.launch(id, &[]);
    }
}

fn status_text(cluster: &Cluster) -> String {
    String::from_utf8(cluster.cli().arg("status").output().unwrap().stdout).unwrap()
}

/// Replaces the share in the file of n3, with only the right to encrypt with the node's key.
fn plant_share(cluster: &Cluster, sealing: &Cluster, key: &KmsKey) {
    let file = cluster.domain_dir("n3").join("shares/1");
    let mut stored = StoredShare::parse(&fs::read(&file).unwrap()).unwrap();
    let WrappedShare { domain, epoch, x, .. } = stored.share;
    let data_key = Key::generate(&mut SystemEntropy);
    let mut encrypt = sealing.cli();
    encrypt.args(["encrypt", &key.arn, "--context=conclave-node=n3", "--context=conclave-epoch=1"]);
    encrypt.arg(format!("--context=conclave-domain={domain}"));
    let blob = sealing.dir.path().join("blob");
    let output = run_with_input(encrypt.arg("--out").arg(&blob), data_key.expose());
    assert!(output.status.success(), "{output:?}");
    let encrypted =
        EncryptedDataKey { key: key.arn.parse().unwrap(), ciphertext: fs::read(blob).unwrap() };
    let share = Share { x, y: Key::generate(&mut SystemEntropy) };
    let keys = (&data_key, encrypted);
    stored.share =
        WrappedShare::wrap_for_kms(keys, domain, epoch, ("n3", &share), &mut SystemEntropy);
    fs::write(file, stored.encode()).unwrap();
}

#[test]
fn three_nodes_open_without_people_and_each_only_with_its_own_key() {
    let sealing = Cluster::start(1);
    let keys = ALL.map(|id| new_key(&sealing, &format!("seal-{id}")));
    let mut cluster = init_under(&keys);
    run(&mut cluster.command("key create --alias data", &[]));
    let ciphertext = run_with_input(cluster.cli().args(["encrypt", "data"]), b"kept").stdout;
    for id in ALL {
        pin_own_domain(&cluster, id);
    }
    kill_and_start_all(&mut cluster);
    for (id, key) in ALL.iter().zip(&keys) {
        wait_under(&cluster, id, key);
    }
    assert_eq!(run_with_input(cluster.cli().arg("decrypt"), &ciphertext).stdout, b"kept");
    wait_problems(&cluster, &[]);

    let [_, of_n2, of_n3] = &keys;
    restart_with(&mut cluster, "n3", &of_n2.seal());
    wait_sealed(&cluster, "n3", &format!("the share is under the key {}", of_n3.arn));
    assert_has(&check_warnings(&cluster.node("n3").config, &[]), "would stay sealed");
    let with_other_credentials = KmsKey { arn: of_n3.arn.clone(), access: of_n2.access.clone() };
    restart_with(&mut cluster, "n3", &with_other_credentials.seal());
    wait_sealed(&cluster, "n3", "AccessDeniedException");
    assert_has(
        &String::from_utf8(cluster.enter_shares("n3", &[1, 2, 3]).stderr).unwrap(),
        "its KMS",
    );

    // The KMS decrypts the planted data key, so only the signed dealing exposes the share.
    plant_share(&cluster, &sealing, of_n3);
    restart_with(&mut cluster, "n3", &of_n3.seal());
    wait_sealed(&cluster, "n3", "does not match its verification key");
}

/// Somebody who may only encrypt can make a whole disk of a made-up domain.
#[test]
#[ignore = "long: a further fault"]
fn a_kms_opens_only_a_disk_of_the_configured_domain_and_only_through_the_pinned_domain() {
    let sealing = Cluster::start(1);
    let key = new_key(&sealing, "seal-n1");
    let mut cluster = init_under(std::slice::from_ref(&key));
    let config = cluster.node("n1").config.clone();
    wait_problems(&cluster, &["kms-failed n1"]);
    assert_has(&check_warnings(&config, &[]), "needs the id of the node's own domain");
    restart_with(&mut cluster, "n1", &key.seal());
    wait_sealed(&cluster, "n1", "needs the id of the node's own domain");

    let other_id = "0123456789abcdef".repeat(2);
    write_domain_id(&cluster, "n1", &other_id);
    assert_refused(
        conclave().args(["server", "--check", "--config"]).arg(&config),
        "this is domain",
    );

    pin_own_domain(&cluster, "n1");
    let other_pin = key.seal().replace(&sealing.env()["CONCLAVE_DOMAIN"], &other_id);
    restart_with(&mut cluster, "n1", &other_pin);
    wait_sealed(&cluster, "n1", "claims to belong to domain");

    // The node reads the certificate for each connection, so a new certificate needs no restart.
    fs::remove_file(sealing.memory_dir.path().join("seal-n1.pem")).unwrap();
    restart_with(&mut cluster, "n1", &key.seal());
    wait_sealed(&cluster, "n1", "seal-n1.pem");
    issue_certificate(&sealing, "seal-n1", sealing.memory_dir.path());
    wait_under(&cluster, "n1", &key);
}

#[test]
#[ignore = "long: a further fault"]
fn an_unreachable_kms_delays_the_start_and_shows_in_restart_readiness() {
    let mut sealing = Cluster::start(1);
    let keys = ALL.map(|id| new_key(&sealing, &format!("seal-{id}")));
    let mut cluster = init_under(&keys);
    for id in ALL {
        pin_own_domain(&cluster, id);
    }
    let rotated = json(&mut cluster.command("operator rotate-root", &[])).unwrap();
    assert_eq!(rotated["missing"], serde_json::json!([]), "{rotated}");
    let ways = |cluster: &Cluster| Some(cluster.status()?["restart_readiness"]["ways"].to_string());
    wait_for("a way to open", LONG, || ways(&cluster).filter(|ways| ways == r#"["hsm"]"#));

    sealing.kill("n1");
    cluster.kill("n1");
    cluster.restart("n1");
    wait_sealed(&cluster, "n1", "cannot reach the sealing domain");
    run(&mut cluster.command("key create", &[]));
    wait_for("the failure in the status", LONG, || {
        status_text(&cluster).contains("the KMS of n1").then_some(())
    });

    kill_and_start_all(&mut cluster);
    for id in ALL {
        wait_sealed(&cluster, id, "cannot reach the sealing domain");
    }
    assert_eq!(ways(&cluster).unwrap(), "[]");
    sealing.restart("n1");
    sealing.unseal("n1");
    for (id, key) in ALL.iter().zip(&keys) {
        wait_under(&cluster, id, key);
    }
}

#[test]
#[ignore = "long: a further fault"]
fn operator_shares_bring_a_node_from_a_lost_key_or_a_backup_to_a_new_key() {
    let sealing = Cluster::start(1);
    let [lost, new] = ["lost", "new"].map(|name| new_key(&sealing, name));
    let mut cluster = init_under(std::slice::from_ref(&lost));
    pin_own_domain(&cluster, "n1");
    run(&mut sealing.command(&format!("key disable {}", lost.arn), &[]));
    restart_with(&mut cluster, "n1", &lost.seal());
    wait_sealed(&cluster, "n1", "DisabledException");

    restart_with(&mut cluster, "n1", &new.seal());
    wait_for("the recovery", LONG, || {
        json(&mut cluster.command("operator recover", &[1, 2, 3])).ok()
    });
    run(&mut cluster.command("operator rotate-root", &[]));
    restart_with(&mut cluster, "n1", &new.seal());
    wait_under(&cluster, "n1", &new);

    let backups = cluster.dir.path().join("backups");
    run(cluster.command("backup create --to", &[]).arg(&backups));
    cluster.kill("n1");
    let node = cluster.node("n1").clone();
    fs::remove_dir_all(&node.data_dir).unwrap();
    let mut restore = cluster.command("backup restore --yes", &[1, 2, 3]);
    run(restore.arg(&backups).arg("--config").arg(&node.config));
    cluster.restart("n1");
    wait_for("the restore", LONG, || json(&mut cluster.command("recover finish", &[1, 2, 3])).ok());
    restart_with(&mut cluster, "n1", &new.seal());
    wait_under(&cluster, "n1", &new);
}
