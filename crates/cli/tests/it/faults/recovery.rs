//! P10: after a permanent loss of quorum, k operator shares recover the domain from a single disk
//! or a snapshot, and the cluster grows again.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use super::acknowledged_writes::{Workload, check_written, write_one};
use crate::harness::files::{copy_tree, read_tree};
use crate::harness::{self, Cluster, LONG, conclave, json, run, wait_for};
use conclave_hsm_faults::softhsm;
use serde_json::Value;

const ALL: [&str; 3] = ["n1", "n2", "n3"];

fn inspect(source: &[&str]) -> Result<Value, String> {
    json(conclave().args(["--output", "json", "recover", "inspect"]).args(source))
}

fn begin(source: &[&str], config: &Path, shares: &[PathBuf]) -> Command {
    let mut command = begin_unconfirmed(source, config, shares);
    command.arg("--yes");
    command
}

fn begin_unconfirmed(source: &[&str], config: &Path, shares: &[PathBuf]) -> Command {
    let mut command = conclave();
    command.args(["--output", "json", "recover", "begin"]).args(source);
    command.arg("--config").arg(config).stdin(Stdio::null());
    shares.iter().for_each(|share| {
        command.arg("--share-file").arg(share);
    });
    command
}

/// Gives operator shares to a recovered node.
fn recover(cluster: &Cluster, id: &str, shares: &[PathBuf]) -> Result<Value, String> {
    let mut command = cluster.cli_at(id);
    command.args(["--timeout", "20", "--output", "json", "operator", "recover"]);
    shares.iter().for_each(|share| {
        command.arg("--share-file").arg(share);
    });
    json(&mut command)
}

fn shares(cluster: &Cluster, numbers: &[usize]) -> Vec<PathBuf> {
    numbers.iter().map(|number| cluster.share_file(*number)).collect()
}

/// Asserts that the whole audit log verifies and records the recovery.
fn check_audit(cluster: &Cluster, stated: &Value, voters: u64) {
    let verified = json(cluster.cli().args(["--output", "json", "audit", "verify"])).unwrap();
    assert_eq!(verified["verified"], true, "{verified}");
    assert_eq!(verified["voters_agreeing"], voters, "{verified}");
    let before = format!("{}:{}", stated["audit_size"], stated["audit_head"].as_str().unwrap());
    // The new history must contain the old head.
    let mut verify = cluster.cli();
    run(verify.args(["audit", "verify", "--expect", &before]));
    let mut list = cluster.cli();
    list.args(["--output", "json", "audit", "list", "--action", "RecoverDomain"]);
    let listed = String::from_utf8(run(&mut list)).unwrap();
    let source = format!("\"{}\"", stated["last_index"]);
    assert!(listed.contains("RecoverDomain") && listed.contains(&source), "{listed}");
    assert!(listed.contains("the log may lack requests before the recovery"), "{listed}");
}

