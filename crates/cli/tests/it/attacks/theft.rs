//! Attacks with stolen disks and HSMs, and by former members. An attacker must learn no key below
//! the share threshold, and no data written after the removal.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use conclave_crypto::{Key, SystemEntropy};
use conclave_hsm_faults::softhsm;
use conclave_proto::seal;
use conclave_seal::{
    EpochNumber, IdentityKey, Plan, RaftId, ShareEpoch, StoredShare, WrappedShare,
};
use prost::Message;

use crate::harness::keys::key_and_ciphertext;
use crate::harness::{Cluster, LONG, run, run_with_input, spare_node, wait_for, with_each_seal};

/// The time to watch a stolen node, enough for many rounds of share requests.
const OBSERVATION_TIME: Duration = Duration::from_secs(12);

/// Asserts that the node unwraps its own share but never opens.
fn assert_never_opens(cluster: &Cluster, id: &str, ciphertext: &[u8]) {
    cluster.wait_state(id, "share-ready");
    let began = Instant::now();
    while began.elapsed() < OBSERVATION_TIME {
        let status = cluster.own_status(id).unwrap();
        assert_eq!(status["state"], "share-ready", "{status}");
        std::thread::sleep(Duration::from_millis(200));
    }
    let mut decrypt = cluster.cli_at(id);
    let opened = run_with_input(decrypt.args(["--timeout", "2", "decrypt"]), ciphertext);
    assert!(!opened.status.success() && opened.stdout.is_empty());
}

/// The attacker runs stolen data directories, HSMs and TLS keys on an isolated network. Killing all
/// nodes first simulates the isolation.
#[test]
fn one_stolen_node_of_three_opens_nothing_and_two_do() {
    if !softhsm::ready() {
        return;
    }
    let mut cluster = Cluster::start_with_hsms(3);
    let (_, ciphertext) = key_and_ciphertext(&cluster);
    for id in ["n1", "n2", "n3"] {
        cluster.kill(id);
    }
    cluster.launch("n1", &[]);
    assert_never_opens(&cluster, "n1", &ciphertext);
    cluster.launch("n2", &[]);
    for id in ["n1", "n2"] {
        cluster.wait_state(id, "open");
        let opened = run_with_input(cluster.cli_at(id).args(["decrypt"]), &ciphertext);
        assert_eq!(opened.stdout, b"secret");
    }
}

/// A partitioned member has missed a removal. The member still releases no share to the removed
/// node, because the release cannot be committed.
#[test]
#[ignore = "long: a further attack"]
fn a_member_cut_off_before_a_removal_releases_nothing_to_the_removed_node() {
    if !softhsm::ready() {
        return;
    }
    let mut cluster = Cluster::start_with_hsms(5);
    let (_, ciphertext) = key_and_ciphertext(&cluster);
    cluster.stop_process("n5");
    cluster.set_endpoints(&["n1", "n2", "n3"]);
    cluster.kill("n4");
    run(cluster.cli().args(["--timeout", "60", "node", "remove", "n4"]));
    for id in ["n1", "n2", "n3"] {
        cluster.kill(id);
    }
    cluster.continue_process("n5");
    cluster.launch("n4", &[]);
    assert_never_opens(&cluster, "n4", &ciphertext);

    // When the majority is back, n4 is refused and n5 rejoins.
    for id in ["n1", "n2", "n3"] {
        cluster.launch(id, &[]);
    }
    for id in ["n1", "n2", "n3", "n5"] {
        cluster.wait_state(id, "open");
    }
    wait_for("n4 to hear that it was removed", LONG, || {
        let status = cluster.own_status("n4")?;
        assert_ne!(status["state"], "open");
        status["detail"].as_str()?.contains("removed").then_some(())
    });
}

