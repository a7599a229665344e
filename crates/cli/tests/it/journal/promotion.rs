//! A disk that lags gets the missing changes from the journal.

use std::fs;
use std::process::Command;

use crate::harness::files::copy_tree;
use crate::harness::journal::{Site, group_size};
use crate::harness::{json, run};

#[test]
#[ignore = "long: processor time"]
fn a_standby_that_lagged_gets_the_missing_keys_in_a_promotion_and_in_a_recovery() {
    let flags = ["--regions", "a,a,b", "--survive", "standby", "--home", "a"];
    let mut site = Site::with_folder(3, &flags);
    let old = site.create_keys(group_size());
    site.turn_on("follow");
    site.cluster.wait_same_head(&["n1", "n2", "n3"]);
    site.kill("n3");
    let created = site.create_keys(group_size());
    let rotated = site.rotate(&old);
    site.wait_until_saved();
    site.kill("n1");
    site.kill("n2");
    let all = [&old[..], &created, &rotated].concat();
    let finish = |site: &mut Site, abandons_a_history: bool| {
        site.start_alone("n3");
        run(&mut site.with_shares("recover finish"));
        site.wait_until_saved();
        assert_eq!(site.call("recover admit-clients")["was_held"], abandons_a_history);
        assert_eq!(site.states(&old), ["Enabled"]);
        assert_eq!(site.states(&created), ["Enabled"]);
        assert_eq!(site.assert_decrypts(&all).len(), all.len());
    };
    let standby = site.cluster.node("n3").clone();
    let lagging_disk = site.path("lagging");
    copy_tree(&standby.data_dir, &lagging_disk);

    let promote = "standby promote --switched-off n1,n2";
    site.cluster.set_endpoints(&["n3"]);
    let promoted = json(site.with_shares(promote).arg("--config").arg(&standby.config)).unwrap();
    assert_eq!(promoted["may_lose_writes"], true, "{promoted}");
    finish(&mut site, false);

    site.kill("n3");
    fs::remove_dir_all(&standby.data_dir).unwrap();
    let mut begin = site.with_shares(&format!("recover begin --yes --keys-from {}", site.location));
    run(begin.arg("--data-dir").arg(&lagging_disk).arg("--config").arg(&standby.config));
    finish(&mut site, true);
}

#[test]
#[ignore = "long: a further fault"]
fn an_entry_that_only_an_old_leader_has_gives_way_to_the_saved_changes() {
    let mut site = Site::with_folder(3, &[]);
    let key = site.create_keys(1);
    site.turn_on("follow");
    let leader = site.cluster.leader();
    let others: Vec<_> = site.cluster.names().into_iter().filter(|id| *id != leader).collect();
    site.cluster.wait_same_head(&["n1", "n2", "n3"]);
    run(Command::new("kill")
        .arg("-STOP")
        .args(others.iter().map(|id| site.cluster.pid(id).to_string())));
    let disable = site
        .cluster
        .cli_at(&leader)
        .args(["key", "disable", &key[0].key, "--timeout", "3"])
        .output()
        .unwrap();
    assert!(!disable.status.success());
    site.kill(&leader);
    others.iter().for_each(|id| _ = site.cluster.kill(id));
    others.iter().for_each(|id| site.cluster.restart(id));
    site.cluster.unseal_all(&[&others[0], &others[1]]);
    let all = [key, site.create_keys(1)].concat();
    site.wait_until_saved();

    let disk = site.path("disk");
    fs::rename(&site.cluster.node(&leader).data_dir, &disk).unwrap();
    site.destroy();
    let mut begin = site.with_shares("recover begin --yes");
    let report = json(
        begin.arg("--data-dir").arg(&disk).arg("--config").arg(&site.cluster.node(&leader).config),
    )
    .unwrap();
    assert!(report["journal"]["replay"]["replaced_entries"].as_u64() > Some(0), "{report}");
    site.start_alone(&leader);
    run(&mut site.with_shares("recover finish"));
    assert_eq!(site.states(&all), ["Enabled"]);
    site.call("audit verify");
}

#[cfg(feature = "s3")]
#[test]
#[ignore = "long: waits"]
fn a_silent_repository_delays_a_recovery_only_until_a_deadline_and_is_named() {
    let store = conclave_s3_mock::Store::start();
    let mut site = Site::with_bucket(1, &store);
    site.turn_on("follow");
    site.kill("n1");
    store.bucket().set_rule(|_| Some(conclave_s3_mock::Response::silence()));
    let disk = site.path("disk");
    fs::rename(&site.cluster.node("n1").data_dir, &disk).unwrap();
    let mut begin = site.with_shares("recover begin --yes");
    let report = json(
        begin.arg("--data-dir").arg(&disk).arg("--config").arg(&site.cluster.node("n1").config),
    )
    .unwrap();
    assert!(report["journal"]["listing_error"].as_str().unwrap().contains(&site.location));
    assert_eq!(report["journal"]["unread_location"], site.location);
}
