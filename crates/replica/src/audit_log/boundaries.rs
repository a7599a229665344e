//! Remembers the *boundaries* of the audit log across a restart: the chain before each segment.
//!
//! With its two boundaries, a segment can be verified alone. Without the boundaries, the only
//! trusted hashes are at both ends of the history, and a read of one old entry needs a pass over
//! all files. The file is only a cache: a node without an authentic file makes this pass once.

use std::io::Read;
use std::path::{Path, PathBuf};

use conclave_crypto::Key;

use super::files::AuditLog;
use super::layout::ChainPosition;
use crate::disk::{FileError, TAG_BYTES, boundaries_mac, open_file, replace_file};

/// A boundary takes about 600 bytes, so this size is enough for several terabytes of segments.
const FILE_BYTES_MAX: u64 = 256 << 20;

/// The file `audit-boundaries`: a MAC, and then the boundaries.
pub(crate) struct BoundaryFile(PathBuf);

impl BoundaryFile {
    pub(crate) fn in_dir(data_dir: &Path) -> Self {
        Self(data_dir.join("audit-boundaries"))
    }

    /// The boundaries. Empty unless the file was written under `key`.
    pub(crate) fn load(&self, key: Option<&Key>) -> Vec<ChainPosition> {
        self.load_if(|tag, content| *tag == boundaries_mac(key, content))
    }

    /// The boundaries, for a caller that checks them against the end of the chain.
    pub(crate) fn load_unauthenticated(&self) -> Vec<ChainPosition> {
        self.load_if(|_, _| true)
    }

    fn load_if(&self, accepts: impl Fn(&[u8; TAG_BYTES], &[u8]) -> bool) -> Vec<ChainPosition> {
        let load = || {
            let mut bytes = Vec::new();
            open_file(&self.0).ok()?.take(FILE_BYTES_MAX).read_to_end(&mut bytes).ok()?;
            let (tag, content) = bytes.split_first_chunk::<TAG_BYTES>()?;
            accepts(tag, content).then(|| ChainPosition::decode_all(content))?
        };
        load().unwrap_or_default()
    }

    /// Replaces the file. The boundary of a single segment is known without a file.
    pub(crate) fn save(
        &self,
        boundaries: &[ChainPosition],
        key: Option<&Key>,
    ) -> Result<(), FileError> {
        if boundaries.len() < 2 {
            return Ok(());
        }
        let content = ChainPosition::encode_all(boundaries);
        let bytes = [&boundaries_mac(key, &content)[..], &content].concat();
        replace_file(&self.0, &self.0.with_extension("tmp"), &bytes)
    }
}

impl AuditLog {
    /// The known boundaries, oldest first.
    pub(crate) fn boundaries(&self) -> Vec<ChainPosition> {
        self.segments.iter().filter_map(|segment| segment.start()).collect()
    }

    /// The boundary before the segment `number`, if this node has the segment and knows the
    /// boundary.
    pub(crate) fn boundary(&self, number: u64) -> Option<ChainPosition> {
        self.segments[self.position_of(number)?].start()
    }

    /// The index of the first entry of the segment `number`, if this node has the segment.
    pub(crate) fn first_entry_of(&self, number: u64) -> Option<u64> {
        Some(self.segments[self.position_of(number)?].first)
    }

    /// Changes whenever [`Self::boundaries`] grows.
    pub(crate) fn boundaries_revision(&self) -> u64 {
        self.boundaries_revision
    }

    /// Trusts the boundaries from an authentic [`BoundaryFile`].
    pub(crate) fn adopt_boundaries(&mut self, boundaries: Vec<ChainPosition>) {
        for ChainPosition { segment: number, head } in boundaries {
            let Some(at) = self.position_of(number) else { continue };
            let segment = &mut self.segments[at];
            if segment.first == head.size {
                segment.before.get_or_insert(head);
            }
        }
        self.relayout();
    }
}
