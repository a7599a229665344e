//! The traffic and the events of the last minutes, from the reports of all nodes in a status.
//!
//! Each node keeps only its own part, in memory. So the answer names every node whose part is missing.

mod events;
mod traffic;

use conclave_proto::NodeState;
use conclave_proto::v1::{NodeActivity, NodeStatus, StatusResponse};
use serde::Serialize;

pub use self::events::{Event, EventKind};
pub use self::traffic::{Figures, Period, Traffic};
use crate::account::CallerAccount;
use crate::text::utc;

/// What has recently happened in the domain, for all accounts together.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[cfg_attr(feature = "typescript", derive(ts_rs::TS))]
pub struct Activity {
    /// `None` if no node reports.
    pub traffic: Option<Traffic>,
    /// Newest first.
    pub events: Vec<Event>,
    /// Earlier events may be missing. `None` if no node reports.
    pub events_since_ms: Option<u64>,
    /// A sentence about each missing part.
    pub gaps: Vec<String>,
}

impl Activity {
    /// `status` must cover all nodes. Returns `None` for a further account, which gets no activity.
    pub fn of(status: &StatusResponse) -> Option<Self> {
        if CallerAccount::of(status).is_further() {
            return None;
        }
        let mut reports: Vec<(&str, &NodeActivity)> = Vec::new();
        for node in &status.nodes {
            reports.extend(node.activity.as_ref().map(|report| (node.id.as_str(), report)));
        }
        let traffic = Traffic::sum(&reports);
        let merged = events::merge(&reports, &status.nodes);
        let mut gaps = match &traffic {
            Some(sum) => status.nodes.iter().filter_map(|node| find_gap(node, sum)).collect(),
            None => vec![explain_no_report(status)],
        };
        if merged.has_unknown {
            gaps.push("Some events need a newer version of this program.".to_owned());
        }
        Some(Self { traffic, events: merged.events, events_since_ms: merged.since_ms, gaps })
    }
}

fn find_gap(node: &NodeStatus, traffic: &Traffic) -> Option<String> {
    let name = &node.id;
    let Some(report) = &node.activity else {
        let reason = match node.node_state() {
            Some(NodeState::Open) => "has just started, or is too old to report",
            Some(NodeState::Sealed | NodeState::ShareReady) => "is sealed",
            Some(NodeState::Unreachable) => "does not answer",
            Some(NodeState::Unproven) | None => "has not proved to be open",
        };
        return Some(format!("{name} {reason}, so its requests and its own events are missing."));
    };
    if report.sampled_ms.saturating_add(traffic.period_ms) < traffic.until_ms {
        let time = utc(report.sampled_ms);
        return Some(format!("The figures of {name} end at {time}; check its clock."));
    }
    (report.started_ms > traffic.from_ms)
        .then(|| format!("{name} has counted requests only since {}.", utc(report.started_ms)))
}

/// The answering node passes the reports of the others on, and only while it is open.
fn explain_no_report(status: &StatusResponse) -> String {
    let name = &status.answered_by;
    match status.nodes.iter().any(|node| node.id == *name && node.is_open()) {
        true => format!("{name} has just started, or is too old to report traffic and events."),
        false => format!("{name} is not open, and so reports neither traffic nor events."),
    }
}

#[cfg(test)]
mod tests {
    use conclave_proto::v1::{NodeEvent, NodeEventKind, TrafficPeriod};

    use super::*;

    fn node(id: &str, state: NodeState, activity: Option<NodeActivity>) -> NodeStatus {
        let state = state.as_str().to_owned();
        NodeStatus { id: id.to_owned(), state, activity, ..Default::default() }
    }

    /// Three periods of 10 s, of which the last is running.
    fn report(periods: Vec<TrafficPeriod>, events: Vec<NodeEvent>) -> NodeActivity {
        NodeActivity {
            started_ms: 1_000,
            sampled_ms: 105_000,
            period_ms: 10_000,
            periods_kept: 3,
            duration_bounds_us: vec![1_000, 5_000],
            periods,
            events_since_ms: 1_000,
            events,
        }
    }

