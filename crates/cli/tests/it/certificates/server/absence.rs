//! A node that was away lacks the records of its peers' renewed certificates.

use std::fs;
use std::time::{Duration, SystemTime};

use tokio::runtime::Runtime;
use tonic::Code;

use super::{assert_refused, command, enable_ca_with, node_info};
use crate::harness::tls::{Ca, Certificate};
use crate::harness::{Cluster, LONG, run, wait_for};

#[test]
fn a_sealed_node_opens_with_a_peer_whose_renewal_it_has_missed() {
    let (mut cluster, runtime) = (Cluster::start(3), Runtime::new().unwrap());
    enable_ca_with(&cluster, "--client-lifetime 1h --node-lifetime 1h");
    cluster.terminate("n3");
    cluster.set_endpoints(&["n1", "n2"]);

    // A certificate in the second half of its life is renewed at once.
    let (now, hour) = (SystemTime::now(), Duration::from_secs(3_600));
    let old = Ca::of(&cluster.pki()).issue_for("spiffe://dev/node/n1", now - 3 * hour, now + hour);
    let n1 = cluster.node("n1");
    fs::write(n1.config.with_file_name("node.key"), old.key_pem).unwrap();
    fs::write(n1.config.with_file_name("node.pem"), old.cert_pem).unwrap();
    run(std::process::Command::new("kill").args(["-HUP", &cluster.pid("n1").to_string()]));
    let file = n1.data_dir.join("renewed-tls.pem");
    let pem = wait_for("the renewal", LONG, || fs::read_to_string(&file).ok());
    let renewed = Certificate { cert_pem: pem.clone(), key_pem: pem };

    cluster.kill("n1");
    cluster.kill("n2");
    cluster.set_endpoints(&["n1", "n3"]);
    for id in ["n3", "n1"] {
        cluster.restart(id);
        cluster.wait_state(id, "sealed");
    }
    // The certificate alone gives nothing at n3, but the share of n1 does.
    let info = || runtime.block_on(node_info(&cluster, "n3", &renewed));
    assert_refused(info(), Code::Unavailable, "no record");
    assert!(cluster.enter_shares("n3", &[1, 2, 3]).status.success());
    cluster.unseal("n1");
    cluster.wait_state("n3", "open");
    command(&cluster, "key create").unwrap();
    info().unwrap();
}
