//! In the mode `follow`, the leader saves changes while nothing waits for it.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use conclave_s3_mock::{Response, Store};

use crate::harness::journal::{Site, group_size};
use crate::harness::keys::key;
use crate::harness::{LONG, run, run_with_input, wait_for};

const JOURNAL: &str = "eu/keys/";

#[test]
#[ignore = "long: a further fault"]
fn a_killed_leader_a_change_of_members_and_the_loss_of_all_disks_lose_no_key() {
    let store = Store::start();
    let mut site = Site::with_bucket(3, &store);
    let old = site.create_keys(group_size());
    let disabled = site.create_keys(1);
    site.call(&format!("key disable {}", disabled[0].key));
    let backup = site.turn_on("follow");

    site.call(&format!("key enable {}", disabled[0].key));
    let reenabled = site.rotate(&disabled);
    let external = site.call("key create --external --alias imported");
    let external = external["arn"].as_str().unwrap();
    let material = site.path("material");
    fs::write(&material, [0xc7; 32]).unwrap();
    key(&site.cluster, &["import", external, "--in", material.to_str().unwrap()]).unwrap();
    let mut encrypt = site.cluster.cli();
    let imported = run_with_input(encrypt.args(["encrypt", "--key", external]), b"imported");
    site.wait_until_saved();

    // The use of a key gives the journal no work.
    let work = |site: &Site| (store.bucket().keys(JOURNAL), site.audited("SaveKeys").len());
    let before = work(&site);
    site.encrypt_again(&vec![old[0].clone(); 50]);
    site.wait_until_saved();
    assert_eq!(work(&site), before);

    // The leader writes an object, and dies while it waits to read the object back. No call waits.
    let is_reading_back = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&is_reading_back);
    let saved = store.bucket().keys(JOURNAL);
    store.bucket().set_rule(move |request| {
        let is_new = request.key.starts_with(JOURNAL) && !saved.contains(&request.key);
        (is_new && request.method != "PUT").then(|| {
            flag.store(true, Ordering::Relaxed);
            Response::silence()
        })
    });
    let created = site.create_keys(group_size());
    wait_for("an unconfirmed object", LONG, || {
        is_reading_back.load(Ordering::Relaxed).then_some(())
    });
    assert_eq!(store.bucket().keys(JOURNAL).len(), before.0.len() + 1);
    site.cluster.wait_same_head(&["n1", "n2", "n3"]);
    assert_eq!(site.call("backup journal status")["waiting_keys"], created.len());
    let leader = site.cluster.leader();
    site.kill(&leader);
    store.bucket().set_rule(|_| None);
    site.wait_until_saved();

    // Later objects are under a domain key that the first backup lacks.
    let domain_key = |site: &Site| site.cluster.status().unwrap()["domain_key"].as_u64().unwrap();
    let first_domain_key = domain_key(&site);
    site.call(&format!("--timeout 60 node remove {leader}"));
    wait_for("a new domain key", LONG, || (domain_key(&site) > first_domain_key).then_some(()));
    let rotated = site.rotate(&[&old[..], &created].concat());
    site.wait_until_saved();

    site.destroy();
    run(&mut site.cluster.command(&format!("backup verify {}", site.location), &[]));
    site.restore(&["--backup", &backup]);
    let all = [&old[..], &disabled, &reenabled, &created, &rotated].concat();
    assert_eq!(site.states(&all), ["Enabled"]);
    let versions = site.assert_decrypts(&all);
    assert_eq!(versions.len(), all.len());
    let decrypted = run_with_input(site.cluster.cli().arg("decrypt"), &imported.stdout);
    assert_eq!(decrypted.stdout, b"imported");

    // No key has rotated.
    let fresh = site.assert_decrypts(&site.encrypt_again(&rotated));
    assert!(fresh.is_subset(&versions));
}
