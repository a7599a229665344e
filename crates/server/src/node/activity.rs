//! The recent requests and events of this node, for its status.
//!
//! Metrics have only totals, the audit log has neither latencies nor elections, and the console keeps
//! nothing between two calls. So the node samples its counters and its state, and keeps the changes.

use std::collections::{BTreeMap, VecDeque};

use conclave_proto::v1::{NodeActivity, NodeEvent, NodeEventKind, TrafficPeriod};
use conclave_replica::Histogram;

const PERIOD_MS: u32 = 30_000;
/// A quarter of an hour.
const PERIODS_KEPT: u32 = 30;
const EVENTS_MAX: usize = 64;
/// A member is lost after so many samples in a row. A new leader has yet to hear from its members.
const SILENT_SAMPLES_MIN: u32 = 2;

/// The state of the node at one moment.
#[derive(Clone, Default)]
pub(crate) struct ActivitySample {
    pub(crate) now_ms: u64,
    /// All requests since the start of the process.
    pub(crate) totals: TrafficPeriod,
    pub(crate) is_open: bool,
    /// `None` without a quorum.
    pub(crate) leadership: Option<Leadership>,
    /// On the leader: whether each other member responds, by name.
    pub(crate) members: BTreeMap<String, bool>,
}

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Leadership {
    pub(crate) term: u64,
    pub(crate) leader: String,
}

#[derive(Default)]
pub(crate) struct ActivityLog {
    /// `None` before the first sample.
    started_ms: Option<u64>,
    sampled_ms: u64,
    totals: TrafficPeriod,
    periods: VecDeque<TrafficPeriod>,
    is_open: bool,
    /// The last one that the node has known.
    leadership: Option<Leadership>,
    /// For how many samples each member has been silent.
    silences: BTreeMap<String, u32>,
    events: VecDeque<NodeEvent>,
    events_since_ms: u64,
}

impl ActivityLog {
    /// Adds what has changed since the last sample. `name` is this node's.
    pub(crate) fn record(&mut self, name: &str, sample: ActivitySample) {
        self.sampled_ms = sample.now_ms;
        if self.started_ms.is_none() {
            self.started_ms = Some(sample.now_ms);
            self.events_since_ms = sample.now_ms;
            self.add_event(NodeEventKind::Started, name, 0);
        }
        if self.is_open != sample.is_open {
            self.is_open = sample.is_open;
            let kind = if sample.is_open { NodeEventKind::Opened } else { NodeEventKind::Sealed };
            self.add_event(kind, name, 0);
        }
        if let Some(new) = sample.leadership.filter(|it| self.leadership.as_ref() != Some(it)) {
            // The first leader that a node meets may have been elected long ago.
            if self.leadership.is_some() || new.leader == name {
                self.add_event(NodeEventKind::Elected, &new.leader, new.term);
            }
            self.leadership = Some(new);
        }
        self.record_members(sample.members);
        self.record_requests(sample.totals);
    }

    /// `None` before the first sample.
    pub(crate) fn report(&self) -> Option<NodeActivity> {
        let bounds = Histogram::default();
        let bounds = bounds.buckets().map(|(seconds, _)| seconds).filter(|it| it.is_finite());
        Some(NodeActivity {
            started_ms: self.started_ms?,
            sampled_ms: self.sampled_ms,
            period_ms: PERIOD_MS,
            periods_kept: PERIODS_KEPT,
            duration_bounds_us: bounds.map(|seconds| (seconds * 1e6).round() as u64).collect(),
            periods: self.periods.iter().cloned().collect(),
            events_since_ms: self.events_since_ms,
            events: self.events.iter().cloned().collect(),
        })
    }

    fn record_members(&mut self, members: BTreeMap<String, bool>) {
        let before = std::mem::take(&mut self.silences);
        for (name, responds) in members {
            let silence = before.get(&name).copied().unwrap_or(0);
            if responds {
                if silence >= SILENT_SAMPLES_MIN {
                    self.add_event(NodeEventKind::Returned, &name, 0);
                }
                continue;
            }
            if silence == SILENT_SAMPLES_MIN - 1 {
                self.add_event(NodeEventKind::Lost, &name, 0);
            }
            self.silences.insert(name, silence.saturating_add(1));
        }
    }

