//! P10: a verified backup and k operator shares rebuild a domain, exactly as of the backup.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use conclave_hsm_faults::softhsm;
use conclave_proto::v1::ListKeysRequest;
use futures::future::join_all;
use serde_json::Value;
use tokio::runtime::Runtime;

use super::backup::{backup, create};
use crate::harness::faults::clock::restart_with_fake_clocks;
use crate::harness::load::{Action, Operation, Response, client, send};
use crate::harness::traffic::add_large_entries;
use crate::harness::{Cluster, LONG, count_from, faults, is_soak_run, json, keys, run, wait_for};

const CLIENTS: usize = 16;

#[test]
#[ignore = "long: sustained load"]
fn each_backup_under_load_restores_exactly_its_writes_under_another_seal() {
    if !softhsm::ready() {
        return;
    }
    let mut cluster = Cluster::start(3);
    let (runtime, dir) = (Runtime::new().unwrap(), cluster.dir.path().join("backups"));
    let first_key = new_key(&cluster);
    // Fill the first segment of the audit log, so that later backups can share the segment.
    add_large_entries(&cluster, &first_key, &["n1", "n2", "n3"], 2_100);

    let (stop, created) = (AtomicBool::new(false), AtomicUsize::new(0));
    let wait_for_keys = |more| {
        let wanted = created.load(Ordering::Relaxed) + more;
        wait_for("new keys", LONG * 10, || {
            (created.load(Ordering::Relaxed) >= wanted).then_some(())
        });
    };
    let (backups, operations) = std::thread::scope(|scope| {
        let clients = (0..CLIENTS).map(|number| write_until(&cluster, number, &stop, &created));
        let load = scope.spawn(|| runtime.block_on(join_all(clients)).concat());
        let _stop_also_on_panic = StopOnDrop(&stop);
        wait_for_keys(count_from("CONCLAVE_BACKUP_KEYS", 50));
        let mut backups = Vec::new();
        for round in 0..count_from("CONCLAVE_BACKUPS", 2) {
            backups.push(create(cluster.cli_at(&format!("n{}", round % 3 + 1)), &dir));
            if round == 0 {
                keys::key(&cluster, &["disable", &first_key]).unwrap();
            }
            wait_for_keys(20);
        }
        stop.store(true, Ordering::Relaxed);
        (backups, load.join().unwrap())
    });
    let segments = std::fs::read_dir(dir.join("audit")).unwrap();
    let first_segments = segments.filter(|file| {
        file.as_ref().unwrap().file_name().to_string_lossy().starts_with("00000001-")
    });
    assert_eq!(first_segments.count(), 1);
    let [first, second] = [0, 1].map(|it| backups[it]["written_bytes"].as_u64().unwrap());
    assert!(second < first, "the second backup is not incremental: {first}, {second}");

    let history = cluster.dir.path().join("history.jsonl");
    run(cluster.cli().args(["audit", "export", "--out"]).arg(&history));
    ["n1", "n2", "n3"].iter().for_each(|id| _ = cluster.kill(id));
    run(backup(cluster.cli(), "verify", &dir).arg("--history").arg(&history));

    // A newer backup and an export both tell what the restore of the first backup undoes.
    let undone = |history: &[&Path]| {
        let mut dry_run = restore_command(&cluster, &dir, &backups[0]);
        dry_run.arg("--dry-run").args(history.iter().flat_map(|it| ["--history".as_ref(), *it]));
        let report = json(&mut dry_run).unwrap();
        let changes = report["undone"]["changes"].as_array().unwrap().iter();
        let change = |it: &Value| {
            let key = it["details"].as_str().unwrap().split(' ').next().unwrap();
            (it["action"].as_str().unwrap().to_owned(), key.to_owned())
        };
        changes.map(change).collect::<BTreeSet<_>>()
    };
    let expected = |until| {
        let keys =
            &keys_until(&operations, until) - &keys_until(&operations, index_of(&backups[0]));
        let created = keys.into_iter().map(|key| ("CreateKey".to_owned(), key));
        created.chain([("DisableKey".to_owned(), first_key.clone())]).collect::<BTreeSet<_>>()
    };
    assert_eq!(undone(&[]), expected(index_of(backups.last().unwrap())));
    assert_eq!(undone(&[&history]), expected(u64::MAX));

    for (round, made) in backups.iter().enumerate() {
        let names = ["a", "b", "c"].map(|letter| format!("{letter}{round}"));
        let ids = names.each_ref().map(String::as_str);
        ids.iter().for_each(|id| cluster.add_spare_node_with_hsm(id));
        let took = restore_into(&mut cluster, ids[0], &dir, made);
        run(&mut cluster.add_command(&ids[1..]));
        cluster.set_endpoints(&ids);
        cluster.open_all(&ids);

        let mut expected = keys_until(&operations, index_of(made));
        expected.insert(first_key.clone());
        println!("restored {} keys in {took:.1?}", expected.len());
        assert!(!is_soak_run() || took < Duration::from_secs(60));
        let joined = cluster.nodes.len() - 1;
        runtime.block_on(check_writes(&cluster, joined, &expected, &operations, index_of(made)));
        let state = keys::key(&cluster, &["describe", &first_key]).unwrap()["state"].clone();
        assert_eq!(state, if round == 0 { "Enabled" } else { "Disabled" });
        let mut verify = cluster.cli();
        verify.args(["--output", "json", "audit", "verify", "--expect"]);
        let verified = json(verify.arg(made["expect"].as_str().unwrap())).unwrap();
        assert_eq!(verified["voters_agreeing"], 3, "{verified}");

        // The restored domain has another history than the later backups.
        if round == 0 {
            let mut export = cluster.cli();
            export.args(["audit", "export", "--out"]).arg(&history);
            assert!(json(&mut export).unwrap_err().contains("an export of another history"));
            std::fs::remove_file(&history).unwrap();
            run(&mut export);
            let mut verify = backup(cluster.cli(), "verify", &dir);
            verify.arg("--history").arg(&history);
            assert_eq!(verify.output().unwrap().status.code(), Some(5));
            run(verify.args(["--backup", made["id"].as_str().unwrap()]));
        }
        ids.iter().for_each(|id| _ = cluster.kill(id));
    }
}

