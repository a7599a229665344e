//! The files with which the nodes call a sealing KMS, a syslog receiver and a linked domain.

use super::audit_targets::{Receiver, STALLED, assert_not_shipped, log_size};
use super::linked_domain::{BROKEN, LinkedDomains};
use super::seals::{self, CREDENTIALS_FILE, KMS_FAILED};
use crate::harness::Cluster;
use crate::harness::faults::mount::Mount;
use crate::neighbours::nodes;
use crate::neighbours::row::{Cell, Failure, Fixture, Row, on_each_node};
use crate::seals::kms::mock_aws::MockAws;
use crate::seals::kms::pin_own_domain;

pub const ROW: Row = Row {
    name: "credential files for a KMS, syslog and links",
    impact: "the same as without those three neighbours",
    // The longest pause between two attempts to ship.
    slowest_loop_secs: 30,
    start,
    hangs: Cell::reports(&[
        on_each_node("neighbour-hanging", CREDENTIALS_FILE),
        KMS_FAILED,
        STALLED,
        BROKEN,
    ]),
    fails: Cell::reports(&[KMS_FAILED, STALLED, BROKEN]),
    full: Cell::Impossible("nodes only read them"),
    empty: Cell::reports(&[KMS_FAILED, STALLED, BROKEN]),
};

struct CredentialFiles {
    mount: Mount,
    domains: LinkedDomains,
    receiver: Receiver,
    /// The size of the audit log at the start of the failure.
    size_before: u64,
}

fn start() -> Box<dyn Fixture> {
    let mount = Mount::create(4);
    let receiver = Receiver::start();
    let cluster = receiver.start_cluster();
    seals::configure_kms(&cluster, &MockAws::start());
    let mut domains = LinkedDomains::start(cluster);
    receiver.install_ca(domains.cluster());
    nodes::reconfigure(domains.cluster(), |cluster, id| {
        pin_own_domain(cluster, id);
        let names = [CREDENTIALS_FILE, Receiver::CA_FILE, "links"];
        nodes::move_files(cluster, id, &names, &mount.path());
    });
    Box::new(CredentialFiles { mount, domains, receiver, size_before: 0 })
}

impl Fixture for CredentialFiles {
    fn cluster(&mut self) -> &mut Cluster {
        self.domains.cluster()
    }

    fn inject(&mut self, failure: Failure) {
        failure.inject_into(&mut self.mount);
        self.size_before = log_size(self.cluster());
    }

    fn assert_effect(&mut self, _: Failure) {
        assert_not_shipped(self.domains.cluster(), self.size_before);
        seals::assert_no_unattended_restart(self.cluster());
        self.domains.rotate_key();
    }

    fn repair(&mut self, _: Failure) {
        self.mount.repair();
    }

    fn wait_caught_up(&mut self, failure: Failure, running: &[&str]) {
        seals::wait_for_unattended_restart(self.cluster());
        self.domains.wait_caught_up(failure, running);
        self.receiver.check_complete(self.domains.cluster()).unwrap();
    }
}