    fn period(start_ms: u64, durations: [u64; 3]) -> TrafficPeriod {
        let succeeded = durations.iter().sum::<u64>() - 1;
        let durations = durations.to_vec();
        TrafficPeriod { start_ms, succeeded, failed: 1, throttled: 2, durations, refused: 0 }
    }

    fn event(time_ms: u64, kind: NodeEventKind, node: &str) -> NodeEvent {
        NodeEvent { time_ms, kind: kind.into(), node: node.to_owned(), term: 7 }
    }

    fn status(nodes: Vec<NodeStatus>) -> StatusResponse {
        StatusResponse { answered_by: "n1".to_owned(), nodes, ..Default::default() }
    }

    #[test]
    fn the_traffic_of_all_nodes_is_summed_and_each_gap_is_named() {
        let first = report(vec![period(70_000, [9, 0, 0]), period(80_000, [50, 0, 0])], vec![]);
        let second = report(vec![period(80_000, [0, 50, 0]), period(100_000, [0, 0, 4])], vec![]);
        let mut status = status(vec![
            node("n1", NodeState::Open, Some(first)),
            node("n2", NodeState::Open, Some(NodeActivity { started_ms: 81_000, ..second })),
            node("n3", NodeState::Unreachable, None),
        ]);
        let Activity { traffic, gaps, .. } = Activity::of(&status).unwrap();
        let traffic = traffic.unwrap();
        let row = |it: &Period| (it.start_ms, it.figures.requests, it.figures.p50_ms);
        assert_eq!(
            traffic.periods.iter().map(row).collect::<Vec<_>>(),
            [(80_000, 104, Some(1.0)), (90_000, 0, None), (100_000, 6, Some(5.0))]
        );
        assert!((traffic.periods[0].figures.p99_ms.unwrap() - 4.92).abs() < 1e-9);
        assert_eq!((traffic.total.failed, traffic.total.throttled), (3, 6));
        assert_eq!((traffic.nodes["n1"].requests, traffic.nodes["n2"].requests), (52, 58));
        assert!(gaps.len() == 2 && gaps[0].starts_with("n2 has counted"), "{gaps:?}");
        assert!(gaps[1].starts_with("n3 does not answer"), "{gaps:?}");

        status.caller_account = "000000000002".to_owned();
        assert_eq!(Activity::of(&status), None);
    }

    #[test]
    fn an_event_that_several_nodes_report_appears_once() {
        use NodeEventKind::{Backup, Elected, Lost};
        let first =
            vec![event(2_000, Elected, "n1"), event(4_000, Lost, "n3"), event(9, Backup, "")];
        let unknown = NodeEvent { kind: 99, ..Default::default() };
        let second = vec![event(2_500, Elected, "n1"), event(9, Backup, ""), unknown];
        let mut status = status(vec![
            node("n1", NodeState::Open, Some(report(vec![], first))),
            node("n2", NodeState::Open, Some(report(vec![], second))),
            node("n3", NodeState::Sealed, None),
        ]);
        let activity = Activity::of(&status).unwrap();
        let lines = activity.events.iter().map(|it| format!("{} {}", it.time_ms, it.text));
        assert_eq!(
            lines.collect::<Vec<_>>(),
            [
                "4000 The leader n1 lost contact with n3, which is sealed now.",
                "2000 n1 became the leader, in term 7.",
                "9 A verified backup was made.",
            ]
        );
        assert_eq!((activity.events_since_ms, activity.gaps.len()), (Some(1_000), 2));

        status.nodes[2] = NodeStatus { has_quorum: true, ..node("n3", NodeState::Open, None) };
        assert!(Activity::of(&status).unwrap().events[0].text.ends_with("which is back now."));
    }

    #[test]
    fn a_status_without_reports_says_why() {
        let activity = Activity::of(&status(vec![node("n1", NodeState::Sealed, None)])).unwrap();
        assert!(activity.traffic.is_none() && activity.gaps[0].starts_with("n1 is not open"));
    }
}
