//! Backups are verified, scheduled and authorized. `restore` tests their content.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use conclave_audit::segment::{Reader, encode_frame, encode_header};
use conclave_hsm_faults::softhsm;
use conclave_proto::record::VerifiedBackup;
use conclave_proto::v1::{
    BackupManifest, CreateBackupRequest, ReadSegmentRequest, RecordBackupRequest,
    SignedBackupManifest,
};
use prost::Message;
use serde_json::Value;

use super::restore::{restore_command, restore_into, with_shares};
use crate::harness::files::{copy_tree, read_tree};
use crate::harness::load::client_as;
use crate::harness::{Cluster, LONG, json, keys, run, wait_for};

/// `conclave backup VERB DIR`, with JSON output.
pub(super) fn backup(mut cli: Command, verb: &str, dir: &Path) -> Command {
    cli.args(["--output", "json", "backup", verb]).args((verb == "create").then_some("--to"));
    cli.arg(dir);
    cli
}

pub(super) fn create(cli: Command, dir: &Path) -> Value {
    json(&mut backup(cli, "create", dir)).unwrap()
}

#[test]
fn verify_and_restore_name_each_defect() {
    let [cluster, other] = [1, 1].map(Cluster::start);
    let (dir, foreign) = (cluster.dir.path().join("backups"), other.dir.path().join("backups"));
    let made = create(cluster.cli(), &dir);
    create(other.cli(), &foreign);
    let check = |damage: &dyn Fn(&Path), reason: &str| {
        let copy = tempfile::tempdir().unwrap();
        let copy = copy.path().join("copy");
        copy_tree(&dir, &copy);
        run(&mut backup(cluster.cli(), "verify", &copy));
        damage(&copy);
        let mut restore = with_shares(&cluster, backup(cluster.cli(), "restore", &copy));
        restore.arg("--dry-run");
        for mut command in [backup(cluster.cli(), "verify", &copy), restore] {
            let output = command.output().unwrap();
            let error = String::from_utf8(output.stderr).unwrap();
            assert!(output.status.code() == Some(5) && error.contains(reason), "{reason}: {error}");
        }
    };
    for folder in ["backups", "snapshots", "audit"] {
        check(&|dir| edit(dir, folder, Vec::clear), "is empty");
        check(&|dir| edit(dir, folder, |file| file.truncate(file.len() / 2)), "truncated");
        check(&|dir| edit(dir, folder, |file| file[60] ^= 1), "altered");
        check(&|dir| edit(dir, folder, |file| file.push(0)), "altered");
    }
    for folder in ["snapshots", "audit"] {
        check(&|dir| fs::remove_file(only_file(dir, folder)).unwrap(), "is missing");
        // Even root cannot read a link to itself.
        let make_unreadable = |dir: &Path| {
            let file = only_file(dir, folder);
            fs::remove_file(&file).unwrap();
            std::os::unix::fs::symlink(&file, &file).unwrap();
        };
        check(&make_unreadable, "is unreadable");
    }
    check(&|dir| fs::remove_dir_all(dir.join("backups")).unwrap(), "contains no backup");
    // An attacker computes the checksums again.
    check(&|dir| edit(dir, "audit", forge_segment), "hash mismatch");
    let forge = |file: &mut Vec<u8>| forge_manifest(file, |it| it.snapshot_bytes += 1);
    check(&|dir| edit(dir, "backups", forge), "the signature is invalid");

    let error = json(&mut backup(cluster.cli(), "verify", &foreign)).unwrap_err();
    assert!(error.contains("is foreign"), "{error}");
    run(backup(cluster.cli(), "create", &foreign).args(["--keep", "1"]));
    assert_eq!(read_tree(&foreign.join("snapshots")).len(), 2, "the foreign backup must stay");
    let error = json(restore_command(&other, &dir, &made).arg("--dry-run")).unwrap_err();
    assert!(error.contains("is foreign"), "{error}");
    let mut too_few = backup(cluster.cli(), "restore", &dir);
    too_few.args(["--dry-run", "--share-file"]).arg(cluster.share_file(1));
    assert!(json(&mut too_few).unwrap_err().contains("the threshold is 3"));
}

