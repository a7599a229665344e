//! A node that has yet to fetch the older audit history, with segments of the real size.

use std::fs;

use conclave_prerequisites::has_programs;

use super::shipping::event;
use super::{assert_fails, audit, auditor, create_key};
use crate::harness::observer::Observer;
use crate::harness::tls::Metrics;
use crate::harness::traffic::{SEGMENT_ENTRIES, add_large_entries, encrypt_often};
use crate::harness::{Cluster, LONG, json, run, wait_for};
use crate::operations::backup::create;

/// The only complete node is removed, so the operators must accept the loss twice.
#[test]
#[ignore = "long: sustained load"]
fn a_partial_node_serves_keys_but_no_history_and_a_loss_needs_consent() {
    if !has_programs(&["promtool"]) {
        return;
    }
    let mut cluster = Cluster::start_with(1, &["--snapshot-entries", "20"]);
    let key = create_key(&cluster);
    add_large_entries(&cluster, &key, &["n1"], SEGMENT_ENTRIES);
    // The newest snapshot must end in the second segment.
    encrypt_often(&cluster, &key, &["n1"], 40, 1);
    cluster.add_spare_node("n2");
    cluster.kill("n2");
    let config = cluster.node("n2").config.clone();
    let settings = fs::read_to_string(&config).unwrap();
    fs::write(&config, format!("{settings}\n[audit]\nfetch_kib_per_second = 16\n")).unwrap();
    cluster.restart("n2");
    let added = String::from_utf8(run(&mut cluster.add_command(&["n2"]))).unwrap();
    assert!(added.contains("n2 has a partial audit history"), "{added}");

    run(cluster.cli_at("n2").args(["key", "create"]));
    let missing = Metrics::of(&cluster, "n2").value("conclave_audit_missing_entries");
    assert!(missing > SEGMENT_ENTRIES / 2);
    let cause = format!("n2 has yet to fetch {missing} older audit entries");
    for line in ["audit list", "audit export --out partial.jsonl", "backup create --to partial"] {
        let mut command = cluster.cli_at("n2");
        command.current_dir(cluster.dir.path()).args(["--timeout", "1"]).args(line.split(' '));
        let output = command.output().unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && stderr.contains(&cause), "{line}: {stderr}");
        assert!(!stderr.contains("running and unsealed"), "{stderr}");
    }
    cluster.set_endpoints(&["n2", "n1"]);
    let listed = auditor(&cluster, "list --action CreateKey");
    assert_eq!(listed["entries"].as_array().unwrap().len(), 2);
    for command in ["status", "doctor"] {
        let text = String::from_utf8(cluster.cli().arg(command).output().unwrap().stdout).unwrap();
        assert!(text.contains("n2 has a partial audit history"), "{text}");
    }
    let mut observer = Observer::new(&cluster);
    observer.add("", r#"AuditHistoryPartial instance="n2""#);
    observer.check_alerts(&cluster, ".*History.*").unwrap();

    let lacks = format!("n2 lacks {missing} entries");
    auditor(&cluster, "export --out all.jsonl");
    assert_fails(audit(&cluster, "operator", "archive --yes --in all.jsonl"), 1, &lacks);
    assert_fails(cluster.command("node remove n1", &[]), 1, &lacks);
    run(&mut cluster.command("node remove n1 --accept-audit-loss", &[]));
    cluster.kill("n1");
    cluster.kill("n2");

    // A partial leader skips no entry for a new target.
    let target = "[[audit.files]]\nname = 'disk'\ndir = 'events'\n";
    fs::write(&config, fs::read_to_string(&config).unwrap() + target).unwrap();
    cluster.restart("n2");
    cluster.unseal("n2");
    let failure = wait_for("shipping to fail", LONG, || {
        cluster.log_of("n2").lines().find(|line| line.contains("cannot ship")).map(str::to_owned)
    });
    assert!(failure.contains("fetch"), "{failure}");
    let events = config.with_file_name("events");
    let first_event = || {
        let files = fs::read_dir(&events).ok()?.map(|file| file.unwrap().path());
        let text = fs::read_to_string(files.min()?).ok()?;
        event(text.split_once('\n')?.0)["additionalEventData"]["index"].as_u64()
    };
    assert_eq!(first_event(), None);
    cluster.kill("n2");

    let loss = format!("would lose the entries 0 to {}", missing - 1);
    let data_dir = cluster.node("n2").data_dir.clone();
    let disk = data_dir.with_file_name("disk");
    fs::rename(&data_dir, &disk).unwrap();
    let begin =
        format!("recover begin --yes --data-dir {} --config {}", disk.display(), config.display());
    assert_fails(cluster.command(&begin, &[1, 2, 3]), 1, &loss);
    assert_fails(cluster.command(&begin, &[1, 2, 3]), 1, "lacks the file 0000000000000001.seg");
    let begun = json(&mut cluster.command(&format!("{begin} --accept-audit-loss"), &[1, 2, 3]));
    assert_eq!(begun.unwrap()["recovered_from"]["lost_audit"]["end"], missing);
    cluster.restart("n2");
    cluster.set_endpoints(&["n2"]);
    run(&mut cluster.command("recover finish", &[1, 2, 3]));

    let verified =
        wait_for("the log", LONG, || json(&mut audit(&cluster, "auditor", "verify")).ok());
    assert_eq!(verified["first"], missing);
    for (action, parameter) in [("RemoveNode", lacks.as_str()), ("RecoverDomain", "lostAuditEnd")] {
        let listed = auditor(&cluster, &format!("list --action {action} --outcome success"));
        assert!(listed.to_string().contains(parameter), "{listed}");
    }
    assert_eq!(wait_for("an event", LONG, first_event), missing);
    create(cluster.cli(), &cluster.dir.path().join("backups"));
}
