//! Access to the disk of a stopped node, as an attacker has.

use std::fs;
use std::path::PathBuf;

use conclave_replica::log::{LogOwner, LogStore};
use conclave_replica::types::{Leader, Vote};
use conclave_seal::DomainId;
use openraft::storage::RaftLogStorage;

use crate::harness::Cluster;

impl Cluster {
    /// The directory of the domain on the disk of a node.
    pub fn domain_dir(&self, id: &str) -> PathBuf {
        let domains = self.node(id).data_dir.join("domains");
        fs::read_dir(domains).unwrap().next().unwrap().unwrap().path()
    }

    /// The domain that the disk of a node belongs to.
    pub fn domain_id(&self, id: &str) -> DomainId {
        let dir = self.domain_dir(id);
        let name = dir.file_name().unwrap().to_str().unwrap();
        DomainId(hex::decode(name).unwrap().try_into().unwrap())
    }

    /// Writes a vote of a later term to the Raft log. The log stays well-formed, because the
    /// checksums need no key.
    pub fn plant_vote(&self, id: &str, raft_id: u64) {
        let owner = LogOwner { domain: self.domain_id(id).0, raft_id };
        let vote = Vote { leader_id: Leader { term: 1_000, node_id: raft_id }, committed: true };
        let mut log = LogStore::open(&self.domain_dir(id).join("raft"), owner).unwrap();
        tokio::runtime::Runtime::new().unwrap().block_on(log.save_vote(&vote)).unwrap();
    }
}
