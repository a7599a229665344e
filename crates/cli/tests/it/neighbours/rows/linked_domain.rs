//! A linked domain with the replica of a key, which rotates during the failure.

use std::fs;
use std::time::Duration;

use conclave_faults::Disk;
use conclave_proto::v1;

use crate::harness::{Cluster, load};
use crate::links::{Domain, link};
use crate::neighbours::nodes::{self, eventually, require};
use crate::neighbours::row::{Cell, Failure, Fixture, Row, Symptom, on_any_node};

const OTHER: &str = "overseas";
pub const BROKEN: Symptom = on_any_node("link-broken", OTHER);

pub const ROW: Row = Row {
    name: "linked domain",
    impact: "new replicas, and rotations of keys with a replica there",
    // The age at which the leader replaces a connection to a follower.
    slowest_loop_secs: 30,
    start: || Box::new(LinkedDomains::start(nodes::start(""))),
    hangs: Cell::reports(&[BROKEN]),
    fails: Cell::reports(&[BROKEN]),
    // A greeting writes nothing, so the connection lasts while the changes wait.
    full: Cell::reports(&[on_any_node("link-behind", OTHER)]),
    empty: Cell::reports(&[BROKEN]),
};

pub struct LinkedDomains {
    /// The disk of the other domain's only node, once a cell needs it.
    disks: Vec<Disk>,
    own: Domain,
    other: Domain,
    key: String,
    /// How many versions the key has once the link has caught up.
    versions: u32,
}

impl LinkedDomains {
    /// Initializes `cluster` again, and links it to a new domain.
    pub fn start(cluster: Cluster) -> Self {
        let own = Domain::from_cluster(cluster, "home", "paris");
        let other = Domain::start(OTHER, "ohio", 1);
        link(&own, &other);
        let key = own.share_key_with(&other);
        Self { disks: Vec::new(), own, other, key, versions: 1 }
    }

    pub fn rotate_key(&mut self) {
        self.own.rotate(&self.key);
        self.versions += 1;
    }

    /// Writes until the other domain has used up the space that it had allocated in advance.
    fn fill_other_domain(&mut self) {
        self.disks[0].fill().unwrap();
        // A domain on its reserve still serves its links, so that space must go too.
        let reserve = self.other.domain_dir("n1").join("reserve");
        let wait_for_finding = |kind: &str| {
            eventually(kind, || {
                let status = self.other.own_status("n1").unwrap_or_default().to_string();
                require(status.contains(kind), &status)
            })
        };
        wait_for_finding("disk-reserve-released");
        fs::remove_file(reserve).unwrap();
        wait_for_finding("disk-reserve-missing");
        self.disks[0].fill().unwrap();
        let request = v1::EncryptRequest {
            key_id: self.key.clone(),
            plaintext: vec![0],
            encryption_context: [("filler".to_owned(), "x".repeat(8_000))].into(),
            ..Default::default()
        };
        let is_full = self.other.call(async |_| {
            let client = load::client(&self.other, 0, Duration::from_secs(10));
            for _ in 0..1_000 {
                let calls = (0..32).map(|_| client.encrypt(request.clone()));
                if futures::future::try_join_all(calls).await.is_err() {
                    return true;
                }
            }
            false
        });
        assert!(is_full, "the other domain still writes");
    }
}

impl Fixture for LinkedDomains {
    fn cluster(&mut self) -> &mut Cluster {
        &mut self.own
    }

    fn prepare(&mut self, failure: Failure) {
        if failure == Failure::Full {
            self.disks = self.other.move_to_disks(&["n1"]);
        }
    }

    fn inject(&mut self, failure: Failure) {
        let data_dir = self.other.node("n1").data_dir.clone();
        match failure {
            Failure::Hangs => self.other.stop_process("n1"),
            Failure::Fails => self.other.terminate("n1"),
            Failure::Full => self.fill_other_domain(),
            Failure::Empty => {
                self.other.terminate("n1");
                fs::rename(&data_dir, data_dir.with_extension("away")).unwrap();
                self.other.launch("n1", &[]);
            }
        }
        self.rotate_key();
    }

    fn assert_effect(&mut self, failure: Failure) {
        assert_eq!(self.other.has_exited("n1"), failure == Failure::Fails);
        assert_eq!(self.own.versions(&self.key), (self.versions - 1, true));
        assert!(self.own.decrypts(&self.own.encrypt(&self.key)));
    }

    fn repair(&mut self, failure: Failure) {
        let data_dir = self.other.node("n1").data_dir.clone();
        match failure {
            Failure::Hangs => return self.other.continue_process("n1"),
            Failure::Full => return self.disks[0].heal().unwrap(),
            Failure::Fails => {}
            Failure::Empty => {
                self.other.terminate("n1");
                fs::remove_dir_all(&data_dir).unwrap();
                fs::rename(data_dir.with_extension("away"), &data_dir).unwrap();
            }
        }
        self.other.launch("n1", &[]);
        self.other.unseal_all(&["n1"]);
    }

    fn wait_caught_up(&mut self, _: Failure, _: &[&str]) {
        eventually("the rotation", || {
            let versions = self.own.versions(&self.key);
            require(versions == (self.versions, false), format!("{versions:?}"))
        });
        assert!(self.other.decrypts(&self.own.encrypt(&self.key)));
    }
}
