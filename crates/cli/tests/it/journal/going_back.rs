//! `--until` rejects the later changes for good, and `import-keys` still gets their keys.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::Duration;

use conclave_input::time::{DAY_SECS, now_ms};
use conclave_proto::{Exception, v1};

use super::stored_keys::allow_stored_keys;
use crate::harness::faults::clock::restart_with_fake_clocks;
use crate::harness::faults::ready;
use crate::harness::journal::{Site, group_size};
use crate::harness::{LONG, json, wait_for};

#[test]
fn a_rejected_destruction_stays_undone_after_a_second_restore_and_an_import() {
    let mut site = Site::with_any_repository(1);
    allow_stored_keys(&site);
    let first = site.turn_on("follow");
    let old = site.create_keys(1);
    site.call("key create --alias parent");
    let disk = site.call("stored-key create parent --name disk")["stored_key_id"].take();
    let material = site.path("material");
    fs::write(&material, [7; 32]).unwrap();
    site.call("key create --external --alias imported");
    site.call(&format!("key import imported --in {}", material.display()));
    let until = site.mark_time();

    site.call("stored-key destroy parent --name disk --deactivate");
    let successor = site.call("stored-key create parent --name disk")["stored_key_id"].take();
    site.call("key disable imported");
    let later = site.create_keys(group_size());
    site.call(&format!("backup create --to {}", site.location));
    let rotated = site.rotate(&old);
    site.wait_until_saved();
    site.destroy();
    let dry_run = json(
        &mut site
            .with_shares(&format!("backup restore {} --dry-run --until {until}", site.location)),
    )
    .unwrap();
    assert!(dry_run["undone"]["changes"].to_string().contains("DestroyStoredKey"), "{dry_run}");
    assert_eq!(site.restore(&["--until", &until])["hold_clients"], true);
    site.call("recover admit-clients");
    let assert_undone = |site: &Site| {
        let stored = site.call("stored-key describe parent --name disk");
        assert_eq!((&stored["stored_key_id"], stored["state"].as_str()), (&disk, Some("active")));
    };
    assert_undone(&site);
    let limit = later.len() + 100;
    let rejected = site.text(&format!("audit list --action RejectChange --limit {limit}"));
    assert!(rejected.contains("DestroyStoredKey by dev"), "{rejected}");

    site.wait_until_saved();
    site.destroy();
    // Even the abandoned history keeps to the rejection, unless a new time replaces it.
    for (flag, repeats) in
        [(String::new(), false), (format!(" --until {}", site.mark_time()), true)]
    {
        let line = format!("backup restore {} --dry-run --backup {first}{flag}", site.location);
        let journal = json(&mut site.with_shares(&line)).unwrap()["journal"].take();
        assert!(journal["later_history"].is_string(), "{journal}");
        assert_eq!(
            journal["replay"]["to_review"].to_string().contains("DestroyStoredKey"),
            repeats
        );
    }
    site.restore(&[]);
    assert_undone(&site);
    assert_eq!(site.states(&later), [Exception::NotFound.name()]);

    site.call("key delete-material imported");
    let old_shares = site.deal("second");
    let import = format!("backup import-keys {} --yes", site.location);
    let refusal = site.for_each([()], async |client, ()| {
        client.import_saved_keys(v1::ImportKeysRequest::default()).await.unwrap_err()
    });
    assert!(refusal[0].to_string().contains("approv"), "{refusal:?}");
    let without_old = site.with_shares(&import).output().unwrap();
    assert!(
        !without_old.status.success()
            && String::from_utf8_lossy(&without_old.stdout).contains("generation 1"),
        "{without_old:?}"
    );
    json(&mut site.with_shares(&format!("{import} {old_shares}"))).unwrap();
    assert_eq!([site.states(&later), site.states(&old)], [["Disabled"], ["Enabled"]]);
    site.assert_decrypts(&[later, rotated].concat());
    assert_undone(&site);
    site.call(&format!("stored-key describe parent --id {}", successor.as_str().unwrap()));
    assert_eq!(site.call("key describe imported")["state"], "PendingImport");

    // The domain knows that it has these objects now, so they need no old shares any more.
    assert_eq!(json(&mut site.with_shares(&import)).unwrap()["restored_keys"], 0);
}