#[test]
fn planted_files_stop_no_backup_and_displace_no_valid_backup() {
    let cluster = Cluster::start(1);
    let [dir, other, linked] = ["backups", "other", "linked"].map(|it| cluster.dir.path().join(it));
    let keep = |count: &str| json(backup(cluster.cli(), "create", &dir).args(["--keep", count]));
    let first = create(cluster.cli(), &dir);
    // A real manifest without its data, and files that are no manifests at all.
    create(cluster.cli(), &other);
    let manifest = only_file(&other, "backups");
    fs::copy(&manifest, dir.join("backups").join(manifest.file_name().unwrap())).unwrap();
    fs::write(dir.join("backups/20200101T000000Z-1.manifest"), "junk").unwrap();
    run(Command::new("mkfifo").arg(dir.join("backups/29990101T000000Z-1.manifest")));
    for folder in ["backups", "snapshots", "audit"] {
        fs::write(dir.join(folder).join("odd\u{1}"), "").unwrap();
        std::os::unix::fs::symlink(".", dir.join(folder).join("loop")).unwrap();
    }
    assert_eq!(keep("2").unwrap()["deleted"], serde_json::json!([]));
    run(restore_command(&cluster, &dir, &first).arg("--dry-run"));
    assert_eq!(keep("1").unwrap()["deleted"].as_array().unwrap().len(), 3);
    let snapshots = fs::read_dir(dir.join("snapshots")).unwrap().map(|it| it.unwrap().path());
    assert_eq!(snapshots.filter(|it| it.extension() == Some("snap".as_ref())).count(), 1);

    let before = read_tree(&other);
    fs::create_dir(&linked).unwrap();
    std::os::unix::fs::symlink(other.join("audit"), linked.join("audit")).unwrap();
    let error = json(&mut backup(cluster.cli(), "create", &linked)).unwrap_err();
    assert!(error.contains("audit is a link") && read_tree(&other) == before, "{error}");
}

