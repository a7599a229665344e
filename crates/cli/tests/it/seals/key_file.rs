//! The seal `file`.

use std::fs;

use conclave_crypto::Share;
use conclave_hsm_faults::softhsm;
use conclave_seal::{FileKey, StoredShare};

use super::kms::write_seal;
use crate::harness::keys::key_and_ciphertext;
use crate::harness::observer::{doctor, problems};
use crate::harness::{Cluster, LONG, conclave, json, run, run_with_input, spare_node, wait_for};

const ALL: [&str; 3] = ["n1", "n2", "n3"];

fn start(nodes: usize) -> Cluster {
    Cluster::start_with(nodes, &["--seal", "file"])
}

fn restart_unaided(cluster: &mut Cluster, ids: &[&str]) {
    for id in ids {
        cluster.kill(id);
    }
    for id in ids {
        cluster.launch(id, &[]);
    }
    for id in ids {
        cluster.wait_state(id, "open");
    }
}

fn assert_decrypts(cluster: &Cluster, ciphertext: &[u8]) {
    wait_for("the plaintext", LONG, || {
        let output = run_with_input(cluster.cli().arg("decrypt"), ciphertext);
        (output.stdout == b"secret").then_some(())
    });
}

fn wait_sealed(cluster: &Cluster, id: &str, reason: &str) {
    wait_for(&format!("{id} to say {reason:?}"), LONG, || {
        let status = cluster.own_status(id)?;
        assert_eq!(status["state"], "sealed", "{status}");
        status["detail"].as_str()?.contains(reason).then_some(())
    });
}

