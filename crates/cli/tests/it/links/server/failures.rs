//! Links across a new identity key, a change of the leader, a restore, and a long cut.

use std::fs;
use std::path::Path;

use super::{create_key, replicate_key};
use crate::harness::files::copy_tree;
use crate::harness::tls::Metrics;
use crate::harness::{LONG, json, load, run, wait_for};
use crate::links::{Domain, cut, heal, link, start_linked};

/// Restarts the only node with the data in `dir`, and leaves the node's data in `dir`.
fn swap_disk(domain: &mut Domain, dir: &Path) {
    domain.kill("n1");
    let (data, aside) = (domain.node("n1").data_dir.clone(), dir.with_extension("aside"));
    for (from, to) in [(&*data, &*aside), (dir, &data), (&aside, dir)] {
        fs::rename(from, to).unwrap();
    }
    domain.restart("n1");
    domain.unseal("n1");
}

/// The holder of the old key is a node that runs from an old copy of the disk, with the old shares.
#[test]
fn an_old_identity_key_gets_no_material() {
    let [eu, mut us] = start_linked([("eu", "frankfurt"), ("us", "virginia")]);
    let (key, disk) = (eu.share_key_with(&us), us.dir.path().join("other-disk"));
    us.stop_process("n1");
    copy_tree(&us.node("n1").data_dir, &disk);
    us.continue_process("n1");

    // The open connections do not hide the new key.
    let old = us.deal_operator_shares();
    assert!(eu.wait_link("us", "suspended").reason.contains("newer domain id"));
    link_again(&eu, &us);
    cut(&eu, &us);
    eu.rotate(&key);

    let new = us.use_operator_shares(old);
    swap_disk(&mut us, &disk);
    let size = eu.audit_size();
    eu.set_cut("us", false);
    us.set_cut("eu", false);
    eu.wait_broken("us", &format!("claims the domain id {}", us.id()));
    us.wait_broken("eu", "the identity of us is not the approved domain id");
    assert_eq!(eu.audit_size(), size);
    assert_eq!((eu.versions(&key), us.versions(&key)), ((1, true), (1, false)));

    // The permanent id is still the id in the key's list of copies.
    us.use_operator_shares(new);
    swap_disk(&mut us, &disk);
    [&eu, &us].iter().for_each(|domain| domain.wait_versions(&key, 2));
    assert!(us.decrypts(&eu.encrypt(&key)));
    assert!(eu.decrypts(&us.encrypt(&us.share_key_with(&eu))));
}

/// Approves only the side of `own`.
fn link_again(own: &Domain, other: &Domain) {
    own.add_link(other);
    own.wait_link(&other.name, "active");
    other.wait_link(&own.name, "active");
}

#[test]
#[ignore = "long: a further fault"]
fn a_new_leader_continues_the_link() {
    let (mut eu, us) = std::thread::scope(|scope| {
        let us = scope.spawn(|| Domain::start("us", "virginia", 1));
        (Domain::start("eu", "frankfurt", 3), us.join().unwrap())
    });
    // `us` is given only the leader's address, and must learn the other addresses.
    let (leader, follower) = (eu.leader(), eu.follower());
    let index_of = |id: &str| eu.nodes.iter().position(|node| node.id == id).unwrap();
    let endpoints = us.prepare_link(&eu);
    let endpoint = endpoints.split(',').nth(index_of(&leader)).unwrap();
    us.add_link_to("eu", &eu.id(), "frankfurt", endpoint).unwrap();
    link_again(&eu, &us);

    // A follower asks the other domain by itself.
    let key = eu.call(async |_| {
        let client = load::client(&eu, index_of(&follower), LONG).at_first();
        let key = create_key(&client).await;
        assert_eq!(replicate_key(&client, &key, "us").await.unwrap(), "Enabled");
        key
    });
    let reverse = us.share_key_with(&eu);

    cut(&eu, &us);
    eu.rotate(&key);
    us.rotate(&reverse);
    eu.kill(&leader);
    eu.set_cut("us", false);
    us.set_cut("eu", false);
    for domain in [&eu, &us] {
        [&key, &reverse].iter().for_each(|key| domain.wait_versions(key, 2));
    }
    assert!(us.decrypts(&eu.encrypt(&key)) && eu.decrypts(&us.encrypt(&reverse)));

    // The records of links and tasks follow a new domain key.
    cut(&eu, &us);
    eu.rotate(&key);
    run(&mut eu.command("operator rotate-domain-key", &[]));
    wait_for("the re-encryption", LONG, || {
        let logs: String = eu.names().iter().map(|id| eu.log_of(id)).collect();
        logs.lines().any(|it| it.contains("counted records") && it.contains("left=0")).then_some(())
    });
    us.set_cut("eu", false);
    us.wait_versions(&key, 3);
}