#[test]
fn only_an_operator_reads_or_records_backups() {
    let cluster = Cluster::start(1);
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let record = |time_ms| RecordBackupRequest {
            backup: Some(VerifiedBackup { time_ms, ..VerifiedBackup::default() }),
            failure: String::new(),
        };
        let segment = |end| ReadSegmentRequest { number: 1, end };
        let auditor = client_as(&cluster, "auditor", 0, LONG);
        let operator = client_as(&cluster, "operator", 0, LONG);
        let refusals = [
            auditor.create_backup(CreateBackupRequest {}).await.unwrap_err(),
            auditor.read_backup_segment(segment(1)).await.unwrap_err(),
            auditor.record_backup(record(0)).await.unwrap_err(),
            operator.read_backup_segment(segment(u64::MAX)).await.unwrap_err(),
            operator.record_backup(record(u64::MAX)).await.unwrap_err(),
        ];
        let (denied, invalid) = ("AccessDeniedException", "ValidationException");
        assert_eq!(
            refusals.each_ref().map(|it| it.name()),
            [denied, denied, denied, invalid, invalid]
        );
    });
    let mut list = cluster.cli();
    list.args(["--output", "json", "audit", "list", "--action", "CreateBackup"]);
    let denials = String::from_utf8(run(list.args(["--outcome", "denied"]))).unwrap();
    assert_eq!(denials.matches(r#""principal":"auditor""#).count(), 3, "{denials}");
}

#[test]
fn the_job_keeps_the_newest_backups_and_follows_new_operator_shares() {
    if !softhsm::ready() {
        return;
    }
    let mut cluster = Cluster::start_with_hsms(1);
    let dir = cluster.dir.path().join("backups");
    let key = keys::key(&cluster, &["create"]).unwrap()["arn"].as_str().unwrap().to_owned();
    let oldest = create(cluster.cli(), &dir);
    // Planted manifests from the future must neither stop the job nor displace real backups.
    let mut planted = fs::read(only_file(&dir, "backups")).unwrap();
    forge_manifest(&mut planted, |manifest| manifest.log_index = 1 << 50);
    let time = oldest["id"].as_str().unwrap().split('-').next().unwrap();
    fs::write(dir.join(format!("backups/{time}-{}.manifest", 1_u64 << 50)), &planted).unwrap();
    fs::write(dir.join("snapshots/notes.txt"), "not a backup").unwrap();

    let config = fs::read_to_string(&cluster.node("n1").config).unwrap();
    let schedule = |cluster: &mut Cluster, every: &str| {
        cluster.terminate("n1");
        let section = format!("\n[backup]\nto = {dir:?}\nevery = {every:?}\nkeep = 2\n");
        fs::write(&cluster.node("n1").config, config.clone() + &section).unwrap();
        cluster.restart("n1");
        cluster.wait_state("n1", "open");
    };
    let valid = |cluster: &Cluster| {
        let listed = json(&mut backup(cluster.cli(), "list", &dir)).unwrap();
        let backups = listed["backups"].as_array().unwrap().iter();
        backups.filter(|it| it["signature"] == "valid").cloned().collect::<Vec<_>>()
    };
    schedule(&mut cluster, "1s");
    wait_for("the oldest backup to be deleted", LONG, || {
        (valid(&cluster)[0]["id"] != oldest["id"]).then_some(())
    });

    // Backups for the old shares are useless without these shares, so a new backup is due at once.
    schedule(&mut cluster, "1day");
    let old_shares = [1, 2, 3].map(|number| cluster.share_file(number));
    let new_shares = cluster.dir.path().join("new-shares");
    let mut deal = cluster.cli();
    deal.args(["operator", "deal", "--shares", "3-of-5", "--shares-out"]).arg(&new_shares);
    old_shares.iter().for_each(|share| _ = deal.arg("--share-file").arg(share));
    run(&mut deal);
    let newest = wait_for("a backup for the new shares, and the retention", LONG, || {
        let [_, newest] = <[Value; 2]>::try_from(valid(&cluster)).ok()?;
        // The planted manifest keeps the snapshot of the oldest backup.
        let is_pruned = read_tree(&dir.join("snapshots")).len() <= 2 + 1 + 1 + 1;
        (newest["operator_generation"] == 2 && is_pruned).then_some(newest)
    });
    assert!(dir.join("snapshots/notes.txt").exists());
    let new_domain = fs::read_to_string(new_shares.join("domain-id")).unwrap();
    for made in valid(&cluster) {
        let mut verify = backup(cluster.cli(), "verify", &dir);
        verify.env("CONCLAVE_DOMAIN", new_domain.trim());
        let verified = json(verify.args(["--backup", made["id"].as_str().unwrap()])).unwrap();
        let is_older = verified["signed_before_domain_id"][0] == made["id"];
        assert_eq!(is_older, made["operator_generation"] == 1);
    }
    let error = json(restore_command(&cluster, &dir, &newest).arg("--dry-run")).unwrap_err();
    assert!(error.contains("generation"), "{error}");

    // The backup of a node with an HSM restores into a node without an HSM.
    cluster.kill("n1");
    for (number, old) in (1..).zip(old_shares) {
        fs::copy(new_shares.join(format!("operator-share-{number}")), old).unwrap();
    }
    cluster.add_spare_node("r1");
    restore_into(&mut cluster, "r1", &dir, &newest);
    assert_eq!(keys::key(&cluster, &["describe", &key]).unwrap()["state"], "Enabled");
}

fn only_file(dir: &Path, folder: &str) -> PathBuf {
    let [file] = Vec::from_iter(read_tree(&dir.join(folder)).into_keys()).try_into().unwrap();
    file
}

fn edit(dir: &Path, folder: &str, change: impl FnOnce(&mut Vec<u8>)) {
    let path = only_file(dir, folder);
    let mut file = fs::read(&path).unwrap();
    change(&mut file);
    fs::write(path, file).unwrap();
}

/// Changes the time of every entry, with valid checksums.
fn forge_segment(file: &mut Vec<u8>) {
    let (header, mut frames) = Reader::open(file).unwrap();
    let mut forged = encode_header(&header).to_vec();
    while let Some(mut frame) = frames.next_frame().unwrap() {
        frame.chain_entry.time_ms += 1;
        forged.extend(encode_frame(&frame.chain_entry));
    }
    *file = forged;
}

fn forge_manifest(file: &mut Vec<u8>, change: impl FnOnce(&mut BackupManifest)) {
    let mut signed = SignedBackupManifest::decode(file.as_slice()).unwrap();
    let mut manifest = BackupManifest::decode(signed.manifest.as_slice()).unwrap();
    change(&mut manifest);
    signed.manifest = manifest.encode_to_vec();
    *file = signed.encode_to_vec();
}
