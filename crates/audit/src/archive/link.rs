//! The links between summaries.
//!
//! With a single link in each summary, a reader would fetch a year's summaries one after the other.
//! So a summary links to all earlier ones of its group. One read reveals a group, whose files the
//! reader then selects and fetches in parallel.

use std::collections::VecDeque;
use std::ops::Range;

use conclave_crypto::sha256;
use conclave_proto::audit::ArchiveLink;

use super::{ArchiveDefect, SUMMARIES_FOLDER, day_folder};
use crate::{Hash, Utc};

/// The links in a summary, and in the replicated cursor.
const LINKS_MAX: usize = 128;
/// A group begins with so many links of the previous group, so that a lost summary hides no others.
pub const LINKS_CARRIED_OVER: usize = 4;

/// Names and authenticates a summary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Link {
    /// Never empty.
    pub entries: Range<u64>,
    /// The cluster time of the first entry.
    pub first_ms: u64,
    /// The cluster time of the last entry.
    pub last_ms: u64,
    /// The digest of the summary.
    pub sha256: Hash,
    pub(super) actions: ActionFilter,
}

/// A Bloom filter of the actions in a file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ActionFilter([u8; 32]);

impl ActionFilter {
    pub(super) fn with(mut self, action: &str) -> Self {
        for bit in &sha256(&[action.to_ascii_lowercase().as_bytes()])[..2] {
            self.0[usize::from(bit / 8)] |= 1 << (bit % 8);
        }
        self
    }
}

impl Link {
    /// Parses links, which must be in the order of the log.
    pub fn parse_all(links: &[ArchiveLink]) -> Result<Vec<Self>, ArchiveDefect> {
        let parse = |link: &ArchiveLink| {
            Some(Self {
                entries: Some(link.first..link.end).filter(|entries| !entries.is_empty())?,
                first_ms: link.first_ms,
                last_ms: link.last_ms,
                sha256: link.sha256.as_slice().try_into().ok()?,
                actions: ActionFilter(link.actions.as_slice().try_into().ok()?),
            })
        };
        let is_valid = links.len() <= LINKS_MAX && links.is_sorted_by(|a, b| a.end <= b.first);
        links
            .iter()
            .map(parse)
            .collect::<Option<_>>()
            .filter(|_| is_valid)
            .ok_or(ArchiveDefect::Malformed)
    }

    /// The inverse of [`Self::parse_all`].
    pub fn encode_all(links: &[Self]) -> Vec<ArchiveLink> {
        let encode = |link: &Self| ArchiveLink {
            first: link.entries.start,
            end: link.entries.end,
            first_ms: link.first_ms,
            last_ms: link.last_ms,
            sha256: link.sha256.to_vec(),
            actions: link.actions.0.to_vec(),
        };
        links.iter().map(encode).collect()
    }

    /// The path of the summary in the archive.
    pub fn path(&self) -> String {
        let Range { start, end } = self.entries;
        let folder = day_folder(SUMMARIES_FOLDER, self.first_ms);
        format!("{folder}/{start:016}-{end:016}-{}.pb.gz", hex::encode(self.sha256))
    }

    /// Whether `path` has the form of [`Self::path`].
    pub fn is_path(path: &str) -> bool {
        let name = path.rsplit('/').next().and_then(|name| name.strip_suffix(".pb.gz"));
        match Vec::from_iter(name.unwrap_or_default().split('-')).as_slice() {
            [first, end, digest] => {
                [first, end].iter().all(|number| number.parse::<u64>().is_ok())
                    && hex::decode(digest).is_ok_and(|digest| digest.len() == 32)
            }
            _ => false,
        }
    }

    /// False if no entry of the file has `action`, in any case.
    pub fn may_have(&self, action: &str) -> bool {
        self.actions.with(action) == self.actions
    }
}

impl std::fmt::Display for Link {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Range { start, end } = self.entries;
        write!(
            f,
            "the entries {start} to {} ({} to {})",
            end - 1,
            Utc(self.first_ms),
            Utc(self.last_ms)
        )
    }
}

/// Turns the links of one summary into those of the next.
pub fn append_link(links: &mut Vec<Link>, newest: Link) {
    links.push(newest);
    if links.len() > LINKS_MAX {
        links.drain(..links.len() - LINKS_CARRIED_OVER);
    }
}

/// Collects links backwards from trusted ones. The caller reads the summaries.
#[derive(Debug)]
pub struct LinkWalk {
    links: VecDeque<Link>,
    /// How many of the oldest summaries lead no further.
    exhausted: usize,
}

impl LinkWalk {
    /// `newest` is in the order of the log.
    pub fn new(newest: Vec<Link>) -> Self {
        Self { links: newest.into(), exhausted: 0 }
    }

    /// The summary to read next. `None` once the links reach back to the entry `first`, to a time
    /// before `since_ms`, or as far as they can.
    pub fn next_link(&self, first: u64, since_ms: u64) -> Option<Link> {
        let oldest = self.links.front()?;
        let goes_on = oldest.entries.start > first
            && oldest.first_ms >= since_ms
            && self.exhausted < LINKS_CARRIED_OVER;
        self.links.get(self.exhausted).filter(|_| goes_on).cloned()
    }

    /// Takes the links in that summary, which are none if it is unusable. Returns whether any is new.
    pub fn take(&mut self, earlier: &[Link]) -> bool {
        let first = self.links.front().map_or(0, |oldest| oldest.entries.start);
        self.exhausted += 1;
        for link in earlier.iter().rev().filter(|link| link.entries.end <= first) {
            self.links.push_front(link.clone());
            self.exhausted = 0;
        }
        self.exhausted == 0
    }

    /// All links, oldest first.
    pub fn finish(self) -> Vec<Link> {
        self.links.into()
    }
}
