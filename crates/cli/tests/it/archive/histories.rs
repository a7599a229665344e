//! Joins, restores, truncations and new audit keys.

use std::fs;

use conclave_audit::archive::HOUR_MS;
use serde_json::Value;

use super::site::ArchiveSite;
use crate::harness::faults::{self, clock::restart_with_fake_clocks};
use crate::harness::files::copy_tree;
use crate::harness::observer::{doctor, problems};
use crate::harness::{LONG, json, run, wait_for};
use crate::operations::audit::assert_fails;

const SHARES: &[usize] = &[1, 2, 3];

/// Replaces the stopped n1 by a restore of the directory `backups`, without the archive.
fn restore(site: &mut ArchiveSite, backups: &str) {
    let node = site.cluster.node("n1");
    fs::remove_dir_all(&node.data_dir).unwrap();
    run(site
        .command(&format!("backup restore {backups} --yes"), SHARES)
        .arg("--config")
        .arg(&node.config));
    site.cluster.restart("n1");
    run(&mut site.command("recover finish", SHARES));
}

#[test]
#[ignore = "long: sustained load"]
fn a_join_and_a_restore_need_no_archive_which_then_lists_the_losses_and_keeps_both_histories() {
    let mut site = ArchiveSite::start(1);
    let first = site.wait_until_trimmed(site.fill_segment());
    site.call("backup create --to early");
    let undone = site.call("key create")["key_id"].as_str().unwrap().to_owned();
    site.wait_until_trimmed(site.fill_segment());
    let files = site.list("entries");

    site.set_outage(true);
    site.cluster.add_spare_node("n2");
    run(&mut site.cluster.add_command(&["n2"]));
    run(site.cluster.cli_at("n2").args(["audit", "verify"]));
    site.wait_for_problem("archive-unreachable", "lacks audit.archive_to");
    ["n1", "n2"].iter().for_each(|id| _ = site.cluster.kill(id));
    let plan = format!("backup restore early --dry-run --audit-archive {}", site.location);
    let blind = json(&mut site.command(&plan, SHARES)).unwrap()["undone"].take();
    assert!(
        blind["archive_failure"].is_string() && !blind.to_string().contains(&undone),
        "{blind}"
    );
    restore(&mut site, "early");
    assert_eq!(site.call("audit verify")["first"], first);

    site.set_outage(false);
    let informed = json(&mut site.command(&plan, SHARES)).unwrap()["undone"].take();
    assert!(informed["changes"].to_string().contains(&undone), "{informed}");
    let recovery = site.call("audit list --action RecoverDomain")["entries"][0]["index"].take();
    site.wait_until_archived(recovery.as_u64().unwrap() + 1);
    assert_eq!(site.read("audit verify --offline")["other_histories"][0]["signed"], true);
    site.wait_until_trimmed(site.fill_segment());
    for verified in [site.assert_whole(), site.read("audit verify --offline")] {
        let [other] = verified["other_histories"].as_array().unwrap().as_slice() else {
            panic!("{verified}")
        };
        assert!(other["signed"] == true && files.iter().any(|file| other["file"] == *file));
    }
    assert!(!site.read("audit list --action CreateKey").to_string().contains(&undone));
}

#[test]
#[ignore = "long: waits"]
fn an_idle_domain_archives_each_hour_which_reveals_a_truncation() {
    if !faults::ready() {
        return;
    }
    // An object store refuses the signatures of a node with a wrong clock.
    let mut site = ArchiveSite::start_in(None, 1, |_, sections| sections);
    let clocks = restart_with_fake_clocks(&mut site.cluster);
    let data = site.cluster.node("n1").data_dir.clone();
    site.cluster.terminate("n1");
    copy_tree(&data, &site.path("copy"));
    let now = conclave_input::time::now_ms();
    // The node opens 20 seconds before the next but one full hour.
    clocks[0].shift(((2 * HOUR_MS - now % HOUR_MS) / 1_000).cast_signed() - 20).unwrap();
    site.cluster.restart("n1");
    site.cluster.unseal("n1");
    site.call("key disable load");
    site.wait_until_archived(site.size());
    let status = site.call("audit status");
    assert_eq!(status["targets"][0]["lag"], 1, "{status}");
    site.assert_whole();

    site.cluster.terminate("n1");
    fs::remove_dir_all(&data).unwrap();
    fs::rename(site.path("copy"), &data).unwrap();
    site.cluster.restart("n1");
    site.cluster.unseal("n1");
    assert_eq!(site.call("audit verify")["verified"], true);
    assert_fails(site.with_archive("audit verify"), 5, "the log is truncated");
}

#[test]
fn exports_continue_across_a_new_audit_key_and_an_old_backup_brings_the_old_key_back() {
    let mut site = ArchiveSite::start(1);
    let old_key = site.cluster.env()["CONCLAVE_AUDIT_KEY"].clone();
    site.call("backup create --to early");
    site.call("audit export --out 1.jsonl");
    let baseline = site.path("baseline").display().to_string();
    doctor(site.cluster.cli(), &["--before", &baseline]);
    let mut follower = site.command("audit export --follow --out live.jsonl", &[]).spawn().unwrap();
    wait_for("the running export", LONG, || {
        fs::read_to_string(site.path("live.jsonl")).ok()?.find("checkpoint")
    });

    let dealt: Value =
        json(&mut site.command("operator deal --new-audit-key --shares-out next", SHARES)).unwrap();
    let new_key = dealt["audit_verifier_key"].as_str().unwrap();
    assert_eq!(follower.wait().unwrap().code(), Some(5));
    assert_fails(site.command("audit verify", &[]), 5, "If the key was replaced");
    let call = |line: &str| site.call(&format!("{line} --audit-key {new_key}"));
    call("audit export --after 1.jsonl --out 2.jsonl");
    assert_eq!(call("audit verify --in 1.jsonl live.jsonl 2.jsonl")["first"], 0);
    call("audit receipt --index 1 --in 1.jsonl live.jsonl 2.jsonl --out receipt");
    call("backup verify early --history 1.jsonl --history 2.jsonl");
    let offline = format!("audit verify --offline --audit-key {new_key}");
    wait_for("a file under the new key", LONG, || json(&mut site.with_archive(&offline)).ok());
    assert_fails(site.with_archive("audit verify --offline"), 5, "If the key was replaced");
    let found = problems(&doctor(site.cluster.cli(), &["--after", &baseline]).1);
    assert!(
        !found.iter().any(|it| it.contains("other-cluster") || it.contains("history")),
        "{found:?}"
    );

    site.cluster.kill("n1");
    restore(&mut site, "early");
    assert_eq!(site.cluster.status().unwrap()["audit_verifier_key"], old_key);
    site.assert_whole();
}

#[test]
#[ignore = "long: sustained load"]
fn a_recovery_from_an_old_disk_lists_the_archived_changes_that_it_undoes() {
    let mut site = ArchiveSite::start(1);
    let node = site.cluster.node("n1").clone();
    site.cluster.terminate("n1");
    copy_tree(&node.data_dir, &site.path("disk"));
    site.cluster.restart("n1");
    site.cluster.unseal("n1");
    site.call("key create --alias leaked");
    site.call("key disable leaked");
    site.wait_until_archived(site.fill_segment());
    site.cluster.kill("n1");
    fs::remove_dir_all(&node.data_dir).unwrap();
    let line = format!("recover begin --yes --data-dir disk --audit-archive {}", site.location);
    let begun = json(site.command(&line, SHARES).arg("--config").arg(&node.config)).unwrap();
    assert!(begun["archive"]["undone"].to_string().contains("DisableKey"), "{begun}");
}