/// The removed node has its disk and HSM, and contacts every member separately after a restart.
#[test]
#[ignore = "long: a further attack"]
fn a_removed_node_gets_no_share() {
    if !softhsm::ready() {
        return;
    }
    let mut cluster = Cluster::start_with_hsms(5);
    let (_, ciphertext) = key_and_ciphertext(&cluster);
    let rest = ["n1", "n2", "n3", "n4"];
    cluster.set_endpoints(&rest);
    cluster.stop_process("n5");
    run(cluster.cli().args(["--timeout", "60", "node", "remove", "n5"]));
    for id in ["n1", "n2", "n3", "n4", "n5"] {
        cluster.kill(id);
    }
    cluster.launch("n5", &[]);
    cluster.wait_state("n5", "share-ready");
    for id in rest {
        cluster.launch(id, &[]);
        wait_for(&format!("{id} to refuse its share"), LONG, || {
            let status = cluster.own_status("n5")?;
            assert_eq!(status["state"], "share-ready", "{status}");
            let detail = status["detail"].as_str()?.to_owned();
            assert!(detail.contains("has 1 of 3 node shares"), "{detail}");
            detail.contains(&format!("{id}: refuses this node with PermissionDenied")).then_some(())
        });
        // SoftHSM rewrites its token file at a login, so a kill at that moment can lose the token.
        cluster.wait_state(id, "share-ready");
        cluster.kill(id);
    }
    for id in rest {
        cluster.launch(id, &[]);
    }
    for id in rest {
        cluster.wait_state(id, "open");
        let opened = run_with_input(cluster.cli_at(id).args(["decrypt"]), &ciphertext);
        assert_eq!(opened.stdout, b"secret");
    }
    assert_ne!(cluster.own_status("n5").unwrap()["state"], "open");
}

/// The node has the root key and the records, but did not become a member.
#[test]
#[ignore = "long: a further attack"]
fn a_node_whose_addition_broke_off_can_be_removed() {
    with_each_seal(3, |cluster| {
        let dir = cluster.dir.path().join("n4");
        let node = spare_node(&cluster.pki(), &dir, "n4");
        let config = std::fs::read_to_string(&node.config).unwrap();
        std::fs::write(&node.config, format!("domain = \"{}\"\n{config}", "1".repeat(32))).unwrap();
        cluster.nodes.push(node);
        cluster.restart("n4");
        let refused = cluster.add_command(&["n4"]).output().unwrap();
        let refused = String::from_utf8_lossy(&refused.stderr).into_owned();
        assert!(refused.contains("did not confirm its admission"), "{refused}");

        assert_eq!(cluster.remove_compromised("n4")["known_keys"], serde_json::json!([]));
        let refused = cluster.add_command(&["n4"]).output().unwrap();
        let refused = String::from_utf8_lossy(&refused.stderr).into_owned();
        assert!(refused.contains("n4 was a member before"), "{refused}");
        cluster.wait_same_head(&["n1", "n2", "n3"]);
    });
}

/// An attacker has two HSMs of four, and stops a replacement between the removal and the admission.
#[test]
#[ignore = "long: a further attack"]
fn a_replacement_that_broke_off_keeps_the_share_threshold() {
    let mut cluster = Cluster::start(4);
    cluster.kill("n4");
    let node = cluster.node("n4").clone();
    std::fs::remove_dir_all(&node.data_dir).unwrap();
    let config = std::fs::read_to_string(&node.config).unwrap();
    let others: Vec<_> = config.lines().filter(|line| !line.starts_with("domain")).collect();
    std::fs::write(&node.config, format!("domain = \"{}\"\n{}", "1".repeat(32), others.join("\n")))
        .unwrap();
    cluster.restart("n4");
    assert!(!cluster.replace_command("n4").output().unwrap().status.success());
    let status = wait_for("the removal", LONG, || {
        cluster.status_at("n1").filter(|it| it["share_epoch"] != 1)
    });
    assert_eq!(status["share_threshold"], 3, "{status}");
}