/// Three nodes are killed under load and two of their disks are gone.
fn from_the_disk_of(choose: fn(&Cluster) -> String) {
    let mut cluster = Cluster::start_with(3, &["--snapshot-entries", "100"]);
    let older: Vec<PathBuf> = shares(&cluster, &[1, 2, 3]);
    let newer = cluster.dir.path().join("newer-shares");
    let mut deal = cluster.cli();
    deal.args(["--timeout", "60", "operator", "deal", "--shares", "2-of-3", "--shares-out"]);
    deal.arg(&newer);
    older.iter().for_each(|share| {
        deal.arg("--share-file").arg(share);
    });
    run(&mut deal);
    let newer: Vec<PathBuf> =
        (1..=3).map(|number| newer.join(format!("operator-share-{number}"))).collect();
    wait_for("the older shares to count no more", LONG, || {
        cluster.status()?["pending_epoch"].is_null().then_some(())
    });

    let workload = Workload::start(&cluster);
    let traffic_key = wait_for("a key to work with", LONG, || {
        let listed = json(cluster.cli().args(["--output", "json", "key", "create"])).ok()?;
        listed["key_id"].as_str().map(str::to_owned)
    });
    harness::traffic::encrypt_often(&cluster, &traffic_key, &ALL, 300, 8);
    std::thread::sleep(Duration::from_secs(3));
    let survivor = choose(&cluster);
    let data = cluster.node(&survivor).data_dir.clone();
    let refused = inspect(&["--data-dir", data.to_str().unwrap()]).unwrap_err();
    assert!(refused.contains("in use"), "{refused}");
    for id in ALL {
        cluster.kill(id);
    }
    let written = workload.end();
    assert!(!written.is_empty());

    // A single disk survives. Keep a copy of a second disk, to bring back later.
    let other = ALL.into_iter().find(|id| *id != survivor).unwrap();
    let old_disk = cluster.dir.path().join("old-disk");
    copy_tree(&cluster.node(other).data_dir, &old_disk);
    let source = cluster.dir.path().join("surviving");
    fs::rename(&data, &source).unwrap();
    for id in ALL {
        let _ = fs::remove_dir_all(&cluster.node(id).data_dir);
    }
    let original = read_tree(&source);
    let from = ["--data-dir", source.to_str().unwrap()];
    let stated = inspect(&from).unwrap();
    eprintln!("{stated:#}");
    assert_eq!(stated["members"].as_array().unwrap().len(), 3);
    assert_eq!(
        (&stated["operator_threshold"], &stated["operator_generation"]),
        (&2.into(), &2.into())
    );
    assert!(stated["snapshot_index"].as_u64().unwrap() > 0);
    let last_index = stated["last_index"].as_u64().unwrap();
    assert!(stated["committed_index"].as_u64().unwrap() <= last_index);

    interrupted(&cluster, &survivor, &from, &source, &original, &newer);
    let config = &cluster.node(&survivor).config;
    let mixed = [newer[1].clone(), older[0].clone()];
    let refused = json(&mut begin_unconfirmed(&from, config, &mixed)).unwrap_err();
    assert!(refused.contains("position 2: this operator share is of generation 1"), "{refused}");
    let created = json(&mut begin(&from, config, &newer)).unwrap();
    let raft_id = created["raft_id"].as_u64().unwrap();
    assert!(raft_id > last_index + (1 << 40), "{created}");
    assert!(read_tree(&source) == original, "the source was changed");
    // A second recovery must not overwrite the first.
    for mut command in [begin(&from, config, &newer), begin_unconfirmed(&from, config, &[])] {
        let refused = json(&mut command).unwrap_err();
        assert!(refused.contains("not empty"), "{refused}");
    }

    cluster.restart(&survivor);
    let own = wait_for("the node to say what it is", LONG, || {
        cluster.own_status(&survivor).filter(|own| own["role"] == "recovered")
    });
    assert_eq!((&own["state"], &own["raft_id"]), (&"sealed".into(), &raft_id.into()));
    wait_for("the node to say what to do", LONG, || {
        let own = cluster.own_status(&survivor)?;
        own["detail"].as_str()?.contains("conclave recover finish").then_some(())
    });

    for (what, given) in [
        ("too few", newer[..1].to_vec()),
        ("one twice", vec![newer[0].clone(), newer[0].clone()]),
        ("older ones", older.clone()),
        ("mixed ones", vec![newer[0].clone(), older[1].clone()]),
    ] {
        let refused = wait_for("a response about shares", LONG, || {
            let refused = recover(&cluster, &survivor, &given).unwrap_err();
            let is_response =
                !refused.contains("ThrottlingException") && !refused.contains("caught up");
            is_response.then_some(refused)
        });
        eprintln!("{what}: {refused}");
        assert_eq!(cluster.own_status(&survivor).unwrap()["state"], "sealed");
    }
    let opened = wait_for("the right shares to be let in", LONG, || {
        match recover(&cluster, &survivor, &newer[1..]) {
            Ok(opened) => Some(opened),
            Err(refused) => {
                assert!(refused.contains("ThrottlingException"), "{refused}");
                None
            }
        }
    });
    assert_eq!((&opened["alone"], &opened["state"]), (&true.into(), &"open".into()));
    cluster.set_endpoints(&[&survivor]);
    let status = cluster.status().unwrap();
    assert_eq!(status["share_threshold"], 1, "{status:#}");
    assert_eq!(status["nodes"].as_array().unwrap().len(), 1, "{status:#}");
    assert_eq!(status["leader"], survivor.as_str());
    let checked = check_written(&cluster, &written, last_index);
    eprintln!("{checked} of {} acknowledged writes are on the disk, and there", written.len());
    assert!(checked > 0);
    check_audit(&cluster, &stated, 1);

    an_old_disk_is_refused(&mut cluster, other, &survivor, &old_disk, &newer[..2]);

    // After a restart, the node unseals with the unchanged operator shares.
    cluster.kill(&survivor);
    cluster.restart(&survivor);
    unseal_with(&cluster, &survivor, &newer[..2]);
    grow(&mut cluster, &survivor, &newer[..2]);
    assert_eq!(check_written(&cluster, &written, last_index), checked);
    check_audit(&cluster, &stated, 3);
}

