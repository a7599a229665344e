//! Merges the events that the nodes report into one list.

use std::collections::BTreeSet;

use conclave_proto::NodeState;
use conclave_proto::v1::{NodeActivity, NodeEvent, NodeEventKind, NodeStatus};
use serde::Serialize;

const EVENTS_MAX: usize = 50;

/// Something that has happened to the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "typescript", derive(ts_rs::TS))]
pub struct Event {
    /// When a node noticed it, at most some seconds later.
    pub time_ms: u64,
    /// For programs, and for an icon.
    pub kind: EventKind,
    /// The node that it is about. Empty for a backup.
    pub node: String,
    /// A sentence for people.
    pub text: String,
}

/// The kinds of events that this version knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
#[expect(missing_docs, reason = "the texts of the events explain the variants")]
#[cfg_attr(feature = "typescript", derive(ts_rs::TS))]
pub enum EventKind {
    Started,
    Opened,
    Sealed,
    Elected,
    Lost,
    Returned,
    Backup,
}

pub(super) struct MergedEvents {
    /// Newest first.
    pub(super) events: Vec<Event>,
    /// From then on, every reporting node has kept all its events, and none was cut off here.
    pub(super) since_ms: Option<u64>,
    /// Whether a newer node has reported an event that this version cannot show.
    pub(super) has_unknown: bool,
}

pub(super) fn merge(reports: &[(&str, &NodeActivity)], nodes: &[NodeStatus]) -> MergedEvents {
    let mut reported = Vec::new();
    for (reporter, report) in reports {
        reported.extend(report.events.iter().map(|event| (*reporter, event)));
    }
    // The first report of an election has the best time.
    reported.sort_by_key(|(_, event)| event.time_ms);
    let mut terms = BTreeSet::new();
    let mut backups = BTreeSet::new();
    reported.retain(|(_, event)| match event.kind() {
        NodeEventKind::Elected => terms.insert((event.term, event.node.clone())),
        NodeEventKind::Backup => backups.insert(event.time_ms),
        _ => true,
    });

    let since_ms = reports.iter().map(|(_, report)| report.events_since_ms).max();
    let mut merged = MergedEvents { events: Vec::new(), since_ms, has_unknown: false };
    for (reporter, event) in reported.into_iter().rev() {
        if merged.events.len() == EVENTS_MAX {
            merged.since_ms = since_ms.max(Some(event.time_ms.saturating_add(1)));
            break;
        }
        // A sealed node cannot report its sealing, and a new leader reports no return.
        let is_last = merged.events.iter().all(|newer| newer.node != event.node);
        let present = nodes.iter().find(|it| is_last && it.id == event.node);
        match describe(reporter, event, present.map_or("", describe_present)) {
            Some(described) => merged.events.push(described),
            None => merged.has_unknown = true,
        }
    }
    merged
}

/// The end of the sentence about a lost node, if the node is no longer just missing.
fn describe_present(node: &NodeStatus) -> &'static str {
    match node.node_state() {
        Some(NodeState::Sealed | NodeState::ShareReady) => ", which is sealed now",
        Some(NodeState::Open) if node.has_quorum => ", which is back now",
        _ => "",
    }
}

fn describe(reporter: &str, event: &NodeEvent, present: &str) -> Option<Event> {
    let node = event.node.clone();
    let (kind, text) = match event.kind() {
        NodeEventKind::Unspecified => return None,
        NodeEventKind::Started => (EventKind::Started, format!("{node} started.")),
        NodeEventKind::Opened => (EventKind::Opened, format!("{node} opened.")),
        NodeEventKind::Sealed => (EventKind::Sealed, format!("{node} was sealed.")),
        NodeEventKind::Elected => {
            (EventKind::Elected, format!("{node} became the leader, in term {}.", event.term))
        }
        NodeEventKind::Lost => {
            (EventKind::Lost, format!("The leader {reporter} lost contact with {node}{present}."))
        }
        NodeEventKind::Returned => {
            (EventKind::Returned, format!("{node} answered the leader {reporter} again."))
        }
        NodeEventKind::Backup => (EventKind::Backup, "A verified backup was made.".to_owned()),
    };
    Some(Event { time_ms: event.time_ms, kind, node, text })
}