/// The attacker wrote a share of a false root key to the disk of a stopped node. The operators would open the share, because
/// everybody can encrypt to their public key.
#[test]
#[ignore = "long: a further attack"]
fn a_node_with_a_forged_share_does_not_start() {
    let mut cluster = Cluster::start(3);
    cluster.kill("n1");
    let dir = cluster.domain_dir("n1");
    let (domain, number) = (cluster.domain_id("n1"), EpochNumber(1_000_000));
    let stored = std::fs::read(dir.join("shares/1")).unwrap();
    let operator = StoredShare::parse(&stored).unwrap().plan.operator;

    let entropy = &mut SystemEntropy;
    let (root, identity) = (Key::generate(entropy), Key::generate(entropy));
    let dealing = ShareEpoch::deal(domain, number, &root, &[RaftId(1)]).unwrap();
    let own = dealing.derive_holder_secrets(domain, &root, RaftId(1)).unwrap();
    let share = ("n1", &own.share);
    let share =
        WrappedShare::wrap_for_operators(&operator, domain, number, share, entropy).unwrap();
    let plan = Plan::new(dealing, operator, domain, &IdentityKey::first(identity));
    let parts = (share, &own);
    let forged = StoredShare::new(parts, plan, RaftId(1), &Key::generate(entropy), entropy);
    std::fs::write(dir.join("shares/1000000"), forged.encode()).unwrap();

    cluster.launch("n1", &[]);
    wait_for("the node to refuse the share", LONG, || {
        cluster.log_of("n1").contains("somebody changed the disk").then_some(())
    });
}

/// The attacker wrote a vote of a later term to the Raft log of a stopped node. The log is
/// well-formed, because the checksums need no key.
#[test]
fn a_node_with_a_planted_log_serves_nothing() {
    if !softhsm::ready() {
        return;
    }
    let mut cluster = Cluster::start_with_hsms(3);
    let (_, ciphertext) = key_and_ciphertext(&cluster);
    let raft_id = cluster.own_status("n1").unwrap()["raft_id"].as_u64().unwrap();
    cluster.kill("n1");
    cluster.plant_vote("n1", raft_id);
    // The attacker also removes the disk key, and claims that the operators recovered the disk.
    let dir = cluster.domain_dir("n1");
    let share = dir.join("shares/1");
    let real = std::fs::read(&share).unwrap();
    let mut stored = seal::StoredShare::decode(&real[..]).unwrap();
    stored.disk_keys.clear();
    std::fs::write(&share, stored.encode_to_vec()).unwrap();
    let recovered = seal::Recovered { format: 1, node: "n1".to_owned(), ..Default::default() };
    std::fs::write(dir.join("recovered"), recovered.encode_to_vec()).unwrap();

    cluster.launch("n1", &[]);
    wait_for("the node to refuse a disk without a key", LONG, || {
        cluster.log_of("n1").contains("changed while this node was stopped").then_some(())
    });
    cluster.kill("n1");
    std::fs::write(share, real).unwrap();
    std::fs::write(cluster.dir.path().join("n1/log"), "").unwrap();
    cluster.launch("n1", &[]);
    wait_for("the node to refuse its disk", LONG, || {
        cluster.log_of("n1").contains("changed while this node was stopped").then_some(())
    });
    let opened = run_with_input(cluster.cli_at("n2").args(["decrypt"]), &ciphertext);
    assert_eq!(opened.stdout, b"secret");
}

/// A starting node deletes unfinished snapshots. The attacker links the snapshot directory to the Raft
/// log.
#[test]
#[ignore = "long: a further attack"]
fn a_node_with_links_on_its_disk_does_not_start() {
    let mut cluster = Cluster::start(1);
    cluster.kill("n1");
    let dir = cluster.domain_dir("n1");
    let (snapshot, kept) = (dir.join("snapshot"), cluster.dir.path().join("kept"));
    std::fs::rename(&snapshot, &kept).unwrap();
    std::os::unix::fs::symlink(dir.join("raft"), &snapshot).unwrap();
    cluster.launch("n1", &[]);
    wait_for("the node to refuse the link", LONG, || {
        cluster.log_of("n1").contains("is a link").then_some(())
    });
    std::fs::remove_file(&snapshot).unwrap();
    std::fs::rename(kept, snapshot).unwrap();
    cluster.restart("n1");
    cluster.unseal("n1");
}

