//! Puts the model's questions to the product's own rules, and remembers the answers.

use std::cell::RefCell;
use std::collections::{BTreeSet, HashMap};
use std::hash::Hash;
use std::time::Duration;

use conclave_replica::fence::verdict::{
    LogPosition, MemberAnswer, Obstacle, PeerReport, Verdict, judge,
};
use conclave_replica::fence::{BootTime, FENCE_TIMEOUT, Fence, Poll, PollResponse};
use conclave_replica::types::{Leader, LogId, RaftId};

use super::world::{
    AGE_MAX, Bounds, FenceState, LogLength, NODES_MAX, NodeSet, Server, SurveyAnswer, TICK, Ticks,
    members, subsets,
};

/// Every call of the rules happens at this time. The model keeps only ages.
const NOW: BootTime = Duration::from_secs(1_000);

pub(super) struct Rules {
    bounds: Bounds,
    events: Memo<(Server, Event), Server>,
    polls: Memo<PollQuestion, Option<Server>>,
    surveys: Memo<SurveyQuestion, Outcome>,
}

/// What can happen to the fence of a running node, apart from a poll.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Event {
    /// Time passes. The node believes in a quorum, even in one that is long gone.
    Tick { needs_fence: bool },
    /// The node renews its lease no more, or is paused, until the lease has ended.
    LeaseEnds,
    /// The signed statement of `standby resume` arrives.
    Statement,
    /// The node answers the survey of a promotion.
    Survey,
}

/// A poll of the fenced node `asker`.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct PollQuestion {
    pub(super) asker: usize,
    pub(super) server: Server,
    /// The time since the poll began.
    pub(super) age: Ticks,
    pub(super) logs: [LogLength; NODES_MAX],
    /// The other nodes that may have answered.
    pub(super) reachable: NodeSet,
    /// Whether the group could commit at some time during the poll.
    pub(super) had_quorum: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct SurveyQuestion {
    pub(super) standby: usize,
    pub(super) log: LogLength,
    /// The entries that the standby knows to be committed.
    pub(super) known_committed: LogLength,
    pub(super) answers: [SurveyAnswer; NODES_MAX],
}

/// The product's verdict or obstacle, with nodes in place of names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Lossless,
    LosslessUnlessPromoted { silent: NodeSet },
    MayLoseWrites { silent: NodeSet },
    AlreadyPromoted,
    Serving,
    NotFenced(usize),
    NewerLog(usize),
}

impl Rules {
    pub(super) fn new(bounds: Bounds) -> Self {
        Self { bounds, events: Memo::new(), polls: Memo::new(), surveys: Memo::new() }
    }

    pub(super) fn start(needs_fence: bool) -> Server {
        let mut fence = Fence::new(FENCE_TIMEOUT, [0; 32]);
        if needs_fence {
            fence.raise_at_start(NOW);
        }
        Server { fence: observe(&fence, NOW), is_signed: false }
    }

    pub(super) fn apply(&self, server: Server, event: Event) -> Server {
        self.events.get((server, event), || {
            let mut fence = rebuild(server.fence);
            let signed = Vec::from_iter(fence.challenge(NOW).filter(|_| server.is_signed));
            let mut now = NOW;
            match event {
                Event::Tick { needs_fence } => {
                    now += TICK;
                    fence.renew(needs_fence, true, now);
                }
                Event::LeaseEnds => now += FENCE_TIMEOUT,
                Event::Statement => drop(fence.lift_by_operator(&signed, now)),
                Event::Survey => fence.answer_survey(),
            }
            let is_signed = fence.clone().lift_by_operator(&signed, now).is_some();
            Server { fence: observe(&fence, now), is_signed }
        })
    }

    /// The asker afterwards, if any choice of answers lifts its fence.
    pub(super) fn poll(&self, question: PollQuestion) -> Option<Server> {
        self.polls.get(question, || {
            let PollQuestion { asker, server, age, logs, reachable, had_quorum } = question;
            let began = NOW - TICK * age.into();
            let lift = |heard: NodeSet, has_quorum: bool| {
                let own = self.answer_poll(logs[asker], false);
                let mut poll = Poll::begin(asker as RaftId, own, began);
                for n in members(heard) {
                    poll.record(n as RaftId, self.answer_poll(logs[n], has_quorum));
                }
                let mut fence = rebuild(server.fence);
                fence.lift_by_poll(&poll, NOW)?;
                Some(Server { fence: observe(&fence, NOW), is_signed: false })
            };
            subsets(reachable).find_map(|heard| lift(heard, had_quorum).or(lift(heard, false)))
        })
    }

