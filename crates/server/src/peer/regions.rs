//! The allowed regions, as the peer listener and the dialer apply them to verified certificates.

use conclave_pki::Identity;
use conclave_seal::membership::{ForeignRegion, Placement};
use parking_lot::RwLock;

/// A copy of the applied record `Placement`. The dialer exists before the replica, and so cannot
/// read the record itself.
#[derive(Default)]
pub(crate) struct AllowedRegions(RwLock<Option<Placement>>);

impl AllowedRegions {
    /// Replaces the copy with the result of `read`. Reading under the lock keeps a slow caller
    /// from storing an older record.
    pub(crate) fn refresh(&self, read: impl FnOnce() -> Option<Placement>) {
        let mut placement = self.0.write();
        *placement = read();
    }

    /// Whether the node `name` may have the root key in `region`.
    pub(crate) fn check(&self, name: &str, region: &str) -> Result<(), ForeignRegion> {
        let placement = self.0.read();
        placement.as_ref().map_or(Ok(()), |placement| placement.check(name, region))
    }

    /// Like [`Self::check`], for the holder of a verified certificate.
    pub(crate) fn check_peer(&self, peer: &Identity) -> Result<(), ForeignRegion> {
        self.check(peer.name(), peer.region().map_or("", AsRef::as_ref))
    }
}
