//! The steps of docs/guides/certificates.md after all node certificates have expired.

use super::{
    check_start, configure_ending, configured, enable_ca, identity_in, reload, renewed_file,
    served, wait_expired, wait_finding, wait_successor,
};
use crate::harness::keys::key;
use crate::harness::{Cluster, LONG, run, wait_for};

const NODES: [&str; 3] = ["n1", "n2", "n3"];

#[test]
#[ignore = "long: a further fault"]
fn new_files_bring_back_a_domain_whose_certificates_have_all_expired() {
    let mut cluster = Cluster::start(3);
    run(&mut cluster.command("key create --alias before", &[]));
    enable_ca(&cluster, 12);
    let first = NODES.map(|id| configure_ending(&cluster, id, 10));
    for (id, first) in NODES.iter().zip(&first) {
        wait_successor(&cluster, id, first);
    }

    // Two nodes stay down for too long. The third runs on, and cannot renew without a quorum.
    cluster.kill("n1");
    cluster.kill("n2");
    wait_finding(&cluster, "n3", "renewal-failing", "");
    first.iter().for_each(wait_expired);
    for id in NODES {
        wait_expired(&identity_in(&renewed_file(&cluster, id)));
        let refusal = check_start(&cluster, id).unwrap_err();
        assert_eq!(refusal.matches("expired").count(), 2, "{refusal}");
    }
    assert_eq!(served(&cluster, "n3"), None);

    NODES.iter().for_each(|id| cluster.issue_in(id, "local"));
    reload(&cluster, "n3");
    for id in ["n1", "n2"] {
        cluster.restart(id);
    }
    ["n1", "n2"].iter().for_each(|id| cluster.unseal(id));
    assert_eq!(key(&cluster, &["describe", "alias/before"]).map(drop), Ok(()));
    for id in NODES {
        wait_successor(&cluster, id, &configured(&cluster, id));
    }

    // Without a CA, a node returns to its configured certificate before the renewed one ends.
    run(&mut cluster.command("certificate ca retire --yes", &[]));
    for id in NODES {
        let own = Some(configured(&cluster, id));
        wait_for("the configured certificate", LONG, || {
            (served(&cluster, id) == own).then_some(())
        });
    }

    let leaving = cluster.follower();
    assert!(renewed_file(&cluster, &leaving).exists());
    run(&mut cluster.command(&format!("node remove {leaving}"), &[]));
    wait_for("the renewed key to be deleted", LONG, || {
        (!renewed_file(&cluster, &leaving).exists()).then_some(())
    });
}