/// The error of `server --check`.
fn refusal_of_check(cluster: &Cluster, id: &str) -> String {
    let mut check = conclave();
    check.args(["server", "--check", "--config"]).arg(&cluster.node(id).config);
    let output = check.output().unwrap();
    assert!(!output.status.success(), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

fn change_seal(cluster: &Cluster, seal: &str) {
    run(&mut cluster.change_seal_command("n1", seal, &[1, 2, 3]));
    wait_for(&format!("the seal {seal}"), LONG, || {
        (cluster.own_status("n1")?["seal"] == seal).then_some(())
    });
}

#[test]
fn three_nodes_restart_unaided_also_after_a_rekey() {
    let mut cluster = start(3);
    let (_, ciphertext) = key_and_ciphertext(&cluster);
    restart_unaided(&mut cluster, &ALL);
    assert_decrypts(&cluster, &ciphertext);
    run(cluster.cli().args(["operator", "rotate-root"]));
    restart_unaided(&mut cluster, &ALL);
    assert_decrypts(&cluster, &ciphertext);
}

#[test]
fn one_of_three_disks_with_its_key_gives_no_root_key_and_two_do() {
    let mut cluster = start(3);
    for id in ALL {
        cluster.kill(id);
    }
    let read =
        |id: &str| StoredShare::parse(&fs::read(cluster.share_dir(id).join("1")).unwrap()).unwrap();
    let key =
        |id: &str| FileKey::parse(&fs::read_to_string(cluster.key_file(id)).unwrap()).unwrap();
    let open = |id: &str| {
        let wrapped = read(id).share;
        let y = wrapped.decrypt_with_file_key(&key(id), id).unwrap();
        Share { x: wrapped.x, y: conclave_crypto::Key::from_slice(y.expose()).unwrap() }
    };
    let stored = read("n1");
    let domain = stored.share.domain;
    let dealing = &stored.plan.dealing;
    for (id, other) in [("n1", "n2"), ("n2", "n3"), ("n3", "n1")] {
        assert!(!dealing.is_root(domain, &open(id).y));
        assert!(dealing.combine(domain, &[open(id)]).is_err());
        assert!(read(other).share.decrypt_with_file_key(&key(id), other).is_err());
        assert!(dealing.combine(domain, &[open(id), open(other)]).is_ok());
    }

    // The product gets no further than the arithmetic.
    cluster.launch("n1", &[]);
    cluster.wait_state("n1", "share-ready");
    cluster.launch("n2", &[]);
    cluster.open_all(&["n1", "n2"]);
}

#[test]
fn a_missing_or_wrong_key_is_named_and_the_right_one_needs_no_restart() {
    let mut cluster = start(1);
    let path = cluster.key_file("n1");
    let kept = path.with_extension("kept");
    cluster.kill("n1");
    fs::rename(&path, &kept).unwrap();
    cluster.restart("n1");
    wait_sealed(&cluster, "n1", "No such file");
    assert!(refusal_of_check(&cluster, "n1").contains("seal.key"));

    cluster.write_key_file("n1");
    let wrong = "seal.key: this is not the key that encrypts the share";
    wait_sealed(&cluster, "n1", wrong);
    assert!(refusal_of_check(&cluster, "n1").contains(wrong));
    assert!(doctor(cluster.cli(), &[]).1.to_string().contains("put its key file back"));

    fs::rename(&kept, &path).unwrap();
    cluster.wait_state("n1", "open");
}

#[test]
fn an_open_node_reports_a_lost_key_and_takes_a_new_one_with_a_rekey() {
    let sections = tempfile::NamedTempFile::new().unwrap();
    fs::write(&sections, "[restart_readiness]\ncheck_share_every = '1s'\n").unwrap();
    let flags = ["--seal", "file", "--node-config", sections.path().to_str().unwrap()];
    let mut cluster = Cluster::start_with(1, &flags);
    let is_reported = || problems(&doctor(cluster.cli(), &[]).1).contains("key-file-failed n1");
    fs::remove_file(cluster.key_file("n1")).unwrap();
    wait_for("the failure", LONG, || is_reported().then_some(()));

    cluster.write_key_file("n1");
    run(cluster.cli().args(["operator", "rotate-root"]));
    wait_for("the repair", LONG, || (!is_reported()).then_some(()));
    restart_unaided(&mut cluster, &["n1"]);
}

#[test]
fn a_node_is_added_only_once_it_has_its_key() {
    let mut cluster = start(1);
    let node = spare_node(&cluster.pki(), &cluster.dir.path().join("n2"), "n2");
    write_seal(&node.config, "type = 'file'\n");
    cluster.nodes.push(node);
    cluster.restart("n2");
    let refusal = json(&mut cluster.add_command(&["n2"])).unwrap_err();
    assert!(refusal.contains("the key file of n2 does not work"), "{refusal}");

    cluster.write_key_file("n2");
    run(&mut cluster.add_command(&["n2"]));
    restart_unaided(&mut cluster, &["n1", "n2"]);
}

#[test]
fn a_share_moves_from_a_key_file_to_an_hsm_and_back() {
    if !softhsm::ready() {
        return;
    }
    let mut cluster = start(1);
    let (_, ciphertext) = key_and_ciphertext(&cluster);
    let config = cluster.node("n1").config.clone();
    let text = fs::read_to_string(&config).unwrap();
    fs::write(&config, text.split("\n[seal]\n").next().unwrap()).unwrap();
    cluster.attach_hsm("n1");
    cluster.kill("n1");
    cluster.restart("n1");
    wait_sealed(&cluster, "n1", "no [seal.file] section");

    fs::write(&config, fs::read_to_string(&config).unwrap() + "[seal.file]\n").unwrap();
    restart_unaided(&mut cluster, &["n1"]);
    assert_eq!(cluster.own_status("n1").unwrap()["seal"], "file");
    change_seal(&cluster, "pkcs11");
    fs::remove_file(cluster.key_file("n1")).unwrap();
    cluster.set_seal("n1", "pkcs11", "file");
    restart_unaided(&mut cluster, &["n1"]);

    let refusal = json(&mut cluster.change_seal_command("n1", "file", &[1, 2, 3])).unwrap_err();
    assert!(refusal.contains("n1 keeps its seal") && refusal.contains("seal.key"), "{refusal}");
    cluster.write_key_file("n1");
    let refusal = json(&mut cluster.change_seal_command("n1", "file", &[1, 2])).unwrap_err();
    assert!(refusal.contains("and 3 must"), "{refusal}");
    change_seal(&cluster, "file");
    write_seal(&config, "type = \"file\"\n");
    restart_unaided(&mut cluster, &["n1"]);
    assert_decrypts(&cluster, &ciphertext);
}
