//! The replicated record of the archive.

use conclave_audit::Head;
use conclave_audit::archive::{ARCHIVE_TARGET, LINKS_CARRIED_OVER, Link};
use conclave_proto::audit::{ArchiveState, AuditCursor};
use conclave_store::AuditStart;

/// The archive's cursor and the start of the window, from one state of the records.
#[derive(Clone, Debug)]
pub struct Cursor {
    /// The oldest entry on the nodes.
    pub start: AuditStart,
    /// The chain before the next file.
    pub head: Head,
    /// The newest summaries, oldest first.
    pub links: Vec<Link>,
    /// The last summaries before the window.
    pub trimmed: Vec<Link>,
    /// Without its links.
    pub state: ArchiveState,
}

impl Cursor {
    /// `None` if the record is malformed.
    pub fn parse(record: AuditCursor, start: AuditStart) -> Option<Self> {
        let mut state = record.archive.unwrap_or_default();
        let links = Link::parse_all(&std::mem::take(&mut state.links)).ok()?;
        let trimmed = Link::parse_all(&std::mem::take(&mut state.trimmed)).ok()?;
        // A recovery or an operator may have removed entries that the archive lacks. Readers then name the gap.
        let head = match record.next > start.head.size {
            true => Head::from_parts(record.next, &record.hash, &record.frontier).ok()?,
            false => start.head.clone(),
        };
        Some(Self { start, head, links, trimmed, state })
    }

    /// Everything but `start`, which has its own record.
    pub fn to_record(&self) -> AuditCursor {
        let state = ArchiveState {
            links: Link::encode_all(&self.links),
            trimmed: Link::encode_all(&self.trimmed),
            ..self.state.clone()
        };
        AuditCursor {
            target: ARCHIVE_TARGET.to_owned(),
            next: self.head.size,
            hash: self.head.hash.to_vec(),
            frontier: self.head.frontier().iter().map(|node| node.to_vec()).collect(),
            archive: Some(state),
            ..AuditCursor::default()
        }
    }

    /// The summary that the location must have.
    pub fn newest(&self) -> Option<&Link> {
        self.links.last().filter(|_| !self.state.is_rewound && !self.state.is_forgotten)
    }

    /// Whether any location will do, because the operators have just turned the archive on.
    pub fn takes_any_location(&self) -> bool {
        self.state.audit_key.is_empty() || self.state.is_forgotten
    }

    /// Goes back to the start of the window, so that the leader writes new summaries.
    pub(super) fn rewind(&mut self) {
        // `conclave audit archive` moves the start without noting the links before it.
        self.trimmed = last_links_before(&self.trimmed, &self.links, self.start.head.size);
        self.links.clone_from(&self.trimmed);
        self.state.rewound_from = self.state.rewound_from.max(self.head.size);
        self.head = self.start.head.clone();
        self.state.is_rewound = true;
    }
}

/// The last few links before the entry `end`, from two lists that may overlap.
pub(super) fn last_links_before(older: &[Link], newer: &[Link], end: u64) -> Vec<Link> {
    let mut links = Vec::<Link>::new();
    for link in older.iter().chain(newer).filter(|link| link.entries.end <= end) {
        match links.last().map(|last| last.entries.end) {
            Some(reached) if link.entries.start < reached => continue,
            // A reader finds the links in between through the summary of this one.
            Some(reached) if link.entries.start > reached => links.clear(),
            _ => {}
        }
        links.push(link.clone());
    }
    links.split_off(links.len().saturating_sub(LINKS_CARRIED_OVER))
}
