//! Reads the leaves of the audit log's Merkle tree, for inclusion proofs.
//!
//! Each anchor (a trusted chain hash) has the root of the largest subtree that ends there. A
//! frontier consists of such roots, so it is known at every anchor without a read. The entries of
//! one block lead from there to any leaf.

use conclave_audit::Head;
use conclave_audit::tree::Leaf;
use parking_lot::MutexGuard;

use super::error::AuditLogError;
use super::files::AuditLog;
use super::layout::{ANCHOR_INTERVAL, ChainEnd, Segment};

/// Reads the leaf of the entry `index`, whose segment must have its anchors. Holds the lock of the
/// audit log only between the reads of the disk.
///
/// The segment that was newest at the start lacks some subtrees. The first call then reads from
/// the beginning of that segment, and keeps the subtrees for later calls.
pub(crate) fn read_leaf<'a>(
    lock: impl Fn() -> MutexGuard<'a, AuditLog>,
    index: u64,
) -> Result<Leaf, AuditLogError> {
    let mut head = lock().head_at_or_before(index)?;
    loop {
        let plan = lock().plan_verified(head.size, index + 1)?;
        for entry in plan.run()? {
            let data = ChainEnd::after(&entry).hash;
            if entry.index == index {
                return Ok(Leaf { frontier: head.frontier().to_vec(), data });
            }
            head.append_hash(data);
            if head.size.is_multiple_of(ANCHOR_INTERVAL) {
                lock().note_subtree(&head);
            }
        }
    }
}

impl AuditLog {
    /// The longest known chain that ends in the segment of the entry `index`, before that entry.
    pub(super) fn head_at_or_before(&self, index: u64) -> Result<Head, AuditLogError> {
        self.check_written(index, index + 1)?;
        let segment = self.segments[self.overlapping(index, index + 1)].first();
        let segment = segment.ok_or(AuditLogError::Unchecked)?;
        let before = segment.before.as_ref().ok_or(AuditLogError::Unchecked)?;
        let mut anchors = segment.anchors.iter().rev().filter(|anchor| anchor.size <= index);
        let known = anchors.find_map(|anchor| head_at(segment, before, anchor));
        Ok(known.unwrap_or_else(|| before.clone()))
    }

    fn note_subtree(&mut self, head: &Head) {
        let places = self.overlapping(head.size - 1, head.size);
        if let Some(segment) = self.segments[places].first_mut() {
            segment.note_subtree(head);
        }
    }
}

/// The chain at an anchor of `segment`, which follows `before`. `None` if a subtree is unknown.
fn head_at(segment: &Segment, before: &Head, anchor: &ChainEnd) -> Option<Head> {
    let mut frontier = Vec::new();
    let mut end = 0_u64;
    for level in (0..u64::BITS).rev().filter(|level| (anchor.size >> level) & 1 == 1) {
        end += 1 << level;
        let root = match end <= before.size {
            true => before.frontier().get(frontier.len()),
            false => segment.subtrees.get(&end),
        };
        frontier.push(root?.to_vec());
    }
    Head::from_parts(anchor.size, &anchor.hash, &frontier).ok()
}
