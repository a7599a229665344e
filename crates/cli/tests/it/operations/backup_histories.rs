//! After a recovery, the old group and the recovered domain write backups into one repository.

use std::fs;
use std::path::Path;

use conclave_backup::{Location, Repository, encode_manifest};
use conclave_history::open_backup;
use conclave_proto::record::VerifiedBackup;
use conclave_proto::v1::{BackupManifest, RecordBackupRequest, SignedBackupManifest};
use prost::Message;
use serde_json::{Value, json};
use tokio::runtime::Runtime;
use zeroize::Zeroizing;

use super::backup::{backup, create};
use super::restore::{restore_command, restore_into, with_shares};
use crate::harness::load::client_as;
use crate::harness::{Cluster, LONG, json, keys, run, wait_for};

#[test]
#[ignore = "long: processor time"]
fn the_history_of_the_last_recovery_counts_whichever_group_writes_last() {
    let mut cluster = Cluster::start(1);
    let dir = cluster.dir.path().join("backups");
    let first = create(cluster.cli(), &dir);
    let common = create(cluster.cli(), &dir);
    let abandoned_key = new_key(&cluster);
    let abandoned = create(cluster.cli(), &dir);
    cluster.kill("n1");
    cluster.add_spare_node("r1");
    restore_into(&mut cluster, "r1", &dir, &common);
    assert_no_backup_counts(&cluster, &dir, &abandoned);

    // Retention counts the common backup, and neither counts nor deletes the abandoned backup.
    let later_key = new_key(&cluster);
    let recovered = create_and_keep(&cluster, &dir, "2").unwrap();
    assert_eq!(recovered["deleted"], json!([first["id"]]));
    assert_eq!(backup_state(&cluster), "fresh");
    let report = dry_run(&cluster, &dir, &common);
    assert!(undoes(&report, &abandoned_key) && undoes(&report, &later_key), "{report}");
    assert_eq!(report["undone"]["histories"], 2);

    // The old group returns. It writes the later backups, and deletes nothing.
    cluster.kill("r1");
    cluster.restart("n1");
    cluster.set_endpoints(&["n1"]);
    cluster.unseal("n1");
    let error = create_and_keep(&cluster, &dir, "1").unwrap_err();
    assert!(error.contains("this cluster is an old group"), "{error}");
    let last = create(cluster.cli(), &dir);
    assert_eq!(last["superseded_by"], recovered["id"]);
    cluster.kill("n1");
    assert_is_preferred(&cluster, &dir, &recovered, 4);
    remove_recovery_time(&cluster, &dir, &recovered);
    assert_is_preferred(&cluster, &dir, &recovered, 4);

    // Operators choose the abandoned history, and learn what they give up.
    let report = dry_run(&cluster, &dir, &last);
    assert_eq!(report["backup"]["superseded_by"], recovered["id"]);
    assert!(undoes(&report, &later_key) && !undoes(&report, &abandoned_key), "{report}");
    cluster.add_spare_node("r2");
    let config = cluster.node("r2").config.clone();
    let schedule = format!("\n[backup]\nto = {dir:?}\nevery = \"1day\"\nkeep = 1\n");
    fs::write(&config, fs::read_to_string(&config).unwrap() + &schedule).unwrap();
    restore_into(&mut cluster, "r2", &dir, &last);
    // The recent backups do not delay the job. Only the backup of the sibling history stays.
    let [sibling, newest] = wait_for("a scheduled backup, and its retention", LONG, || {
        <[Value; 2]>::try_from(list(&cluster, &dir)).ok().filter(|[_, it]| it["node"] == "r2")
    });
    assert_eq!(sibling["id"], recovered["id"]);
    assert_is_preferred(&cluster, &dir, &newest, 1);
}