/// The attacker changed the file of a stopped node so that the share seems to be under the operators' seal. The node must not
/// destroy the key in its HSM, because a backup of the disk still needs the key.
#[test]
#[ignore = "long: a further attack"]
fn a_changed_file_destroys_no_key_in_an_hsm() {
    if !softhsm::ready() {
        return;
    }
    let mut cluster = Cluster::start_with_hsms(3);
    cluster.kill("n1");
    let file = cluster.domain_dir("n1").join("shares/1");
    let real = std::fs::read(&file).unwrap();
    let mut stored = seal::StoredShare::decode(&real[..]).unwrap();
    let share = stored.share.as_mut().unwrap();
    (share.seal, share.generation) = ("operator".to_owned(), 1);
    std::fs::write(&file, stored.encode_to_vec()).unwrap();
    cluster.restart("n1");
    // Without a check, the key was gone after half a second. No event shows that a key stays.
    std::thread::sleep(Duration::from_secs(2));
    assert_eq!(cluster.own_status("n1").unwrap()["state"], "sealed");
    cluster.kill("n1");
    std::fs::write(file, real).unwrap();
    cluster.restart("n1");
    cluster.wait_state("n1", "open");
}

/// The attacker has an old disk copy and the old root key, and the operator shares still decrypt the
/// copied share. After a root key rotation, no key in the copy may authenticate a disk.
#[test]
#[ignore = "long: a further attack"]
fn an_old_copy_of_a_disk_does_not_pass_after_a_new_root_key() {
    let mut cluster = Cluster::start(3);
    cluster.kill("n1");
    let (dir, copy) = (cluster.domain_dir("n1"), cluster.dir.path().join("copy"));
    let copy_all = |from: &Path, to: &Path| {
        run(Command::new("cp").arg("-a").arg(from).arg(to));
    };
    copy_all(&dir, &copy);
    cluster.restart("n1");
    cluster.unseal("n1");
    run(cluster.cli().args(["operator", "rotate-root"]));
    wait_for("a new disk key", LONG, || {
        let log = cluster.log_of("n1");
        log.lines()
            .any(|line| line.contains("the disk has a new key") && line.contains("2"))
            .then_some(())
    });
    cluster.kill("n1");
    std::fs::rename(dir.join("shares/2"), copy.join("shares/2")).unwrap();
    std::fs::remove_dir_all(&dir).unwrap();
    copy_all(&copy, &dir);

    cluster.restart("n1");
    cluster.enter_shares("n1", &[1, 2, 3]);
    wait_for("the node to refuse its disk", LONG, || {
        cluster.log_of("n1").contains("changed while this node was stopped").then_some(())
    });
}

/// The share of a single node is the root key. When more nodes join, the domain key is rotated
/// automatically, all records are re-encrypted, and the old key is retired.
#[test]
#[ignore = "long: a further attack"]
fn growing_from_one_node_replaces_the_domain_key() {
    if !softhsm::ready() {
        return;
    }
    let mut cluster = Cluster::start_with_hsms(1);
    let (key, ciphertext) = key_and_ciphertext(&cluster);
    for id in ["n2", "n3"] {
        cluster.add_spare_node_with_hsm(id);
    }
    run(&mut cluster.add_command(&["n2", "n3"]));
    cluster.set_endpoints(&["n1", "n2", "n3"]);
    wait_for("the old domain key to be gone", 2 * LONG, || {
        let status = cluster.status()?;
        let older = status["older_domain_keys"].as_array()?;
        (status["domain_key"] == 2 && older.is_empty()).then_some(())
    });
    for id in ["n1", "n2", "n3"] {
        cluster.wait_state(id, "open");
        let opened = run_with_input(cluster.cli_at(id).args(["decrypt"]), &ciphertext);
        assert_eq!(opened.stdout, b"secret");
    }
    run(cluster.cli().args(["key", "describe", &key]));
}

/// sled follows links. An attacker once linked a file of the index to `ca.pem`, and the node wrote a forged record there.
#[test]
#[ignore = "long: a further attack"]
fn the_data_directory_has_no_index_file() {
    let cluster = Cluster::start(1);
    let has_index = |dir: &std::path::Path| {
        !run(std::process::Command::new("find").arg(dir).args(["-name", "db"])).is_empty()
    };
    let node = cluster.node("n1");
    assert!(has_index(&node.config.with_file_name("cache")) && !has_index(&node.data_dir));
}