#[test]
fn a_restore_refuses_a_used_data_directory_before_it_asks_for_confirmation() {
    let mut cluster = Cluster::start(1);
    let dir = cluster.dir.path().join("backups");
    let mut restore = restore_command(&cluster, &dir, &create(cluster.cli(), &dir));
    restore.arg("--config").arg(&cluster.node("n1").config);
    let refused = json(&mut restore).unwrap_err();
    assert!(refused.contains("in use"), "{refused}");
    cluster.kill("n1");
    let lock = cluster.node("n1").data_dir.join("lock");
    std::fs::remove_file(&lock).unwrap();
    let mut without_shares = cluster.cli();
    without_shares.args(["backup", "restore"]).arg(&dir);
    without_shares.arg("--config").arg(&cluster.node("n1").config);
    for command in [&mut restore, &mut without_shares] {
        let refused = json(command).unwrap_err();
        assert!(refused.contains("is not empty") && !lock.exists(), "{refused}");
    }
    // A dry run may precede the move of the old directory.
    run(restore.arg("--dry-run"));
}

#[test]
fn a_backup_from_before_new_shares_opens_only_under_its_own_domain_id() {
    let mut cluster = Cluster::start(1);
    let key = new_key(&cluster);
    let dir = cluster.dir.path().join("backups");
    let made = create(cluster.cli(), &dir);
    let (old_shares, old_id) = cluster.deal_operator_shares();
    let refused = json(restore_command(&cluster, &dir, &made).arg("--dry-run")).unwrap_err();
    assert!(refused.contains(made["id"].as_str().unwrap()), "{refused}");
    assert!(
        refused.contains("shares of generation 1") && refused.contains("--backup"),
        "{refused}"
    );
    let refused = json(&mut backup(cluster.cli(), "verify", &dir)).unwrap_err();
    assert!(refused.contains("No valid backup was found for this domain id"), "{refused}");
    let listed = cluster.cli().args(["backup", "list"]).arg(&dir).output().unwrap();
    assert!(String::from_utf8_lossy(&listed.stderr).contains("older than your operator shares"));
    let new_share = cluster.share_file(3);
    let (_, new_id) = cluster.use_operator_shares((old_shares, old_id.clone()));
    cluster.kill("n1");
    std::fs::remove_dir_all(&cluster.node("n1").data_dir).unwrap();
    let config = cluster.node("n1").config.clone();
    let settings = std::fs::read_to_string(&config).unwrap();
    run(restore_command(&cluster, &dir, &made).arg("--yes").arg("--config").arg(&config));

    let finish_under = |cluster: &mut Cluster, id: &str| {
        std::fs::write(&config, format!("domain_id = {id:?}\n{settings}")).unwrap();
        cluster.restart("n1");
        json(&mut cluster.command("recover finish", &[1, 2, 3]))
    };
    let refused = finish_under(&mut cluster, &new_id).unwrap_err();
    assert!(refused.contains("is of later operator shares"), "{refused}");
    let mut mixed = cluster.command("recover finish", &[1, 2]);
    let refused = json(mixed.arg("--share-file").arg(new_share)).unwrap_err();
    assert!(refused.contains("in position 3"), "{refused}");
    cluster.kill("n1");
    finish_under(&mut cluster, &old_id).unwrap();
    assert_eq!(keys::key(&cluster, &["describe", &key]).unwrap()["state"], "Enabled");
}