    fn answer_poll(&self, log: LogLength, has_quorum: bool) -> PollResponse {
        let [old, new] = self.bounds.configuration(log);
        let last_log_id = Some(LogId::new(Leader { term: 1, node_id: 1 }, log.into()));
        PollResponse { has_quorum, last_log_id, voters: raft_ids(old | new) }
    }

    pub(super) fn judge(&self, question: SurveyQuestion) -> Outcome {
        self.surveys.get(question, || {
            let SurveyQuestion { standby, log, known_committed, answers } = question;
            let mut asked = Vec::new();
            for n in members(self.bounds.roster(log) & !(1 << standby)) {
                let answer = report(answers[n]);
                asked.push(MemberAnswer { name: n.to_string(), raft_id: n as RaftId, answer });
            }
            let voter_sets = (known_committed..=log).flat_map(|it| self.bounds.configuration(it));
            let voter_sets: Vec<_> = voter_sets.map(raft_ids).collect();
            match judge((standby as RaftId, position(log)), &asked, &voter_sets) {
                Ok(Verdict::Lossless) => Outcome::Lossless,
                Ok(Verdict::LosslessUnlessPromoted { silent }) => {
                    Outcome::LosslessUnlessPromoted { silent: parse_names(&silent) }
                }
                Ok(Verdict::MayLoseWrites { silent }) => {
                    Outcome::MayLoseWrites { silent: parse_names(&silent) }
                }
                Err(Obstacle::Promoted(_)) => Outcome::AlreadyPromoted,
                Err(Obstacle::Serving(_)) => Outcome::Serving,
                Err(Obstacle::NotFenced(name)) => Outcome::NotFenced(parse_name(&name)),
                Err(Obstacle::NewerLog(name)) => Outcome::NewerLog(parse_name(&name)),
            }
        })
    }
}

/// A real fence that is in `state` at [`NOW`].
fn rebuild(state: FenceState) -> Fence {
    let mut fence = Fence::new(FENCE_TIMEOUT, [0; 32]);
    match state {
        FenceState::NotNeeded => {}
        FenceState::Leased => fence.renew(true, true, NOW),
        FenceState::Fenced(age) => fence.raise_at_start(NOW - TICK * age.into()),
    }
    fence
}

fn observe(fence: &Fence, now: BootTime) -> FenceState {
    match fence.status(now) {
        Some(status) => {
            let age = status.age.as_secs() / TICK.as_secs();
            FenceState::Fenced(age.min(AGE_MAX.into()) as Ticks)
        }
        None if fence.status(now + FENCE_TIMEOUT).is_some() => FenceState::Leased,
        None => FenceState::NotNeeded,
    }
}

fn report(answer: SurveyAnswer) -> PeerReport {
    match answer {
        SurveyAnswer::Silent => PeerReport::Silent,
        SurveyAnswer::Unproven => PeerReport::Unproven { log: Some(position(0)) },
        SurveyAnswer::Promoted => PeerReport::Promoted,
        SurveyAnswer::Serving => PeerReport::Serving,
        SurveyAnswer::Proven { fenced, log } => {
            PeerReport::Proven { fenced: fenced.map(|age| TICK * age.into()), log: position(log) }
        }
    }
}

fn position(log: LogLength) -> LogPosition {
    LogPosition { term: 1, leader: 1, index: log.into() }
}

fn raft_ids(set: NodeSet) -> BTreeSet<RaftId> {
    members(set).map(|n| n as RaftId).collect()
}

/// Both a name and the text for a voter without a name end in the node's number.
fn parse_name(name: &str) -> usize {
    name.rsplit(' ').next().and_then(|number| number.parse().ok()).expect("a node's number")
}

fn parse_names(names: &[String]) -> NodeSet {
    names.iter().map(|name| 1 << parse_name(name)).sum()
}

/// The results of a pure function.
pub(super) struct Memo<K, V>(RefCell<HashMap<K, V>>);

impl<K: Eq + Hash, V: Clone> Memo<K, V> {
    pub(super) fn new() -> Self {
        Self(RefCell::default())
    }

    pub(super) fn get(&self, key: K, compute: impl FnOnce() -> V) -> V {
        self.0.borrow_mut().entry(key).or_insert_with(compute).clone()
    }
}
