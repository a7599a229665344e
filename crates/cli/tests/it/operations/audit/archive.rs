//! Archiving with segments of the real size.

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::path::PathBuf;

use serde_json::Value;

use super::{assert_fails, audit, auditor, create_key};
use crate::harness::traffic::{SEGMENT_ENTRIES, add_large_entries, encrypt_often};
use crate::harness::{Cluster, LONG, json, run, wait_for};
use crate::operations::backup::create;
use crate::operations::restore::{restore_command, restore_into};

fn segment(cluster: &Cluster, id: &str, number: u64) -> PathBuf {
    let mut domains = fs::read_dir(cluster.node(id).data_dir.join("domains")).unwrap();
    domains.next().unwrap().unwrap().path().join(format!("audit/{number:016x}.seg"))
}

/// Appends `text` to every configuration, and restarts the running nodes `ids` with `kill -9`.
fn reconfigure(cluster: &mut Cluster, ids: &[&str], text: &str) {
    for node in &cluster.nodes {
        writeln!(OpenOptions::new().append(true).open(&node.config).unwrap(), "\n{text}").unwrap();
    }
    for id in ids {
        cluster.kill(id);
    }
    ids.iter().for_each(|id| cluster.restart(id));
    cluster.open_all(ids);
}

fn archive(cluster: &Cluster, args: &str) -> Value {
    json(&mut audit(cluster, "operator", &format!("archive --yes --in {args}"))).unwrap()
}

#[track_caller]
fn assert_limited(cluster: &Cluster, file: &str, limit: &str) {
    let refused = archive(cluster, file);
    let is_named = refused["limit"].as_str().unwrap().contains(limit);
    assert!(refused["removed"] == 0 && is_named, "{refused}");
}