/// Kills `recover begin` at increasing times. No partial domain or changed source may result.
fn interrupted(
    cluster: &Cluster,
    id: &str,
    from: &[&str],
    source: &Path,
    original: &BTreeMap<PathBuf, Vec<u8>>,
    shares: &[PathBuf],
) {
    let data = cluster.node(id).data_dir.clone();
    let (mut halves, mut after_ms) = (0, 40);
    loop {
        let mut child = begin(from, &cluster.node(id).config, shares)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        std::thread::sleep(Duration::from_millis(after_ms));
        let ended = child.try_wait().unwrap();
        child.kill().unwrap();
        child.wait().unwrap();
        assert!(read_tree(source) == *original, "the source was changed after {after_ms} ms");
        let is_created = data.join("domains").exists();
        assert!(is_created || ended.is_none(), "it ended and made nothing");
        if is_created {
            break;
        }
        if data.join("recovering/domains").exists() {
            halves += 1;
            let mut server = conclave();
            let output = server.args(["server", "--config"]).arg(&cluster.node(id).config).output();
            let stderr = String::from_utf8(output.unwrap().stderr).unwrap();
            assert!(stderr.contains("interrupted recovery"), "{stderr}");
        }
        after_ms += 40;
    }
    eprintln!("killed until after {after_ms} ms, {halves} times with half a directory");
    fs::remove_dir_all(&data).unwrap();
}

/// A node of the old Raft group returns with its old disk, and must not affect the new group.
fn an_old_disk_is_refused(
    cluster: &mut Cluster,
    other: &str,
    survivor: &str,
    disk: &Path,
    shares: &[PathBuf],
) {
    copy_tree(disk, &cluster.node(other).data_dir.clone());
    cluster.restart(other);
    let before = cluster.own_status(survivor).unwrap();
    let refused = json(&mut cluster.add_command_approved_by(&[other], shares)).unwrap_err();
    assert!(refused.contains("empty its data directory"), "{refused}");
    // Wait for several election timeouts.
    std::thread::sleep(Duration::from_secs(5));
    let old = cluster.own_status(other).unwrap();
    assert_eq!(old["state"], "sealed", "{old}");
    let after = cluster.own_status(survivor).unwrap();
    assert_eq!((&after["state"], &after["term"]), (&"open".into(), &before["term"]), "{after}");
    let status = cluster.status_at(survivor).unwrap();
    assert_eq!(status["leader"], survivor);
    cluster.kill(other);
}

fn unseal_with(cluster: &Cluster, id: &str, shares: &[PathBuf]) {
    wait_for(&format!("{id} to take the shares"), LONG, || {
        let mut command = cluster.cli_at(id);
        command.args(["--output", "json", "operator", "unseal"]);
        shares.iter().for_each(|share| {
            command.arg("--share-file").arg(share);
        });
        json(&mut command).ok()
    });
    cluster.wait_state(id, "open");
}