/// Asserts that the restored node r1 relies on no backup from before its recovery.
fn assert_no_backup_counts(cluster: &Cluster, dir: &Path, abandoned: &Value) {
    let log_index = abandoned["log_index"].as_u64().unwrap();
    let backup = Some(VerifiedBackup { log_index, ..VerifiedBackup::default() });
    let request = RecordBackupRequest { backup, failure: String::new() };
    let refusal = Runtime::new().unwrap().block_on(async {
        client_as(cluster, "operator", 1, LONG).record_backup(request).await.unwrap_err()
    });
    assert!(refusal.to_string().contains("not of the history"), "{refusal}");
    let state = backup_state(cluster);
    assert!(state.contains("recovery"), "{state}");
    let mut drill = cluster.cli();
    drill.args(["--output", "json", "drill", "restore", "--check", "--from"]).arg(dir);
    let error = json(&mut with_shares(cluster, drill)).unwrap_err();
    assert!(error.contains("another history than the live cluster"), "{error}");

    // The repository has no trace of the recovery yet, but a client that has seen it warns.
    let seen = cluster.dir.path().join("recovery-file");
    run(cluster.cli().args(["key", "list", "--recovery-file"]).arg(&seen));
    let mut restore = cluster.cli();
    restore.args(["backup", "restore", "--dry-run", "--recovery-file"]).arg(&seen).arg(dir);
    let report = String::from_utf8(run(&mut with_shares(cluster, restore))).unwrap();
    assert!(report.contains("is of an earlier history"), "{report}");
}

/// Asserts that all commands prefer `preferred` to the `superseded` other backups, and say so.
#[track_caller]
fn assert_is_preferred(cluster: &Cluster, dir: &Path, preferred: &Value, superseded: usize) {
    let mut listed = list(cluster, dir);
    let last = listed.pop().unwrap();
    assert_eq!(last["id"], preferred["id"]);
    assert!(last["recovery_ms"].as_u64() > Some(0) && last["superseded_by"].is_null(), "{last}");
    let by: Vec<_> = listed.iter().map(|it| &it["superseded_by"]).collect();
    assert_eq!(by, vec![&preferred["id"]; superseded]);

    let command = |verb: &str| {
        let mut command = cluster.cli();
        command.args(["backup", verb]).arg(dir);
        command
    };
    let mut restore = with_shares(cluster, command("restore"));
    restore.arg("--dry-run");
    let texts = [command("list"), command("verify"), restore]
        .map(|mut command| String::from_utf8(run(&mut command)).unwrap());
    assert!(texts.iter().all(|text| text.contains("more than one history")), "{texts:?}");
    let restored = texts[2].lines().next().unwrap();
    assert!(restored.ends_with(preferred["id"].as_str().unwrap()), "{restored}");
}

/// Signs the manifest again as version 0.4 writes it, without the recovery time.
fn remove_recovery_time(cluster: &Cluster, dir: &Path, made: &Value) {
    let id = made["id"].as_str().unwrap();
    let repository = Repository::open(&Location::Folder(dir.to_owned())).unwrap();
    let shares = [1, 2, 3]
        .map(|number| Zeroizing::new(fs::read_to_string(cluster.share_file(number)).unwrap()));
    let keyring = Runtime::new().unwrap().block_on(async {
        let signed = repository.manifest(id).await.unwrap();
        let snapshot = repository.download_snapshot(signed.unauthenticated()).await.unwrap();
        open_backup(&signed, &snapshot.keys, &shares).unwrap()
    });
    let path = dir.join(format!("backups/{id}.manifest"));
    let signed = SignedBackupManifest::decode(&*fs::read(&path).unwrap()).unwrap();
    let mut manifest = BackupManifest::decode(&*signed.manifest).unwrap();
    assert_eq!(manifest.recovery_ms.take(), made["recovery_ms"].as_u64());
    let file = encode_manifest(&manifest, |message| keyring.identity_key().sign(message));
    fs::write(path, file).unwrap();
}

fn new_key(cluster: &Cluster) -> String {
    keys::key(cluster, &["create"]).unwrap()["arn"].as_str().unwrap().to_owned()
}

fn create_and_keep(cluster: &Cluster, dir: &Path, count: &str) -> Result<Value, String> {
    json(backup(cluster.cli(), "create", dir).args(["--keep", count]))
}

fn list(cluster: &Cluster, dir: &Path) -> Vec<Value> {
    json(&mut backup(cluster.cli(), "list", dir)).unwrap()["backups"].as_array().unwrap().clone()
}

fn dry_run(cluster: &Cluster, dir: &Path, made: &Value) -> Value {
    json(restore_command(cluster, dir, made).arg("--dry-run")).unwrap()
}

fn undoes(report: &Value, key: &str) -> bool {
    report["undone"]["changes"].to_string().contains(key)
}

fn backup_state(cluster: &Cluster) -> String {
    let status = wait_for("the status", LONG, || cluster.status());
    status["restart_readiness"]["backup"].as_str().unwrap().to_owned()
}
