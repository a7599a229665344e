//! A link between two domains under one root, on which the nodes show their own certificates.

use std::fs;

use super::{configured, enable_ca, wait_expired, wait_successor};
use crate::harness::tls::Metrics;
use crate::harness::{Cluster, LONG, wait_for};
use crate::links::{Domain, cut, heal, link};

#[test]
#[ignore = "long: a further fault"]
fn a_link_outlasts_the_renewed_certificates_of_both_domains() {
    let eu = Domain::start("eu", "frankfurt", 1);
    let us = Cluster::start(1);
    us.adopt_ca(&eu.pki());
    let us = Domain::from_cluster(us, "us", "virginia");
    link(&eu, &us);
    let sides = [(&eu, "us"), (&us, "eu")];
    let count_breaks = || sides.map(|(it, _)| it.log_of("n1").matches("carries no keys").count());
    let breaks = count_breaks();

    for (domain, other) in sides {
        fs::remove_dir_all(domain.link_dir("n1", other)).unwrap();
        enable_ca(domain, 12);
    }
    let first = sides.map(|(domain, _)| wait_successor(domain, "n1", &configured(domain, "n1")));
    first.iter().for_each(wait_expired);
    assert_eq!(count_breaks(), breaks);

    // New connections work too, although neither domain has a record of the other's certificates.
    cut(&eu, &us);
    for (domain, other) in sides {
        wait_for("a broken link", LONG, || domain.finding("link-broken", other));
    }
    heal(&eu, &us);
    for (domain, other) in sides {
        let name = format!("conclave_link_up_bool{{link=\"{other}\"}}");
        wait_for("the link", LONG, || (Metrics::of(domain, "n1").value(&name) == 1).then_some(()));
    }
}