#[test]
#[ignore = "long: a further fault"]
fn a_restore_suspends_the_link_and_a_full_pass_brings_back_newer_versions() {
    let [mut eu, us] = start_linked([("eu", "frankfurt"), ("us", "virginia")]);
    let (key, backups) = (eu.share_key_with(&us), eu.dir.path().join("backups"));
    json(eu.command("backup create --to", &[]).arg(&backups)).unwrap();
    eu.rotate(&key);
    [&eu, &us].iter().for_each(|domain| domain.wait_versions(&key, 2));
    let ciphertext = eu.encrypt(&key);

    eu.kill("n1");
    let (node, disk) = (eu.node("n1").clone(), eu.dir.path().join("other-disk"));
    fs::rename(&node.data_dir, &disk).unwrap();
    let mut restore = eu.command("backup restore --yes", &[1, 2, 3]);
    run(restore.arg(&backups).arg("--config").arg(&node.config));
    eu.restart("n1");
    run(&mut eu.command("operator recover", &[1, 2, 3]));
    eu.wait_broken("us", "suspended by a recovery");
    assert!(!eu.decrypts(&ciphertext));

    // The restore may have been a trial, so the original keeps its link.
    swap_disk(&mut eu, &disk);
    eu.wait_link("us", "active");
    eu.rotate(&key);
    us.wait_versions(&key, 3);
    swap_disk(&mut eu, &disk);

    eu.deal_operator_shares();
    link(&eu, &us);
    eu.wait_versions(&key, 3);
    assert!(eu.decrypts(&ciphertext));
}

#[test]
#[ignore = "long: a further fault"]
fn the_group_from_before_a_recovery_is_refused_in_both_directions() {
    let [mut eu, us] = start_linked([("eu", "frankfurt"), ("us", "virginia")]);
    eu.kill("n1");
    let (node, disk) = (eu.node("n1").clone(), eu.dir.path().join("other-disk"));
    fs::rename(&node.data_dir, &disk).unwrap();
    let mut begin = eu.command("recover begin --yes", &[1, 2, 3]);
    run(begin.arg("--data-dir").arg(&disk).arg("--config").arg(&node.config));
    eu.restart("n1");
    run(&mut eu.command("operator recover", &[1, 2, 3]));
    eu.wait_broken("us", "suspended by a recovery");
    us.wait_link("eu", "waiting");

    // It has the same identity key.
    swap_disk(&mut eu, &disk);
    eu.wait_broken("us", "before a recovery");
    us.wait_broken("eu", "before a recovery");
}

#[test]
#[ignore = "long: waits"]
fn a_change_that_waits_for_a_minute_is_a_finding() {
    let [eu, us] = start_linked([("eu", "frankfurt"), ("us", "virginia")]);
    let key = eu.share_key_with(&us);
    cut(&eu, &us);
    eu.wait_broken("us", "cannot connect");
    eu.rotate(&key);
    assert_eq!(eu.finding("link-behind", "us"), None);
    let size = eu.audit_size();
    let detail = wait_for("the finding", LONG * 2, || eu.finding("link-behind", "us"));
    assert!(detail.contains("(1 in all)") && !detail.contains(&key), "{detail}");
    assert_eq!(Metrics::of(&eu, "n1").value("conclave_findings{kind=\"link-behind\"}"), 1);
    assert_eq!(eu.audit_size(), size);
    heal(&eu, &us);
    us.wait_versions(&key, 2);
}