/// Grows a domain of one to all three, with empty folders for the others.
fn grow(cluster: &mut Cluster, first: &str, shares: &[PathBuf]) {
    let others: Vec<&str> = ALL.into_iter().filter(|id| *id != first).collect();
    for id in &others {
        let _ = fs::remove_dir_all(&cluster.node(id).data_dir);
        cluster.restart(id);
    }
    run(&mut cluster.add_command_approved_by(&others, shares));
    others.iter().for_each(|id| unseal_with(cluster, id, shares));
    cluster.set_endpoints(&ALL);
    for id in ALL {
        wait_for(&format!("all to be voters at {id}"), LONG, || {
            let nodes = cluster.nodes_at(id)?;
            let serving = |node: &Value| node["role"] == "voter" && node["state"] == "open";
            (nodes.len() == 3 && nodes.iter().all(serving)).then_some(())
        });
    }
}

#[test]
#[ignore = "long: a further fault"]
fn a_domain_is_recovered_from_the_disk_of_its_leader() {
    from_the_disk_of(Cluster::leader);
}

#[test]
#[ignore = "long: a further fault"]
fn a_domain_is_recovered_from_the_disk_of_a_follower() {
    from_the_disk_of(Cluster::follower);
}

/// The operators believed that two disks were lost, and the nodes come back with their HSMs. They are a majority, and
/// would write a second history.
#[test]
fn the_old_group_stops_after_a_recovery() {
    if !softhsm::ready() {
        return;
    }
    let mut cluster = Cluster::start_with_hsms(3);
    let written = write_one(cluster.env(), cluster.dir.path(), 0).unwrap();
    for id in ALL {
        cluster.kill(id);
    }
    let source = cluster.dir.path().join("surviving");
    fs::rename(&cluster.node("n1").data_dir, &source).unwrap();
    let from = ["--data-dir", source.to_str().unwrap()];
    let shares = shares(&cluster, &[1, 2, 3]);
    json(&mut begin(&from, &cluster.node("n1").config, &shares)).unwrap();
    opened(&mut cluster, "n1", &shares);

    for id in ["n2", "n3"] {
        cluster.launch(id, &[]);
    }
    for id in ["n2", "n3"] {
        wait_for(&format!("{id} to stop"), LONG, || {
            let own = cluster.own_status(id)?;
            let stopped = own["state"] == "sealed"
                && own["detail"].as_str()?.contains("recovered the domain on another node");
            stopped.then_some(())
        });
    }
    let mut decrypt = cluster.cli_at("n1");
    assert_eq!(run(decrypt.args(["decrypt", "--in"]).arg(&written.ciphertext)), b"secret 0");
}

/// An attacker wrote to a disk, and makes the operators recover from this disk.
#[test]
fn a_changed_disk_is_not_recovered_from() {
    let mut cluster = Cluster::start(3);
    let raft_id = cluster.own_status("n1").unwrap()["raft_id"].as_u64().unwrap();
    cluster.kill("n1");
    cluster.plant_vote("n1", raft_id);
    let source = cluster.dir.path().join("surviving");
    fs::rename(&cluster.node("n1").data_dir, &source).unwrap();
    let from = ["--data-dir", source.to_str().unwrap()];
    let config = &cluster.node("n1").config;
    let refused = json(&mut begin(&from, config, &shares(&cluster, &[1, 2, 3]))).unwrap_err();
    assert!(refused.contains("may have changed this disk"), "{refused}");
}

