//! The commands `certificate` and `pki sign-ca`, and the files of a client.

mod company_ca;
mod domain_id;
mod enrolment;
mod fallback;
mod long_commands;
mod renewal;
mod revocation;
mod terms;

use std::path::PathBuf;

use crate::harness::Cluster;
use crate::harness::certificates::{
    assert_fails, command, command_as, enable_ca, sign_ca, succeed,
};

fn path(cluster: &Cluster, name: &str) -> PathBuf {
    cluster.dir.path().join(name)
}

fn serial_in(cluster: &Cluster, file: &str) -> String {
    let pem = std::fs::read_to_string(path(cluster, file)).unwrap();
    conclave_pki::inspect(&pem).unwrap().remove(0).serial
}
