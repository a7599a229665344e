//! Rotations and a full pass with 150 ms between the domains.

use std::fs;
use std::time::{Duration, Instant};

use futures::{StreamExt, stream};

use super::{create_key, replicate_key};
use crate::harness::{Cluster, LONG, count_from, is_soak_run, wait_for};
use crate::links::Domain;

/// The domains share a CA, and so call with the nodes' own certificates.
/// `CONCLAVE_TEST_LINKED_KEYS=10000` is the long size.
#[test]
#[ignore = "long: sustained load"]
fn a_rotation_does_not_wait_for_a_full_pass() {
    let count = count_from("CONCLAVE_TEST_LINKED_KEYS", 100);
    let (eu, us) = (Domain::start("eu", "frankfurt", 1), Cluster::start(1));
    us.adopt_ca(&eu.pki());
    let us = Domain::from_cluster(us, "us", "virginia");
    let add_link = |own: &Domain, other: &Domain| {
        let endpoints = own.prepare_link(other);
        fs::remove_dir_all(own.link_dir("n1", &other.name)).unwrap();
        own.add_link_to(&other.name, &other.id(), &other.region, &endpoints).unwrap();
    };
    add_link(&eu, &us);
    add_link(&us, &eu);
    eu.wait_link("us", "active");
    us.wait_link("eu", "active");
    let keys: Vec<String> = eu.call(async |client| {
        let share = |_| async {
            let key = create_key(client).await;
            replicate_key(client, &key, "us").await.unwrap();
            key
        };
        stream::iter(0..count).map(share).buffer_unordered(16).collect().await
    });
    eu.wait_link("us", "active");
    [&eu, &us].iter().for_each(|domain| domain.set_round_trip(Duration::from_millis(150)));
    let time_rotation = |key: &str| {
        let began = Instant::now();
        eu.rotate(key);
        [&eu, &us].iter().for_each(|domain| domain.wait_versions(key, 2));
        began.elapsed()
    };
    let idle = time_rotation(&keys[0]);

    // Approving the link again starts a pass in both domains.
    let (size, began) = (us.audit_size(), Instant::now());
    eu.add_link_to("us", &us.id(), "virginia", &eu.link_status("us").endpoints[0]).unwrap();
    wait_for("the pass to begin", LONG, || (eu.link_status("us").state == "active").then_some(()));
    let busy = time_rotation(&keys[1]);
    let mut slowest = Duration::ZERO;
    wait_for("the end of the pass", LONG * 10, || {
        let began = Instant::now();
        eu.encrypt(&keys[0]);
        slowest = slowest.max(began.elapsed());
        let waiting = eu.link_status("us").waiting_changes + us.link_status("eu").waiting_changes;
        (waiting == 0).then_some(())
    });
    let pass = began.elapsed();
    println!("rotation: {idle:?}, during a pass: {busy:?}; pass over {count} keys: {pass:?}");
    println!("the slowest Encrypt during the pass: {slowest:?}");
    assert!(us.audit_size() - size >= count as u64, "the pass has visited each key");
    assert!(us.decrypts(&eu.encrypt(&keys[1])));
    if is_soak_run() {
        assert!(idle.max(busy) < Duration::from_secs(2) && pass < Duration::from_secs(60));
    }
}