    fn record_requests(&mut self, totals: TrafficPeriod) {
        let period_ms = u64::from(PERIOD_MS);
        let start_ms = self.sampled_ms - self.sampled_ms % period_ms;
        let oldest_ms = start_ms.saturating_sub(period_ms * u64::from(PERIODS_KEPT - 1));
        // A clock that is set back leaves periods in the future.
        self.periods.retain(|period| (oldest_ms..=start_ms + period_ms).contains(&period.start_ms));
        if totals == self.totals {
            return;
        }
        if self.periods.back().is_none_or(|last| last.start_ms < start_ms) {
            self.periods.push_back(TrafficPeriod { start_ms, ..TrafficPeriod::default() });
        }
        let period = self.periods.back_mut().expect("a period exists, or was just added");
        let before = std::mem::replace(&mut self.totals, totals);
        period.succeeded += self.totals.succeeded - before.succeeded;
        period.refused += self.totals.refused - before.refused;
        period.failed += self.totals.failed - before.failed;
        period.throttled += self.totals.throttled - before.throttled;
        period.durations.resize(self.totals.durations.len(), 0);
        for (bucket, total) in self.totals.durations.iter().enumerate() {
            period.durations[bucket] += total - before.durations.get(bucket).unwrap_or(&0);
        }
    }

    fn add_event(&mut self, kind: NodeEventKind, node: &str, term: u64) {
        if self.events.len() == EVENTS_MAX
            && let Some(forgotten) = self.events.pop_front()
        {
            self.events_since_ms = forgotten.time_ms + 1;
        }
        let node = node.to_owned();
        self.events.push_back(NodeEvent {
            time_ms: self.sampled_ms,
            kind: kind.into(),
            node,
            term,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn led_by(leader: &str, term: u64) -> Option<Leadership> {
        Some(Leadership { term, leader: leader.to_owned() })
    }

    #[test]
    fn changes_of_the_state_become_events() {
        let mut log = ActivityLog::default();
        let states = [
            (false, None, None),
            (true, led_by("n2", 1), None),
            (true, None, None),
            (true, led_by("n1", 2), Some(false)),
            (true, led_by("n1", 2), Some(true)),
            (true, led_by("n1", 2), Some(false)),
            (true, led_by("n1", 2), Some(false)),
            (true, led_by("n1", 2), Some(false)),
            (true, led_by("n1", 2), Some(true)),
            (false, None, None),
        ];
        for (now_ms, (is_open, leadership, responds)) in (0..).zip(states) {
            let members = responds.into_iter().map(|it| ("n2".to_owned(), it)).collect();
            let sample =
                ActivitySample { now_ms, is_open, leadership, members, ..Default::default() };
            log.record("n1", sample);
        }
        let line = |it: &NodeEvent| format!("{} {:?} {}", it.time_ms, it.kind(), it.node);
        assert_eq!(
            log.report().unwrap().events.iter().map(line).collect::<Vec<_>>(),
            [
                "0 Started n1",
                "1 Opened n1",
                "3 Elected n1",
                "6 Lost n2",
                "8 Returned n2",
                "9 Sealed n1"
            ]
        );
    }

    #[test]
    fn the_log_is_bounded_and_says_where_it_begins() {
        let mut log = ActivityLog::default();
        for step in 1..=200 {
            let durations = vec![2 * step, step];
            let totals = TrafficPeriod {
                succeeded: 2 * step,
                failed: step,
                durations,
                ..Default::default()
            };
            let sample = ActivitySample {
                now_ms: step * 10_000,
                totals,
                leadership: led_by("n1", step),
                ..Default::default()
            };
            log.record("n1", sample);
        }
        let NodeActivity { periods, events, events_since_ms, .. } = log.report().unwrap();
        assert_eq!((periods.len(), events.len()), (PERIODS_KEPT as usize, EVENTS_MAX));
        assert_eq!(events_since_ms, events[0].time_ms - 10_000 + 1);
        for period in periods {
            assert_eq!((period.succeeded, period.failed, period.durations), (6, 3, vec![6, 3]));
        }
    }
}
