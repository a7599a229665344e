//! Saves the *outlines* of the audit segments, and loads them for the reads after a start.
//!
//! An outline has the offsets and hashes that verify one block of a segment. It needs the disk
//! key, so a sealed node verifies whole files.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use conclave_crypto::Key;

use crate::audit_log::OutlineFiles;
use crate::core::Core;

/// Bounds a round after a change of the disk key, when all files are outdated.
const OUTLINES_PER_ROUND_MAX: usize = 256;

/// Loads the saved outlines that a read of `entries` needs. Blocks.
pub(crate) fn load_outlines(core: &Core, entries: Range<u64>) {
    let Some(key) = core.mac.key() else { return };
    let missing = core.applied.audit_log().missing_outlines(entries);
    for bounds in missing {
        if let Some(outline) = OutlineFiles::in_dir(&core.config.data_dir).load(bounds, &key) {
            core.applied.audit_log().adopt_outline(outline);
        }
    }
}

/// Keeps the files in line with the verified segments and the disk key.
#[derive(Default)]
pub(super) struct OutlineWriter {
    key: Option<Arc<Key>>,
    /// The segments that were saved under `key`. A failed write counts too, because reads work
    /// without the file, and the next start tries again.
    saved: BTreeSet<u64>,
    /// The oldest segment at the last removal of files.
    first_kept: u64,
}

impl OutlineWriter {
    /// Blocks.
    pub(super) fn run_round(&mut self, core: &Core) {
        let Some(key) = core.mac.key() else { return };
        if !self.key.as_ref().is_some_and(|saved| Arc::ptr_eq(saved, &key)) {
            self.key = Some(Arc::clone(&key));
            self.saved.clear();
        }
        let files = OutlineFiles::in_dir(&core.config.data_dir);
        let mut result = Ok(());
        let first_kept = core.applied.audit_log().first_segment();
        if std::mem::replace(&mut self.first_kept, first_kept) != first_kept {
            self.saved = self.saved.split_off(&first_kept);
            result = files.remove_archived(first_kept);
        }
        let mut due = core.applied.audit_log().segments_to_outline();
        due.retain(|number| !self.saved.contains(number));
        for number in due.into_iter().take(OUTLINES_PER_ROUND_MAX) {
            self.saved.insert(number);
            let outline = core.applied.audit_log().outline(number);
            if let Some(Err(error)) = outline.map(|outline| files.save(&outline, &key)) {
                result = Err(error);
            }
        }
        if let Err(error) = result {
            tracing::warn!(%error, "cannot update the outlines of the audit log, so the first searches after a start get slower: check this node's disk");
        }
    }
}
