//! Finds missing, repeated and contradicting events among the lines that a SIEM has received.
//!
//! Events may arrive in any order and more than once. The check finds losses, not forgeries: an
//! event has no signature.

use std::ops::Range;

use serde::Deserialize;
use serde::de::IgnoredAny;

use super::shape::Shape;
use crate::export::json::Bytes;

/// The first bytes of an event. A syslog header may precede these bytes.
const EVENT_START: &str = r#"{"eventTime":"#;

/// Collects the chain positions of events, with 32 bytes of memory for each event.
#[derive(Debug, Default)]
pub struct GapFinder {
    links: Vec<Link>,
    unreadable: u64,
    shape: Shape,
}

/// An event's index, the first bytes of its chain hash, and what precedes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Link {
    index: u64,
    hash: [u8; 8],
    predecessor: Predecessor,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Predecessor {
    /// The first bytes of the preceding entry's hash.
    Hash([u8; 8]),
    /// The event is a further account's first from this index on.
    CoversFrom(u64),
}

impl Link {
    /// The copies of a further account's event differ if their listings began at different indexes.
    fn repeats(self, other: Self) -> bool {
        let is_of_account = matches!(self.predecessor, Predecessor::CoversFrom(_));
        self == other || is_of_account && self.index == other.index && self.hash == other.hash
    }
}

/// The result of a search for gaps.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GapReport {
    /// The number of distinct events.
    pub events: u64,
    /// The number of further copies. Copies are harmless.
    pub duplicates: u64,
    /// Lines that begin like an event and are incomplete. The event is missing unless a copy exists.
    pub unreadable: u64,
    /// The indexes without an event, in ascending order.
    pub missing: Vec<Range<u64>>,
    /// The indexes with two different events, or with an event that does not follow the previous
    /// event. Such events belong to two histories.
    pub conflicts: Vec<u64>,
    /// The index after the last event.
    pub end: u64,
    /// The shape for the missing events: CloudTrail's, if any event has that shape.
    pub shape: Shape,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Event {
    additional_event_data: ChainPosition,
    event_category: Option<IgnoredAny>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ChainPosition {
    index: u64,
    hash: Bytes<32>,
    previous_hash: Option<Bytes<32>>,
    covers_from: Option<u64>,
}

impl GapFinder {
    /// Adds the event in `line`. Ignores a line without an event.
    pub fn push_line(&mut self, line: &str) {
        let Some(at) = line.find(EVENT_START) else { return };
        let event = serde_json::Deserializer::from_str(&line[at..]).into_iter::<Event>().next();
        let Some(Ok(Event { additional_event_data: position, event_category })) = event else {
            self.unreadable += 1;
            return;
        };
        if event_category.is_some() {
            self.shape = Shape::CloudTrail;
        }
        let prefix = |hash: Bytes<32>| std::array::from_fn(|byte| hash.0[byte]);
        let by_hash = position.previous_hash.map(prefix).map(Predecessor::Hash);
        let Some(predecessor) = by_hash.or(position.covers_from.map(Predecessor::CoversFrom))
        else {
            self.unreadable += 1;
            return;
        };
        self.links.push(Link { index: position.index, predecessor, hash: prefix(position.hash) });
    }

    /// The number of lines so far with a readable event.
    pub fn event_lines(&self) -> usize {
        self.links.len()
    }

    /// Expects an event for each index of `expected`, and for each later index up to the last event.
    pub fn finish(mut self, expected: Range<u64>) -> GapReport {
        self.links.retain(|link| link.index >= expected.start);
        self.links.sort_unstable();
        let (unreadable, shape) = (self.unreadable, self.shape);
        let mut report =
            GapReport { unreadable, shape, end: expected.start, ..GapReport::default() };
        let mut last: Option<Link> = None;
        for link in self.links {
            match last {
                Some(last) if link.repeats(last) => report.duplicates += 1,
                Some(last) if last.index == link.index => report.conflicts.push(link.index),
                _ => {
                    report.events += 1;
                    if let Predecessor::CoversFrom(first) = link.predecessor {
                        // Only another copy of this event can show that nothing lies before it.
                        report.missing.extend(
                            (first > report.end).then(|| report.end..link.index.saturating_add(1)),
                        );
                    } else if link.index > report.end {
                        report.missing.push(report.end..link.index);
                    } else if last
                        .is_some_and(|last| Predecessor::Hash(last.hash) != link.predecessor)
                    {
                        report.conflicts.push(link.index);
                    }
                }
            }
            (last, report.end) = (Some(link), link.index.saturating_add(1));
        }
        if report.end < expected.end {
            report.missing.push(report.end..expected.end);
        }
        report.conflicts.dedup();
        report
    }
}
