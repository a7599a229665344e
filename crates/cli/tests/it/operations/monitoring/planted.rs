//! Plants real problems, one after the other. After each step, `conclave doctor` and the alert
//! rules must name exactly the planted problems. All maximum ages are the defaults.

use std::fs;

use conclave_hsm_faults::control::Faults;
use serde_json::json;

use crate::harness::faults::clock::restart_with_fake_clocks;
use crate::harness::faults::{self, tool};
use crate::harness::observer::{Observer, doctor, problems};
use crate::harness::{Cluster, LONG, run, status_by, wait_for};

/// `CKR_DEVICE_ERROR`.
const DEVICE_ERROR: u64 = 0x30;
const CALENDAR_DUE: &str = r#"CalendarDue account="000000000000""#;

fn configure(cluster: &Cluster, id: &str, section: &str) {
    let config = &cluster.node(id).config;
    fs::write(config, format!("{}\n{section}\n", fs::read_to_string(config).unwrap())).unwrap();
}

fn expect_unproved(observer: &mut Observer, share: usize) {
    let problem = format!("share-not-proved operator share {share}");
    observer.add(&problem, &format!("ShareNotProved share=\"{share}\""));
}

#[test]
#[ignore = "long: a further fault"]
fn lost_operators_hsms_and_backups_are_reported_before_a_restart_needs_them() {
    if !faults::ready() {
        return;
    }
    let mut cluster = Cluster::start_with_hsms(3);
    let hsm_of_n2 = cluster.make_hsm_faulty("n2");
    configure(&cluster, "n2", "[restart_readiness]\ncheck_share_every = \"2s\"");
    configure(&cluster, "n1", "[backup]\nto = \"backups\"\nevery = \"10s\"");
    let clocks = restart_with_fake_clocks(&mut cluster);
    // Its first certificate ends in a month, and the cluster has yet to see the new one.
    run(cluster.cli_as("operator").arg("whoami"));
    let mut observer = Observer::new(&cluster);
    let ways = |observer: &Observer, cluster: &Cluster| {
        observer.wait_exactly(cluster).1["restart_readiness"]["ways"].clone()
    };

    // Init proves no share.
    (1..=5).for_each(|share| expect_unproved(&mut observer, share));
    observer.add("too-few-operators", "TooFewOperators").add("journal-off", "");
    assert_eq!(ways(&observer, &cluster), json!(["hsm"]));

    // The holder of share 5 misses the second round of proofs.
    observer.prove(&cluster, &[1, 2, 3, 4, 5]);
    observer.travel(&mut cluster, &clocks, 60);
    observer.prove(&cluster, &[1, 2, 3, 4]);
    observer.travel(&mut cluster, &clocks, 100);
    observer.prove(&cluster, &[1, 2, 3]);
    observer.remove("share-not-proved", "ShareNotProved").remove("too-few", "TooFew");
    expect_unproved(&mut observer, 5);
    observer.add("", CALENDAR_DUE);
    assert_eq!(ways(&observer, &cluster), json!(["hsm", "operators", "backup"]));

    // The token of n3 vanishes, long before the next regular check. The HSM of n2 stays connected,
    // and fails only to decrypt.
    cluster.tokens("n3").remove_tokens();
    let functions = vec!["C_Decrypt".to_owned()];
    let failing = Faults { functions, fail_always: Some(DEVICE_ERROR), ..Faults::default() };
    hsm_of_n2.set(&failing);
    let travel_with_failing_hsm = |observer: &mut Observer, cluster: &mut Cluster, days| {
        // n2 needs its HSM for the restart.
        hsm_of_n2.set(&Faults::default());
        observer.travel(cluster, &clocks, days);
        hsm_of_n2.set(&failing);
    };
    observer.add("hsm-failed n2", r#"HsmDoesNotUnwrap node="n2""#);
    observer.add("hsm-failed n3", r#"HsmDoesNotUnwrap node="n3""#);
    assert_eq!(ways(&observer, &cluster), json!(["operators", "backup"]));
    assert!(cluster.log_of("n3").contains("could not open after a restart"));

    // k people are left, and the backup job writes nothing any more.
    let backups = cluster.dir.path().join("n1/backups");
    wait_for("a file in place of the backup folder", LONG, || {
        let _ = fs::remove_dir_all(&backups);
        fs::write(&backups, "").ok()
    });
    observer
        .add("backup-old", "BackupOld")
        .add("backup-failing n1", r#"BackupJobFailing instance="n1""#);
    travel_with_failing_hsm(&mut observer, &mut cluster, 160);
    observer.prove(&cluster, &[1, 2]);
    expect_unproved(&mut observer, 4);
    observer.add("share-proof-expiry operator share 3", "");
    for share in 1..=3 {
        observer
            .add("single-loss", &format!("SingleLossFromLockout loss=\"operator share {share}\""));
    }
    assert_eq!(ways(&observer, &cluster), json!(["operators"]));

    // k - 1 people are left, and the cluster still serves.
    travel_with_failing_hsm(&mut observer, &mut cluster, 200);
    observer.prove(&cluster, &[1]);
    expect_unproved(observer.remove("share-proof-expiry", ""), 3);
    observer.remove("single-loss", "SingleLoss").add("no-way-to-reopen", "NoWayToReopen");
    assert_eq!(observer.wait_exactly(&cluster).0, 1);
    let status = String::from_utf8(run(observer.cli(&cluster).arg("status"))).unwrap();
    assert!(status.contains("NO proved way to open again"), "{status}");

    // The HSM of n2 works again, but a restart would miss the PIN file.
    let (pin, pin_elsewhere) =
        (cluster.dir.path().join("n2/hsm/pin"), cluster.dir.path().join("pin"));
    hsm_of_n2.set(&Faults::default());
    let wait_for_n2 = |cluster: &Cluster, state: &str| {
        wait_for(&format!("the share of n2 to be {state}"), LONG, || {
            let status = status_by(&mut observer.cli(cluster))?;
            (status["restart_readiness"]["node_shares"][1]["state"] == state).then_some(())
        });
    };
    wait_for_n2(&cluster, "unwrapped");
    fs::rename(&pin, &pin_elsewhere).unwrap();
    wait_for_n2(&cluster, "hsm-failed");

    // The repair of one HSM brings a way back, and a power cut confirms the report.
    fs::rename(&pin_elsewhere, &pin).unwrap();
    observer.remove("hsm-failed n2", r#"HsmDoesNotUnwrap node="n2""#).remove("no-way", "NoWay");
    observer.add("too-few-operators", "TooFewOperators");
    observer.add("single-loss", r#"SingleLossFromLockout loss="node n1""#);
    observer.add("single-loss", r#"SingleLossFromLockout loss="node n2""#);
    assert_eq!(ways(&observer, &cluster), json!(["hsm"]));
    for id in cluster.names() {
        cluster.kill(&id);
    }
    for (id, clock) in cluster.names().iter().zip(&clocks) {
        cluster.launch(id, &clock.env());
    }
    cluster.open_all(&["n1", "n2"]);
    cluster.wait_state("n3", "sealed");
}

#[test]
#[ignore = "long: a further fault"]
fn doctor_and_the_alerts_name_each_planted_problem() {
    if !faults::ready() {
        return;
    }
    let mut cluster = Cluster::start(3);
    configure(&cluster, "n2", "[restart_readiness]\ncheck_share_every = \"1s\"");
    let _disks = cluster.move_to_disks(&["n1"]);
    let clocks = restart_with_fake_clocks(&mut cluster);
    let mut observer = Observer::new(&cluster);
    observer.prove(&cluster, &[1, 2, 3, 4, 5]);
    observer.add("backup-missing", "BackupOld");
    assert_eq!(observer.wait_exactly(&cluster).0, 0);
    assert_eq!(doctor(cluster.cli(), &["--strict"]).0, 1);
    run(cluster.cli().args(["backup", "create", "--to"]).arg(cluster.dir.path().join("backups")));
    // A healthy cluster has no problem and no alert.
    observer.remove("backup-missing", "BackupOld").wait_exactly(&cluster);
    let before = cluster.dir.path().join("before.json").display().to_string();
    assert_eq!(doctor(cluster.cli(), &["--before", &before]).0, 0);

    // n2 gets a certificate for five days, which is no problem yet.
    let dir = cluster.dir.path().join("n2");
    let mut issue = cluster.cli();
    issue.args(["pki", "issue", "node", "n2", "--host", "127.0.0.1", "--region", "local"]);
    run(issue.args(["--days", "5", "--dir"]).arg(cluster.pki()).arg("--out").arg(&dir));
    fs::rename(dir.join("n2.key"), dir.join("node.key")).unwrap();
    fs::rename(dir.join("n2.pem"), dir.join("node.pem")).unwrap();
    wait_for("the reload", LONG, || cluster.log_of("n2").contains("files replaced").then_some(()));

    // The disk of n1 has 7 % left.
    let mount = cluster.dir.path().join("n1/disk");
    let disk = rustix::fs::statvfs(&mount).unwrap();
    let bytes = (disk.f_bavail - disk.f_blocks * 7 / 100) * disk.f_frsize;
    tool("fallocate", &["-l", &bytes.to_string(), mount.join("filler").to_str().unwrap()]);
    observer.add("disk-nearly-full n1", r#"DiskNearlyFull instance="n1""#);
    assert_eq!(observer.wait_exactly(&cluster).0, 0);
    assert_eq!(doctor(cluster.cli(), &["--after", &before]).0, 1, "a new warning fails a change");

    // Four days pass. The next commit moves the cluster time.
    observer.travel(&mut cluster, &clocks, 4);
    observer.prove(&cluster, &[1]);
    observer
        .add("certificate-expiry n2", r#"CertificateExpiring instance="n2""#)
        .add("", CALENDAR_DUE);
    observer.add("backup-old", "BackupOld").wait_exactly(&cluster);

    clocks[2].shift(4 * 86_400 + 120).unwrap();
    observer.add("clock-wrong n3", r#"ClockWrong instance="n3""#).wait_exactly(&cluster);

    // The share file of n2 vanishes. The advised remedy works.
    let domain = fs::read_dir(dir.join("data/domains")).unwrap().next().unwrap().unwrap();
    fs::remove_file(domain.path().join("shares/1")).unwrap();
    observer.add("share-file-damaged n2", r#"ShareFileDamaged node="n2""#).wait_exactly(&cluster);
    run(cluster.cli().args(["operator", "rotate-root"]));
    observer.remove("share-file", "ShareFile").wait_exactly(&cluster);

    cluster.kill("n3");
    observer.remove("clock-wrong", "ClockWrong");
    observer.add("node-down n3", r#"NodeDown instance="n3""#).add("", "NoSpareVoter");
    assert_eq!(observer.wait_exactly(&cluster).0, 1);

    // After a power cut, only n1 comes back. The sealed node still knows the other problems.
    // A disk learns of a commit only with later entries, so write some before the cut.
    observer.prove(&cluster, &[1, 2, 3]);
    cluster.kill("n2");
    cluster.kill("n1");
    let (code, report) = doctor(cluster.cli(), &["--timeout", "1"]);
    assert_eq!((code, problems(&report)), (6, ["no-quorum".to_owned()].into()));
    cluster.launch("n1", &clocks[0].env());
    observer.remove("certificate-expiry", "CertificateExpiring").remove("", "NoSpareVoter");
    observer.remove("", "BackupOld").remove("", "CalendarDue");
    observer.add("no-quorum", "NoQuorum").add("report-unproven", "");
    observer.add("node-down n2", r#"NodeDown instance="n2""#);
    observer.add("node-sealed n1", r#"NodeSealed instance="n1""#);
    assert_eq!(observer.wait_exactly(&cluster).0, 6);
}