/// An object of another history stands for a forged one, because it is older than the backup too.
#[test]
#[ignore = "long: a further fault"]
fn a_restore_without_a_replay_salvages_no_key_of_any_date() {
    let mut site = Site::with_folder(1, &[]);
    site.turn_on("follow");
    let folder = Path::new(&site.location).join("keys");
    let list_objects = || -> BTreeSet<_> {
        fs::read_dir(&folder).into_iter().flatten().map(|it| it.unwrap().path()).collect()
    };
    let earlier = list_objects();
    let key = site.create_keys(1);
    site.wait_until_saved();
    let until = site.mark_time();
    site.destroy();
    let later = list_objects();
    let hidden: Vec<_> = later.difference(&earlier).map(|it| (it, fs::read(it).unwrap())).collect();
    hidden.iter().for_each(|(path, _)| fs::remove_file(path).unwrap());
    site.restore(&[]);
    site.wait_until_saved();
    let listed = site.call(&format!("backup list {}", site.location));
    let backup = listed["backups"].as_array().unwrap().last().unwrap()["id"].as_str().unwrap();
    site.destroy();
    hidden.iter().for_each(|(path, content)| fs::write(path, content).unwrap());

    let key_id = key[0].key.rsplit('/').next().unwrap();
    for (flag, is_salvaged) in [(String::new(), true), (format!(" --until {until}"), false)] {
        let line = format!("backup restore {} --dry-run --backup {backup}{flag}", site.location);
        let journal = json(&mut site.with_shares(&line)).unwrap()["journal"].take();
        assert_eq!(journal["keys"].to_string().contains(key_id), is_salvaged, "{journal}");
    }
}

/// Follows "Go back to an earlier moment" in docs/guides/restore.md.
#[test]
#[ignore = "long: a further fault"]
fn a_cluster_that_opened_ten_years_ahead_returns_to_the_true_time_with_all_keys() {
    if !ready() {
        return;
    }
    let mut site = Site::with_any_repository(3);
    let clocks = restart_with_fake_clocks(&mut site.cluster);
    site.turn_on("require");
    let doomed = site.create_keys(1);
    let old = site.create_keys(1);
    site.call(&format!("key schedule-deletion {} --days 30", doomed[0].key));
    site.call(&format!("key rotation enable {}", old[0].key));

    // The certificates last a few days longer.
    clocks.iter().for_each(|clock| clock.shift(3_635 * i64::from(DAY_SECS)).unwrap());
    site.cluster.accept_clocks(&["n1", "n2", "n3"]);
    wait_for("the early destruction", LONG, || {
        (site.states(&doomed) == [Exception::NotFound.name()]).then_some(())
    });
    wait_for("the early rotation", LONG, || site.audited("RotateKey").pop());
    site.wait_until_saved();
    let ahead = [site.create_keys(2), site.encrypt_again(&old)].concat();
    assert!(site.assert_decrypts(&ahead).is_disjoint(&site.assert_decrypts(&old)));
    site.wait_until_saved();
    site.destroy();
    clocks.iter().for_each(|clock| clock.shift(0).unwrap());

    site.restore(&["--until", &site.mark_time()]);
    json(&mut site.with_shares(&format!("backup import-keys {} --yes", site.location))).unwrap();
    site.call("recover admit-clients");
    site.call(&format!("key cancel-deletion {}", doomed[0].key));
    site.wait_until_saved();
    let all = [doomed, old, ahead, site.create_keys(1)].concat();
    for _ in 0..2 {
        site.assert_decrypts(&all);
        let time_ms = site.audited("Decrypt").pop().unwrap()["time_ms"].as_u64().unwrap();
        assert!(Duration::from_millis(time_ms.abs_diff(now_ms())) < 10 * LONG);
        // An ordinary restore does not take a backup from the future.
        site.wait_until_saved();
        site.destroy();
        site.restore(&[]);
    }
}

/// Restores of one backup get their log indexes in a random order.
#[test]
#[ignore = "long: processor time"]
fn an_abandoned_history_with_higher_log_indexes_is_no_gap_and_gives_its_keys() {
    let mut site = Site::with_any_repository(1);
    site.turn_on("follow");
    let until = site.mark_time();
    let mut keys = Vec::new();
    let mut highest = 0;
    loop {
        site.destroy();
        let raft_id = site.restore(&["--until", &until])["raft_id"].as_u64().unwrap();
        site.call("recover admit-clients");
        keys.extend(site.create_keys(1));
        site.wait_until_saved();
        if raft_id < std::mem::replace(&mut highest, raft_id) {
            break;
        }
    }
    let dry_run =
        json(&mut site.with_shares(&format!("backup restore {} --dry-run", site.location)))
            .unwrap();
    assert!(dry_run["journal"]["replay"]["gap"].is_null(), "{dry_run}");
    json(&mut site.with_shares(&format!("backup import-keys {} --yes", site.location))).unwrap();
    site.assert_decrypts(&keys);
}
