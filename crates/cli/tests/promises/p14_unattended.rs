//! A neighbour that fails stops only the calls that need it. `it/neighbours` has every neighbour.

use conclave_s3_mock::{Response, Store};

use crate::harness::journal::Site;
use crate::harness::observer::{doctor, problems, scrape};
use crate::harness::{LONG, json, run_with_input, wait_for};

#[test]
fn without_the_store_old_keys_work_new_ones_wait_and_doctor_names_the_cause() {
    let store = Store::start();
    let mut site = Site::with_bucket(1, &store);
    let old = site.create_keys(2);
    site.turn_on("require");
    let old_versions = site.assert_decrypts(&old);

    store.bucket().set_rule(|_| Some(Response::error(503, "ServiceUnavailable")));
    // The calls wait some seconds for the journal, and so run side by side.
    let (during, created, rotated) = std::thread::scope(|scope| {
        let created = scope.spawn(|| site.call("key create --alias new"));
        let rotated = scope.spawn(|| site.text(&format!("key rotate {}", old[0].key)));
        site.rotate(&old[1..]);
        let (created, rotated) = (created.join().unwrap(), rotated.join().unwrap());
        (site.encrypt_again(&old), created, rotated)
    });
    assert_eq!(site.assert_decrypts(&during), old_versions);
    assert_eq!(created["state"], "Creating");
    let enabled = site.text("key enable alias/new");
    assert!(enabled.contains("Creating"), "{enabled}");
    let rotation = site.text(&format!("key rotation status {}", old[0].key));
    for text in [rotated, enabled, rotation, site.text("key describe alias/new")] {
        assert!(text.contains("key journal") && text.contains("backup journal status"), "{text}");
    }
    let encrypt = |site: &Site| {
        run_with_input(site.cluster.cli().args(["encrypt", "--key", "alias/new"]), b"new")
    };
    let refusal = String::from_utf8(encrypt(&site).stderr).unwrap();
    assert!(refusal.contains("KMSInvalidStateException"), "{refusal}");

    let (code, report) = wait_for("doctor to name the journal", LONG, || {
        let (code, report) = doctor(site.cluster.cli(), &[]);
        problems(&report).contains("journal-failing journal").then_some((code, report))
    });
    let mut found = report["problems"].as_array().unwrap().iter();
    let failing = found.find(|problem| problem["code"] == "journal-failing").unwrap();
    assert!(failing["message"].as_str().unwrap().contains("repository"), "{failing}");
    assert_eq!(code, 1);
    let status = site.call("backup journal status");
    assert_eq!(status["waiting_keys"], old.len() + 1);
    assert_eq!(status["problems"][0]["code"], "journal-failing");
    let metrics = scrape(&site.cluster, "n1").unwrap();
    let waiting = format!("\nconclave_backup_journal_waiting_keys {}\n", old.len() + 1);
    assert!(metrics.contains(&waiting), "{metrics}");
    assert!(!metrics.contains("\nconclave_backup_journal_oldest_waiting_seconds 0\n"), "{metrics}");

    // A revocation takes effect without the store, and says that it is unsaved.
    assert_eq!(site.call(&format!("key disable {}", old[0].key))["unsaved"], true);
    assert_eq!(site.states(&old[..1]), ["Disabled"]);
    site.assert_decrypts(&old);
    assert!(status["restorable_until"].is_string());
    assert_eq!(site.call("backup journal status")["restorable_until"], status["restorable_until"]);
    assert_eq!(report["restart_readiness"]["restorable_until"], status["restorable_until"]);
    let gauge =
        metrics.split_once("\nconclave_backup_restorable_until_timestamp_seconds ").unwrap().1;
    let seconds: u64 = gauge.lines().next().unwrap().parse().unwrap();
    assert_eq!(status["restorable_until"], conclave_analysis::text::utc(seconds * 1_000));

    store.bucket().set_rule(|_| None);
    site.wait_until_saved();
    let new = encrypt(&site);
    let after = site.encrypt_again(&old);
    assert!(site.assert_decrypts(&after).is_disjoint(&old_versions));
    // The newest backup lacks these versions, which is no problem with the journal.
    wait_for("doctor to find no fault with the backups", LONG, || {
        let found = problems(&doctor(site.cluster.cli(), &[]).1);
        let is_about_backups = |it: &String| it.starts_with("backup") || it.starts_with("journal");
        (!found.iter().any(is_about_backups)).then_some(())
    });

    site.destroy();
    assert_eq!(site.restore(&[])["journal"]["mode"], "require");
    site.assert_decrypts(&[old.clone(), during, after].concat());
    assert_eq!(run_with_input(site.cluster.cli().arg("decrypt"), &new.stdout).stdout, b"new");

    // Only an operator changes the mode, and needs no store to lower it.
    site.wait_until_saved();
    let before = site.assert_decrypts(&site.encrypt_again(&old));
    store.bucket().set_rule(|_| Some(Response::error(503, "ServiceUnavailable")));
    std::thread::scope(|scope| {
        scope.spawn(|| site.rotate(&old));
        wait_for("the rotations to wait", LONG, || {
            (site.call("backup journal status")["blocked_keys"] == old.len()).then_some(())
        });
        assert_eq!(site.assert_decrypts(&site.encrypt_again(&old)), before);
        let mut as_user = site.cluster.cli_as("key-administrator");
        let denial = json(as_user.args(["backup", "journal", "set", "off"])).unwrap_err();
        assert!(denial.contains("conclave:SetBackupJournal"), "{denial}");
        site.call("backup journal set follow");
    });
    wait_for("the waiting versions to become current", LONG, || {
        site.assert_decrypts(&site.encrypt_again(&old)).is_disjoint(&before).then_some(())
    });
}
