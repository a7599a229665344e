//! Archives that vanish, return, or let their files expire.

use std::fs;

use conclave_input::time::DAY_MS;

use super::site::ArchiveSite;
use crate::harness::faults::{self, clock::restart_with_fake_clocks};
use crate::harness::observer::{doctor, problems};
use crate::harness::{LONG, json, wait_for};

/// An object store has no mounts, and refuses the signatures of a node with a wrong clock.
fn start_with_directory() -> ArchiveSite {
    ArchiveSite::start_in(None, 1, |_, sections| sections)
}

#[test]
#[ignore = "long: sustained load"]
fn a_sole_voter_trims_nothing_into_an_empty_mount_point_until_an_operator_adopts_it() {
    let mut site = start_with_directory();
    site.set_outage(true);
    fs::create_dir(site.path("archive")).unwrap();
    site.reconfigure("n1", |config| config);
    let end = site.fill_segment();
    site.wait_for_problem("archive-unreachable", "--adopt-location");
    site.wait_for_problem("archive-blocked", "has not acknowledged");
    assert!(site.call("audit status")["first"] == 0 && site.list("summaries").is_empty());

    site.call("audit archive --adopt-location --yes");
    site.wait_until_trimmed(end);
    site.assert_whole();

    // The archive is lost again, now with trimmed entries, and while the next file is far from due.
    fs::remove_dir_all(site.path("archive")).unwrap();
    site.call("audit archive --adopt-location --yes");
    wait_for("a new file", 2 * LONG, || {
        json(&mut site.with_archive("audit verify --partial")).ok()
    });
}

#[test]
#[ignore = "long: sustained load"]
fn a_forgotten_archive_returns_with_its_older_files_and_exports_fill_its_gap() {
    let mut site = ArchiveSite::start(1);
    site.call("key create --request-id early");
    let first = site.wait_until_trimmed(site.fill_segment());
    let settings = regex::Regex::new("archive_to = .*\nlocal_gib = .*").unwrap();
    let mut original = String::new();
    site.reconfigure("n1", |config| {
        original.clone_from(&config);
        settings.replace(&config, "retention_days_min = 0").into_owned()
    });
    site.fill_segment();
    site.call("audit export --out by-hand.jsonl");
    site.call("backup create --to backups");
    let by_hand = "audit archive --in by-hand.jsonl --yes --forget-target archive_to";
    let end = wait_for("the scrub", LONG, || {
        json(&mut site.command(by_hand, &[])).ok()?["first"].as_u64().filter(|end| *end > first)
    });
    assert_eq!(site.call("audit status")["targets"], serde_json::json!([]));

    site.reconfigure("n1", |_| original);
    site.wait_until_archived(end + 1);
    let listed = site.read("audit list --request-id early");
    assert_eq!(listed["entries"][0]["action"], "CreateKey");
    assert!(listed["warnings"].to_string().contains("archived by hand"), "{listed}");
    assert_eq!(site.read("audit verify")["first"], end);
    assert_eq!(site.read("audit verify --in by-hand.jsonl")["first"], 0);
    assert_eq!(site.read("residency report --history by-hand.jsonl")["complete"], true);
}

#[test]
#[ignore = "long: sustained load"]
fn a_trim_writes_expired_files_again_only_until_their_age_is_stated() {
    if !faults::ready() {
        return;
    }
    for is_stated in [true, false] {
        let mut site = ArchiveSite::start_in(None, 1, |_, sections| match is_stated {
            true => sections + "archive_expires_days = 20\n",
            false => sections,
        });
        let clocks = restart_with_fake_clocks(&mut site.cluster);
        site.cluster.terminate("n1");
        let expired = site.list("entries").remove(0);
        site.remove(&expired);
        clocks[0].shift((if is_stated { 21 } else { 31 } * DAY_MS / 1_000).cast_signed()).unwrap();
        site.cluster.restart("n1");
        site.cluster.unseal("n1");
        site.wait_until_trimmed(site.fill_segment());
        assert_eq!(site.list("entries").contains(&expired), !is_stated);
        if !is_stated {
            site.wait_for_problem("archive-expiry-unknown", "again");
        }
        let found = problems(&doctor(site.cluster.cli(), &[]).1);
        assert!(!found.iter().any(|it| it.contains("archive-damaged")), "{found:?}");
        // The reader's own clock decides whether a file has expired.
        let verified = json(site.with_archive("audit verify --partial").envs(clocks[0].env()));
        assert_eq!(verified.unwrap()["first"], u64::from(is_stated));
    }
}

#[test]
fn a_residency_report_reads_the_summaries_of_each_domain_whose_entries_have_expired() {
    let [own, other] = [(); 2].map(|()| ArchiveSite::start(1));
    for site in [&own, &other] {
        site.list("entries").iter().for_each(|path| drop(site.remove(path)));
    }
    let key = &other.cluster.env()["CONCLAVE_AUDIT_KEY"];
    let name = key.split('+').next().unwrap().rsplit('/').next().unwrap();
    let linked =
        format!("--linked-audit-key {key} --linked-audit-archive {name}={}", other.location);
    let report = own.read(&format!("residency report --offline {linked}"));
    assert_eq!(report["complete"], true, "{report}");
    assert_eq!(report["domains"][1]["checkpoint"]["audit_key"], *key);
}