#[test]
#[ignore = "long: sustained load"]
fn archived_segments_leave_all_nodes_and_the_history_stays_whole() {
    let mut cluster = Cluster::start_with(3, &["--snapshot-entries", "50"]);
    let key = create_key(&cluster);
    cluster.kill("n3");
    auditor(&cluster, "export --out 1.jsonl");
    let backups = cluster.dir.path().join("backups");
    let early = create(cluster.cli(), &backups);
    add_large_entries(&cluster, &key, &["n1", "n2"], SEGMENT_ENTRIES);
    auditor(&cluster, "export --after 1.jsonl --out 2.jsonl");
    auditor(&cluster, "export --after 2.jsonl --out 3.jsonl");

    assert_fails(audit(&cluster, "auditor", "archive --yes --in 1.jsonl"), 1, "AccessDenied");
    assert_fails(audit(&cluster, "operator", "archive --yes --in 3.jsonl"), 1, "earlier exports");
    assert_limited(&cluster, "1.jsonl", "the export ends");
    let refusals = ["n1", "n2"].map(|id| {
        let mut check = cluster.cli_at(id);
        check.args(["--output", "json", "--timeout", "2", "audit", "archive", "--check", "--in"]);
        json(check.arg(cluster.dir.path().join("1.jsonl"))).err().unwrap_or_default()
    });
    assert!(refusals.iter().any(|it| it.contains("is a follower")), "{refusals:?}");
    let all = "1.jsonl 2.jsonl 3.jsonl";
    assert_limited(&cluster, all, "the newest backup ends");
    create(cluster.cli(), &backups);
    assert_limited(&cluster, all, "retention_days_min = 90");

    // A file is in the place of the target's directory.
    let obstacle = cluster.dir.path().join("events");
    fs::write(&obstacle, "").unwrap();
    let settings = format!(
        "[audit]\nretention_days_min = 0\nfiles = [{{ name = 'disk', dir = {obstacle:?} }}]"
    );
    reconfigure(&mut cluster, &["n1", "n2"], &settings);
    assert_limited(&cluster, all, "disk has not acknowledged entry 0");
    let forget = "archive --yes --in 1.jsonl --forget-target disk";
    assert_fails(audit(&cluster, "operator", forget), 1, "still in the configuration");
    fs::remove_file(&obstacle).unwrap();
    wait_for("the target to catch up", LONG, || {
        let status = auditor(&cluster, "status");
        (status["targets"][0]["lag"].as_u64()? < 10).then_some(())
    });
    let first = archive(&cluster, all)["first"].as_u64().unwrap();
    assert!(first > SEGMENT_ENTRIES / 2);

    // One node crashes before or during its removal. Another node lacks the archived entries.
    cluster.kill("n1");
    for id in ["n1", "n3"] {
        cluster.restart(id);
        cluster.unseal(id);
    }
    for id in ["n1", "n2", "n3"] {
        let is_gone = || (!segment(&cluster, id, 1).exists()).then_some(());
        wait_for("the removal of the segment", LONG, is_gone);
    }
    let verified = auditor(&cluster, "verify");
    assert_eq!((&verified["first"], &verified["voters_agreeing"]), (&first.into(), &3.into()));
    let listed = auditor(&cluster, "list --action ArchiveAudit --outcome success --limit 1");
    let parameters = listed["entries"][0]["parameters"].to_string();
    assert!(parameters.contains(&format!(r#""{first}""#)) && parameters.contains("3.jsonl"));
    let listed = auditor(&cluster, "list --action Encrypt");
    assert_eq!(listed["entries"][0]["index"], first);
    let warning = format!("the entries before {first} are archived");
    assert!(listed["warnings"].to_string().contains(&warning), "{}", listed["warnings"]);

    assert_eq!(auditor(&cluster, "export --out later.jsonl")["first"], first);
    assert_eq!(auditor(&cluster, &format!("verify --in {all} later.jsonl"))["first"], 0);
    assert_fails(audit(&cluster, "auditor", "verify --in later.jsonl"), 5, "are missing");
    assert_fails(audit(&cluster, "auditor", "export --after 1.jsonl --out x"), 1, "are archived");
    assert_fails(audit(&cluster, "auditor", "receipt --index 1 --out x"), 1, "archived entry");
    auditor(&cluster, "receipt --index 1 --in 1.jsonl --out archived-receipt");
    auditor(&cluster, &format!("receipt --index {first} --out kept-receipt"));

    let late = create(cluster.cli(), &backups);

    // An attacker cannot pass off a deletion as an archiving.
    cluster.kill("n3");
    fs::remove_file(segment(&cluster, "n3", 2)).unwrap();
    cluster.launch("n3", &[]);
    wait_for("the refusal to start", LONG, || {
        cluster.log_of("n3").find("does not match the chain")
    });

    // A backup from before the archiving stays valid, and a later backup has the kept history.
    ["n1", "n2"].iter().for_each(|id| _ = cluster.kill(id));
    run(restore_command(&cluster, &backups, &early).arg("--dry-run"));
    cluster.add_spare_node("r1");
    restore_into(&mut cluster, "r1", &backups, &late);
    auditor(&cluster, "export --out restored.jsonl");
    assert_eq!(auditor(&cluster, &format!("verify --in {all} restored.jsonl"))["first"], 0);
}

const NO_RETENTION: &str = "[audit]\nretention_days_min = 0";

/// Exports the log, and waits until that export would let entries leave the nodes.
fn export_for_trim(cluster: &Cluster, file: &str) {
    auditor(cluster, &format!("export --out {file}"));
    wait_for("a segment that can leave", LONG, || {
        let plan = json(&mut audit(cluster, "operator", &format!("archive --check --in {file}")));
        (plan.ok()?["removable_end"].as_u64()? > 0).then_some(())
    });
}

#[track_caller]
fn assert_untrimmed(cluster: &Cluster, id: &str) {
    assert_eq!(auditor(cluster, "verify")["first"], 0);
    assert!(segment(cluster, id, 1).exists());
}

#[test]
#[ignore = "long: a further fault"]
fn an_export_of_another_domain_lets_no_entry_leave() {
    let [mut cluster, other] = [1, 1].map(Cluster::start);
    reconfigure(&mut cluster, &["n1"], NO_RETENTION);
    add_large_entries(&cluster, &create_key(&cluster), &["n1"], SEGMENT_ENTRIES);
    export_for_trim(&cluster, "own.jsonl");
    // The foreign export is long enough to cover the full segment.
    encrypt_often(&other, &create_key(&other), &["n1"], SEGMENT_ENTRIES + 50, 16);
    auditor(&other, "export --out foreign.jsonl");

    // With the other domain's audit key, the command itself finds no fault in the file.
    let mut foreign = audit(&cluster, "operator", "archive --yes --in");
    foreign.arg(other.dir.path().join("foreign.jsonl"));
    foreign.env("CONCLAVE_AUDIT_KEY", &other.env()["CONCLAVE_AUDIT_KEY"]);
    assert_fails(foreign, 1, "the export is not from this domain");
    assert_untrimmed(&cluster, "n1");
}

#[test]
#[ignore = "long: a further fault"]
fn an_export_of_the_history_before_a_restore_lets_no_entry_leave() {
    let mut cluster = Cluster::start(1);
    add_large_entries(&cluster, &create_key(&cluster), &["n1"], SEGMENT_ENTRIES);
    let backups = cluster.dir.path().join("backups");
    let made = create(cluster.cli(), &backups);
    // The restore undoes this entry, so the two histories differ.
    create_key(&cluster);
    auditor(&cluster, "export --out lost.jsonl");
    cluster.kill("n1");
    cluster.add_spare_node("r1");
    reconfigure(&mut cluster, &[], NO_RETENTION);
    restore_into(&mut cluster, "r1", &backups, &made);
    create(cluster.cli(), &backups);
    export_for_trim(&cluster, "own.jsonl");

    let lost = audit(&cluster, "operator", "archive --yes --in lost.jsonl");
    assert_fails(lost, 1, "the export is from another history");
    assert_untrimmed(&cluster, "r1");
}

#[test]
#[ignore = "long: a further fault"]
fn without_an_archive_or_an_export_a_retired_target_is_not_forgotten() {
    let mut cluster = Cluster::start(1);
    let config = cluster.node("n1").config.clone();
    let without_target = fs::read_to_string(&config).unwrap();
    let events = cluster.dir.path().join("events");
    let settings = format!("[audit]\nfiles = [{{ name = 'disk', dir = {events:?} }}]");
    reconfigure(&mut cluster, &["n1"], &settings);
    wait_for("the target to acknowledge entries", LONG, || {
        (auditor(&cluster, "status")["targets"][0]["acknowledged"].as_u64()? > 0).then_some(())
    });
    fs::write(&config, without_target).unwrap();
    reconfigure(&mut cluster, &["n1"], NO_RETENTION);
    add_large_entries(&cluster, &create_key(&cluster), &["n1"], SEGMENT_ENTRIES);

    let forget = audit(&cluster, "operator", "archive --yes --forget-target disk");
    assert_fails(forget, 1, "a target is forgotten only together with an export");
    auditor(&cluster, "export --out own.jsonl");
    assert_limited(&cluster, "own.jsonl", "the target disk is not in the leader's configuration");
    assert_untrimmed(&cluster, "n1");
}