#[test]
fn a_restored_domain_destroys_no_key_for_a_week() {
    if !faults::ready() {
        return;
    }
    const DAY: i64 = 86_400;
    let mut cluster = Cluster::start(1);
    let clock = restart_with_fake_clocks(&mut cluster).remove(0);
    let [deleted, rotated] = [(); 2].map(|()| new_key(&cluster));
    keys::key(&cluster, &["schedule-deletion", &deleted, "--days", "7"]).unwrap();
    keys::key(&cluster, &["rotation", "enable", &rotated, "--days", "90"]).unwrap();
    let dir = cluster.dir.path().join("backups");
    let made = create(cluster.cli(), &dir);

    cluster.stop_process("n1");
    std::fs::remove_dir_all(&cluster.node("n1").data_dir).unwrap();
    clock.shift(91 * DAY).unwrap();
    restore_into(&mut cluster, "n1", &dir, &made);
    // The scheduler works in the order of the dates, so the deletion has had its turn.
    let describe = |key: &str| keys::key(&cluster, &["describe", key]);
    wait_for("the rotation", LONG, || (describe(&rotated).ok()?["versions"] == 2).then_some(()));
    assert_eq!(describe(&deleted).unwrap()["state"], "PendingDeletion");
    clock.shift(99 * DAY).unwrap();
    cluster.accept_clocks(&["n1"]);
    wait_for("the deletion", LONG, || {
        keys::key(&cluster, &["describe", &deleted]).err().filter(|it| it.contains("not exist"))
    });
}

fn new_key(cluster: &Cluster) -> String {
    keys::key(cluster, &["create"]).unwrap()["arn"].as_str().unwrap().to_owned()
}

struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Creates keys, and encrypts under one key in eight. Every request must succeed.
async fn write_until(
    cluster: &Cluster,
    number: usize,
    stop: &AtomicBool,
    created: &AtomicUsize,
) -> Vec<Operation> {
    let (client, mut operations) = (client(cluster, number, LONG), Vec::new());
    while !stop.load(Ordering::Relaxed) {
        let operation = send(&client, Action::CreateKey).await;
        let Some((_, Response::Key { arn, .. })) = operation.acknowledged() else {
            panic!("{operation:?}");
        };
        if created.fetch_add(1, Ordering::Relaxed).is_multiple_of(8) {
            let encrypt = Action::Encrypt { key: arn.clone(), plaintext: arn.clone().into() };
            operations.push(send(&client, encrypt).await);
        }
        operations.push(operation);
    }
    operations
}

fn index_of(backup: &Value) -> u64 {
    backup["log_index"].as_u64().unwrap()
}

fn keys_until(operations: &[Operation], log_index: u64) -> BTreeSet<String> {
    let created = operations.iter().filter_map(|operation| match operation.acknowledged()? {
        ((index, _), Response::Key { arn, .. }) if index <= log_index => Some(arn.clone()),
        _ => None,
    });
    created.collect()
}

/// Asserts that the node at position `node` has exactly the `expected` keys, decrypts all
/// ciphertexts up to `log_index`, and reuses no revision.
async fn check_writes(
    cluster: &Cluster,
    node: usize,
    expected: &BTreeSet<String>,
    operations: &[Operation],
    log_index: u64,
) {
    let (client, mut found) = (client(cluster, node, LONG), BTreeSet::new());
    let mut request = ListKeysRequest { limit: Some(1_000), ..ListKeysRequest::default() };
    loop {
        let page = client.list_keys(request.clone()).await.unwrap().value;
        found.extend(page.keys.into_iter().map(|key| key.key_arn));
        if !page.truncated {
            break;
        }
        request.marker = page.next_marker.unwrap();
    }
    assert!(found == *expected, "{:?}", &found ^ expected);
    assert!(keys_until(operations, u64::MAX).len() > expected.len(), "no write came later");

    let (newest, mut decrypted) = (operations.iter().filter_map(Operation::revision).max(), 0);
    for operation in operations {
        if let ((index, _), Response::Ciphertext(ciphertext)) = operation.acknowledged().unwrap()
            && index <= log_index
        {
            let key = operation.action.key().unwrap().to_owned();
            let decrypt = Action::Decrypt { key: key.clone(), ciphertext: ciphertext.clone() };
            let decrypt = send(&client, decrypt).await;
            let (revision, plaintext) = decrypt.acknowledged().unwrap();
            assert_eq!(*plaintext, Response::Plaintext(key.into()));
            assert!(Some(revision) > newest);
            decrypted += 1;
        }
    }
    assert!(decrypted > 0);
}

pub(super) fn with_shares(cluster: &Cluster, mut command: Command) -> Command {
    for number in 1..=3 {
        command.arg("--share-file").arg(cluster.share_file(number));
    }
    command
}

pub(super) fn restore_command(cluster: &Cluster, dir: &Path, made: &Value) -> Command {
    let mut restore = with_shares(cluster, backup(cluster.cli(), "restore", dir));
    restore.args(["--backup", made["id"].as_str().unwrap()]);
    restore
}

/// Restores a backup into the running, empty node `id`. Returns the time until the node is open.
pub fn restore_into(cluster: &mut Cluster, id: &str, dir: &Path, made: &Value) -> Duration {
    cluster.kill(id);
    let mut restore = restore_command(cluster, dir, made);
    restore.arg("--config").arg(&cluster.node(id).config);
    let unconfirmed = json(&mut restore).unwrap_err();
    assert!(unconfirmed.contains("give --yes"), "{unconfirmed}");
    let began = Instant::now();
    run(restore.arg("--yes"));
    cluster.restart(id);
    let mut recover = cluster.cli_at(id);
    recover.args(["operator", "recover"]);
    run(&mut with_shares(cluster, recover));
    cluster.set_endpoints(&[id]);
    began.elapsed()
}
