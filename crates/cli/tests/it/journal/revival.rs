//! Follows docs/guides/revive-a-key.md: destroyed keys come back, and nothing else changes.

use std::fs;

use conclave_input::time::DAY_SECS;
use conclave_proto::Exception;
use serde_json::{Value, json};

use super::stored_keys::allow_stored_keys;
use crate::harness::faults::clock::restart_with_fake_clocks;
use crate::harness::faults::ready;
use crate::harness::journal::Site;
use crate::harness::{LONG, json, wait_for};

#[test]
fn a_key_that_was_destroyed_days_ago_decrypts_again_and_no_other_change_is_undone() {
    if !ready() {
        return;
    }
    let mut site = Site::with_folder(1, &[]);
    let clock = restart_with_fake_clocks(&mut site.cluster).remove(0);
    site.cluster.extend_env(clock.env());
    allow_stored_keys(&site);
    let [doomed, also_doomed, other] = [(); 3].map(|()| site.create_keys(1));
    let key = &doomed[0].key.clone();
    ["kept", "moved"].iter().for_each(|it| _ = site.call(&format!("alias create {it} {key}")));
    site.call(&format!("stored-key create {key} --name disk"));
    site.turn_on("follow");
    // Only the journal has this version.
    let doomed = [doomed.clone(), site.rotate(&doomed)].concat();
    for it in [key, &also_doomed[0].key] {
        site.call(&format!("key schedule-deletion {it} --days 7"));
    }
    for day in [8, 11] {
        site.wait_until_saved();
        clock.shift(day * i64::from(DAY_SECS)).unwrap();
        site.cluster.accept_clocks(&["n1"]);
        wait_for("the destructions", LONG, || {
            let ends = ["DestroyKey", "DeleteStoredKeysOfDestroyedKey"];
            (ends.map(|it| site.audited(it).len()) == [2, 1]).then_some(())
        });
        site.call(&format!("backup create --to {}", site.location));
    }
    site.call(&format!("alias create moved {}", other[0].key));
    site.call(&format!("key disable {}", other[0].key));
    let import =
        |flags: &str| site.with_shares(&format!("backup import-keys {} {flags}", site.location));

    assert_eq!(json(&mut import("--yes")).unwrap()["restored_keys"], 0);
    let unknown = import("--yes --key 11111111-1111-4111-8111-111111111111").output().unwrap();
    assert!(!unknown.status.success(), "{unknown:?}");
    let dry_run = |key: &str| json(&mut import(&format!("--dry-run --key {key}")));
    assert!(dry_run("11111111-1111-4111-8111-111111111111").is_err());
    let of_other_team = key.replace(key.split(':').nth(4).unwrap(), "222222222222");
    assert!(dry_run(&of_other_team).unwrap_err().contains("the ARN is wrong"));
    let revived = json(&mut import(&format!("--yes --key {key}"))).unwrap();
    assert!(revived["lost_aliases"][0].as_str().unwrap().ends_with("alias/moved"), "{revived}");
    assert_eq!(site.states(&also_doomed), [Exception::NotFound.name()]);
    assert_eq!([site.states(&doomed), site.states(&other)], [["Disabled"], ["Disabled"]]);
    assert_eq!(site.call("key describe kept")["arn"], key.as_str());
    assert_eq!(site.call("key describe moved")["arn"], other[0].key.as_str());
    assert_eq!(site.assert_decrypts(&doomed).len(), 2);
    site.call(&format!("stored-key describe {key} --name disk"));
    let entry = site.text(&format!("audit list --key {key} --action RestoreKey"));
    assert!(entry.contains("revived by dev"), "{entry}");

    // Without the journal, the older backup is enough.
    site.wait_until_saved();
    site.call("backup journal set off");
    fs::remove_dir_all(format!("{}/keys", site.location)).unwrap();
    let account = key.split(':').nth(4).unwrap();
    assert_eq!(
        json(&mut import(&format!("--yes --account {account}"))).unwrap()["restored_keys"],
        1
    );
    site.assert_decrypts(&also_doomed);
}

#[test]
#[ignore = "long: a further fault"]
fn a_revival_warns_of_an_ended_pin_a_deleted_stored_key_and_an_abandoned_history() {
    if !ready() {
        return;
    }
    let mut site = Site::with_folder(1, &[]);
    let clock = restart_with_fake_clocks(&mut site.cluster).remove(0);
    site.cluster.extend_env(clock.env());
    allow_stored_keys(&site);
    let create = |alias: &str| site.call(&format!("key create --alias {alias}"))["key_id"].take();
    let [pinned, stays, rejected] = ["pinned", "stays", "rejected"].map(create);
    let stored = site.call("stored-key create stays --name disk")["stored_key_id"].take();
    let rules = site.path("rules");
    fs::create_dir(&rules).unwrap();
    let pin = |site: &Site, keys: Value| {
        fs::write(
            rules.join("fr.toml"),
            format!("[residency.fr]\nregions = ['local']\nkeys = {keys}\n"),
        )
        .unwrap();
        site.call(&format!("apply -f {} --yes", rules.display()));
    };
    json(&mut site.with_shares("domain set --regions local")).unwrap();
    pin(&site, json!([pinned, stays]));
    site.turn_on("follow");
    let old = site.path("old").display().to_string();
    let until = site.mark_time();
    site.call("alias create mistake rejected");
    site.call(&format!("backup create --to {old}"));
    site.wait_until_saved();
    site.destroy();
    site.restore(&["--until", &until]);
    site.call("recover admit-clients");

    site.call("stored-key destroy stays --name disk --deactivate");
    for alias in ["pinned", "rejected"] {
        site.call(&format!("key schedule-deletion {alias} --days 7"));
    }
    site.wait_until_saved();
    clock.shift(32 * i64::from(DAY_SECS)).unwrap();
    site.cluster.accept_clocks(&["n1"]);
    wait_for("the deletions", LONG, || {
        (["DestroyKey", "DeleteStoredKey"].map(|it| site.audited(it).len()) == [2, 1]).then_some(())
    });
    pin(&site, json!([stays]));

    let line = format!("backup import-keys {old} --dry-run --account 000000000000");
    let plan = json(&mut site.with_shares(&line)).unwrap()["journal"].take();
    assert_eq!(plan["missing_rules"], json!({ pinned.as_str().unwrap(): ["fr"] }), "{plan}");
    assert_eq!(plan["stored_keys"]["maybe_deleted"], json!([stored]), "{plan}");
    assert!(plan["from_other_history"].as_array().unwrap().contains(&rejected), "{plan}");
}