/// All HSMs and two disks are lost. Operator shares are enough to open the last disk.
#[test]
#[ignore = "long: a further fault"]
fn a_domain_is_recovered_when_all_hsm_tokens_are_lost() {
    if !softhsm::ready() {
        return;
    }
    let mut cluster = Cluster::start_with_hsms(3);
    let workload = Workload::start(&cluster);
    std::thread::sleep(Duration::from_secs(3));
    let survivor = cluster.follower();
    for id in ALL {
        cluster.kill(id);
    }
    let written = workload.end();
    let source = cluster.dir.path().join("surviving");
    fs::rename(&cluster.node(&survivor).data_dir, &source).unwrap();
    for id in ALL {
        fs::remove_dir_all(cluster.dir.path().join(id).join("hsm")).unwrap();
        let _ = fs::remove_dir_all(&cluster.node(id).data_dir);
        cluster.set_seal(id, "pkcs11", "operator");
    }
    let from = ["--data-dir", source.to_str().unwrap()];
    let stated = inspect(&from).unwrap();
    let shares = shares(&cluster, &[2, 4, 5]);
    json(&mut begin(&from, &cluster.node(&survivor).config, &shares)).unwrap();
    let last_index = stated["last_index"].as_u64().unwrap();
    opened(&mut cluster, &survivor, &shares);
    assert_eq!(cluster.own_status(&survivor).unwrap()["seal"], "operator");
    assert!(check_written(&cluster, &written, last_index) > 0);
    check_audit(&cluster, &stated, 1);
    grow(&mut cluster, &survivor, &shares);
    check_audit(&cluster, &stated, 3);
}

/// Only a snapshot and the matching audit files survive.
#[test]
#[ignore = "long: a further fault"]
fn a_domain_is_recovered_from_a_snapshot() {
    let mut cluster = Cluster::start_with(3, &["--snapshot-entries", "100"]);
    let first = write_one(cluster.env(), cluster.dir.path(), 0).unwrap();
    harness::traffic::encrypt_often(&cluster, &first.key, &ALL, 600, 4);
    let domains = cluster.node("n2").data_dir.join("domains");
    let domain = fs::read_dir(&domains).unwrap().next().unwrap().unwrap().path();
    let backup = cluster.dir.path().join("backup");
    wait_for("a snapshot", LONG, || {
        fs::read_dir(domain.join("snapshot")).ok()?.find_map(|file| {
            file.ok().filter(|file| file.path().extension().is_some_and(|it| it == "snap"))
        })
    });
    for id in ALL {
        cluster.kill(id);
    }
    copy_tree(&domain, &backup);
    let mut snapshots: Vec<PathBuf> = fs::read_dir(backup.join("snapshot"))
        .unwrap()
        .map(|file| file.unwrap().path())
        .filter(|file| file.extension().is_some_and(|it| it == "snap"))
        .collect();
    snapshots.sort();
    let snapshot = cluster.dir.path().join("a.snap");
    fs::copy(snapshots.last().unwrap(), &snapshot).unwrap();
    for id in ALL {
        fs::remove_dir_all(&cluster.node(id).data_dir).unwrap();
    }

    let audit = backup.join("audit");
    let from = ["--snapshot", snapshot.to_str().unwrap(), "--audit-dir", audit.to_str().unwrap()];
    let stated = inspect(&from).unwrap();
    assert_eq!(stated["last_index"], stated["snapshot_index"], "{stated}");
    assert!(first.log_index < stated["last_index"].as_u64().unwrap(), "{stated}");
    let shares = shares(&cluster, &[1, 3, 5]);
    let refused = json(&mut begin(&from[..2], &cluster.node("n2").config, &shares)).unwrap_err();
    assert!(refused.contains("--audit-dir"), "{refused}");
    json(&mut begin(&from, &cluster.node("n2").config, &shares)).unwrap();
    opened(&mut cluster, "n2", &shares);
    assert_eq!(check_written(&cluster, &[first], u64::MAX), 1);
    check_audit(&cluster, &stated, 1);
    grow(&mut cluster, "n2", &shares);
    check_audit(&cluster, &stated, 3);
}

/// Starts a recovered node and opens it.
fn opened(cluster: &mut Cluster, id: &str, shares: &[PathBuf]) {
    cluster.restart(id);
    let opened = wait_for("the shares to be let in", LONG, || recover(cluster, id, shares).ok());
    assert_eq!(opened["alone"], true, "{opened}");
    cluster.set_endpoints(&[id]);
}
