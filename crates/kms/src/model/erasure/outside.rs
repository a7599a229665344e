//! The copies of a key that the cluster cannot check. They never block an erasure, but its entry lists
//! them.

pub use conclave_audit::erasure::Outside;
use conclave_proto::record::Tombstone;

use super::sweeps::Sweeps;

/// An event may also have copied a key that was created this much later. A backup takes its snapshot
/// after its audit entry, and a removal commits after its decision.
const LEEWAY_MS: u64 = 30 * 60_000;

/// The last time of each event that leaves copies. 0 means never.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SeenCopies {
    /// Until this time, the domain may have missed any event.
    pub unwatched_ms: u64,
    /// A backup by hand, or a restore drill.
    pub manual_backup_ms: u64,
    /// The removal of a member or a learner.
    pub former_node_ms: u64,
}

impl Sweeps {
    /// The kinds of copies that a key may have outside the files of `voters`.
    pub fn find_outside(&self, key: &Tombstone, seen: SeenCopies, voters: &[u64]) -> Vec<Outside> {
        // The tombstones of older versions say nothing about their keys, which had no store.
        let Some(created_ms) = key.created_ms else {
            return Outside::ALL.into_iter().filter(|kind| *kind != Outside::KeyStore).collect();
        };
        let may_have_key = |at_ms: u64| at_ms != 0 && at_ms.saturating_add(LEEWAY_MS) >= created_ms;
        let happened = |at_ms| may_have_key(at_ms) || may_have_key(seen.unwatched_ms);
        let applies = |kind: &Outside| match kind {
            Outside::ManualBackup => happened(seen.manual_backup_ms),
            Outside::FormerNode => happened(seen.former_node_ms),
            Outside::FormerRepository => {
                happened(self.stored().former_repository_ms)
                    || self.orphaned_repositories(voters).next().is_some()
            }
            Outside::BucketVersions => {
                happened(self.stored().former_versions_ms)
                    || self.repositories().any(|(_, repository)| repository.keeps_versions)
            }
            Outside::Replica => key.was_replicated,
            Outside::Imported => key.was_imported,
            Outside::KeyStore => key.objects.iter().any(|object| object.is_pair),
        };
        Outside::ALL.into_iter().filter(applies).collect()
    }
}
