//! The version that a copy encrypts with, while a merge has undone a rotation.
//!
//! The winner of a merge may have fewer versions than the loser, so that its current version is one
//! that the loser has retired. The losing copy then *keeps* its own version for encryption, until
//! the primary has rotated up to that version's number.

use conclave_proto::record;

use super::editable_key::EditableKey;
use super::key::{BackingKey, KeyRecord};

impl KeyRecord {
    /// The kept version, or else the newest version that is neither awaited nor restored. Has the
    /// version number.
    pub(crate) fn newest(&self) -> Option<(u32, &BackingKey)> {
        let versions = (1..self.versions() + 1).zip(&self.backing_keys);
        let listed =
            versions.rev().find(|(_, version)| !version.is_awaited && !version.is_restored);
        let Some(id) = self.copies.as_ref().and_then(|copies| copies.kept_version) else {
            return listed;
        };
        let pending = self.pending.iter().map(|version| (self.versions() + 1, version));
        let extra = self.extra.iter().map(|(version, number)| (*number, version));
        let kept = pending.chain(extra).filter(|(_, it)| it.id == id && it.material.is_some());
        // Of equal numbers, the last one wins.
        kept.chain(listed).max_by_key(|(number, _)| *number)
    }
}

impl EditableKey {
    /// Like [`KeyRecord::newest`].
    pub(crate) fn newest(&self) -> Option<(u32, &record::BackingKey)> {
        let listed =
            self.backing_keys.iter().rfind(|version| !version.awaited && !version.restored);
        let id = self.copies.as_ref().and_then(|copies| copies.kept_version);
        let pending = self.pending.iter().map(|version| (self.versions() + 1, version));
        let extra = self.extra.iter().map(|version| (version.version, version));
        let kept = pending
            .chain(extra)
            .filter(|(_, it)| id.is_some_and(|id| it.id == id) && !it.material.is_empty());
        kept.chain(listed.map(|it| (it.version, it))).max_by_key(|(number, _)| *number)
    }

    /// Whether a second primary has rotated further than the versions show.
    pub(crate) fn lacks_rotations(&self) -> bool {
        self.extra.iter().any(|extra| extra.version > self.versions())
    }

    /// Whether some copy encrypts with a retired version, or this copy with another than the current.
    pub(crate) fn is_rotation_undone(&self) -> bool {
        let used = self.newest().map(|(_, version)| &version.id);
        self.lacks_rotations() || used != self.backing_keys.last().map(|current| &current.id)
    }
}
