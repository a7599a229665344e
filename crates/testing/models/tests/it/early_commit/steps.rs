//! What the nodes and the network can do, and what must hold afterwards.

use std::hash::{Hash, Hasher};

use conclave_models::Model;
use conclave_planted_bugs::Bug;
use conclave_replica::early_commit::rules::{LeaderView, Notice, durable_elsewhere};

use super::Bounds;
use super::raft::{Entry, Kind, Log, NODES, State, Term, members};

#[derive(Debug)]
#[expect(dead_code, reason = "a trace prints the fields")]
pub(super) enum Step {
    Elect { node: usize, by: Vec<usize> },
    Append { term: u8, kind: Kind, is_synced: bool },
    Replicate { term: u8, to: usize, up_to: u8, progress: Progress },
    Sync { node: usize },
    Crash { node: usize },
    CommitEarly { node: usize, notice_of_term: u8, up_to: u8 },
    RollBack { node: usize, to: u8 },
}

/// How far a follower gets with the entries that it has received.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Progress {
    Unsynced,
    SyncedUnheard,
    Acknowledged,
}

type Emit<'a> = &'a mut dyn FnMut(Step, State);

impl Model for Bounds {
    type State = State;
    type Step = Step;

    /// Each voter may be the first leader, and all nodes have its first entry.
    fn first_states(&self) -> Vec<State> {
        let mut log = Log::default();
        log.push(Entry { term: 1, kind: Kind::Blank });
        let mut first = State { last_term: 1, committed: log, ..State::default() };
        first.terms[1] = Term { is_leading: true, log, committed: 1 };
        for node in &mut first.nodes {
            (node.vote, node.log, node.matched[1]) = (1, log, 1);
            node.reported = if self.has_rollback { (1, 1) } else { (0, 0) };
        }
        let led_by = |leader: usize| {
            let mut state = first;
            state.nodes[leader].won = 1 << 1;
            state
        };
        members(self.voters).map(led_by).collect()
    }

    fn steps(&self, state: &State, emit: Emit<'_>) {
        let emit = &mut |step, after| {
            if after != *state {
                emit(step, self.let_leaders_count(after));
            }
        };
        for node in members(state.those(|node| !node.is_stopped)) {
            self.elect(state, node, emit);
            self.sync_or_crash(state, node, emit);
            self.roll_back(state, node, emit);
            for term in 1..=state.last_term {
                match state.leader_of(term) == node {
                    true => self.append(state, term, emit),
                    false => {
                        self.replicate(state, term, node, emit);
                        self.commit_early(state, term, node, emit);
                    }
                }
            }
        }
    }

    /// After a loss of power on all nodes, every node that can win has all answered entries.
    fn check(&self, state: &State) -> Result<(), String> {
        if state.has_diverged {
            return Err("two nodes have committed different entries".to_owned());
        }
        for candidate in members(state.those(|node| !node.is_stopped)) {
            let log = state.nodes[candidate].durable_log();
            let votes = state.those(|it| !it.is_stopped && log.is_as_recent_as(&it.durable_log()));
            let has_all = |answered: &Log| log.common_len(answered) == answered.len();
            let is_complete = has_all(&state.committed) && has_all(&state.committed_early);
            if log.is_quorum(votes, self) && !is_complete {
                return Err(format!("node {candidate} can be elected without an answered entry"));
            }
        }
        Ok(())
    }

    /// Nodes are interchangeable if they belong to the same sets of voters.
    fn identify(&self, state: &State, mut hasher: &mut dyn Hasher) {
        let sets = [self.voters, self.next_voters.unwrap_or_default()];
        let mut nodes: [_; NODES] =
            std::array::from_fn(|node| (sets.map(|set| set >> node & 1), state.nodes[node]));
        nodes.sort_unstable();
        State { nodes: nodes.map(|(_, node)| node), ..*state }.hash(&mut hasher);
    }
}

impl Bounds {
    fn elect(&self, state: &State, node: usize, emit: Emit<'_>) {
        let (term, mut log) = (state.last_term + 1, state.nodes[node].log);
        // A vote is durable only after the entries before it.
        let willing =
            state.those(|it| !it.is_stopped && it.unsynced == 0 && log.is_as_recent_as(&it.log));
        let is_voter = log.voters(self).iter().any(|voters| voters & 1 << node != 0);
        if term > self.terms || !is_voter {
            return;
        }
        log.push(Entry { term, kind: Kind::Blank });
        for votes in (0..=willing).filter(|votes| votes & !willing == 0 && votes & 1 << node != 0) {
            // Further nodes learn of the term from its first message.
            let is_spare = |it: usize| it != node && log.is_quorum(votes & !(1 << it), self);
            if !log.is_quorum(votes, self) || members(votes).any(is_spare) {
                continue;
            }
            let mut after = State { last_term: term, ..*state };
            after.terms[usize::from(term)] = Term { is_leading: true, log, committed: 0 };
            members(votes).for_each(|voter| after.nodes[voter].vote = term);
            after.nodes[node].won |= 1 << term;
            after.nodes[node].log = log;
            after.nodes[node].matched[usize::from(term)] = log.len();
            emit(Step::Elect { node, by: members(votes).collect() }, after);
        }
    }

    fn append(&self, state: &State, term: u8, emit: Emit<'_>) {
        let Term { is_leading, log, committed } = state.terms[usize::from(term)];
        let leader = state.leader_of(term);
        let has_own_commit = log.get(committed).is_some_and(|entry| entry.term == term);
        let is_joint_committed = log
            .last_change()
            .is_some_and(|(index, kind)| kind == Kind::Joint && index <= committed);
        let kinds = [
            (Kind::Use, state.requests < self.requests),
            (Kind::Write, state.requests < self.requests && self.has_writes),
            (Kind::Joint, self.next_voters.is_some() && log.last_change().is_none()),
            (Kind::Final, is_joint_committed),
            (Kind::Revert, is_joint_committed),
        ];
        for (kind, is_possible) in kinds {
            let is_request = matches!(kind, Kind::Use | Kind::Write);
            if !is_leading || !is_possible || !is_request && !has_own_commit {
                continue;
            }
            let mut after = State { requests: state.requests + u8::from(is_request), ..*state };
            after.terms[usize::from(term)].log.push(Entry { term, kind });
            after.nodes[leader].log.push(Entry { term, kind });
            after.nodes[leader].unsynced += 1;
            if self.may_leave_unsynced(state, leader) {
                emit(Step::Append { term, kind, is_synced: false }, after);
            }
            emit(Step::Append { term, kind, is_synced: true }, after.with_sync(leader));
        }
    }

    /// Delivers any part of the log of any leader, however late.
    fn replicate(&self, state: &State, term: u8, to: usize, emit: Emit<'_>) {
        let (sent, before) = (state.terms[usize::from(term)].log, state.nodes[to]);
        if before.vote > term {
            return;
        }
        let common = before.log.common_len(&sent);
        for up_to in 1..=sent.len() {
            let mut after = *state;
            let node = &mut after.nodes[to];
            node.vote = term;
            // A new vote is durable after all earlier entries.
            let durable = before.log.len() - if before.vote < term { 0 } else { before.unsynced };
            node.unsynced = before.log.len() - durable;
            if up_to > common {
                (node.log, node.unsynced) = (sent.up_to(up_to), up_to - durable.min(common));
            }
            let step = |progress| Step::Replicate { term, to, up_to, progress };
            if self.may_leave_unsynced(state, to) {
                emit(step(Progress::Unsynced), after);
            }
            after = after.with_sync(to);
            // Otherwise a late acknowledgement only keeps the leader from counting.
            if self.has_rollback && !state.has_rolled_back {
                emit(step(Progress::SyncedUnheard), after);
                after.nodes[to].reported = before.reported.max((term, up_to));
            }
            if state.terms[usize::from(term)].is_leading {
                let matched = &mut after.nodes[to].matched[usize::from(term)];
                *matched = up_to.max(*matched);
            }
            emit(step(Progress::Acknowledged), after);
        }
    }

    fn may_leave_unsynced(&self, state: &State, node: usize) -> bool {
        self.has_unsynced_writes && state.those(|it| it.unsynced > 0) & !(1 << node) == 0
    }

    fn sync_or_crash(&self, state: &State, node: usize, emit: Emit<'_>) {
        if state.nodes[node].unsynced == 0 {
            return;
        }
        emit(Step::Sync { node }, state.with_sync(node));
        let mut after = state.without_leadership(node);
        (after.nodes[node].log, after.nodes[node].unsynced) = (state.nodes[node].durable_log(), 0);
        emit(Step::Crash { node }, after);
    }

    /// Lets `node` act on a notice that its leader has sent in `term`, which may be a later term.
    fn commit_early(&self, state: &State, term: u8, node: usize, emit: Emit<'_>) {
        let (follower, sent) = (state.nodes[node], state.terms[usize::from(term)].log);
        if follower.vote > term || state.leader_of(follower.vote) != state.leader_of(term) {
            return;
        }
        let named = follower.notices[usize::from(term)];
        let (log, own) = (follower.durable_log(), state.terms[usize::from(follower.vote)]);
        let known_commit = own.committed.min(log.common_len(&own.log));
        for index in (1..=sent.len()).filter(|index| self.has_old_leaders || *index == named) {
            let durable_elsewhere = state.log_id(&sent, index).unwrap();
            let claimed = if self.has_old_leaders { 0 } else { durable_elsewhere.leader_id.term };
            let notice = Notice { term: claimed, durable_elsewhere };
            let may_commit = |index: &u8| {
                let is_use = log.get(*index).unwrap().kind == Kind::Use;
                let entry = state.log_id(&log, *index).unwrap();
                notice.may_commit(state.leader_id(follower.vote), entry, is_use)
            };
            let Some(up_to) = (known_commit + 1..=log.len()).take_while(may_commit).last() else {
                continue;
            };
            let mut after = *state;
            after.has_diverged |= !extend(&mut after.committed_early, log.up_to(up_to));
            let is_use = |index| log.get(index).unwrap().kind == Kind::Use;
            if self.has_rollback && (known_commit + 1..=up_to).all(is_use) {
                after.nodes[node].answered_uses = up_to;
            }
            emit(Step::CommitEarly { node, notice_of_term: term, up_to }, after);
        }
    }

    /// A follower restarts with a disk that has lost its last entries from the present leader.
    fn roll_back(&self, state: &State, node: usize, emit: Emit<'_>) {
        let before = state.nodes[node];
        if !self.has_rollback || state.has_rolled_back || state.leader_of(before.vote) == node {
            return;
        }
        let (term, index) = before.reported;
        let seen = state.position(term, &state.terms[usize::from(term)].log, index);
        let is_lost = |to: &u8| before.log.get(to + 1).unwrap().term == before.vote;
        for to in (1..before.log.len()).filter(is_lost) {
            let mut after = State { has_rolled_back: true, ..*state };
            after.nodes[node].log = before.log.up_to(to);
            after.nodes[node].is_stopped = state.position(before.vote, &before.log, to) < seen;
            // The known gap: the uses that this node has answered early may be lost.
            if to < before.answered_uses && !after.nodes[node].is_stopped {
                after.committed_early = state.committed_early.up_to(to);
            }
            for node in &mut after.nodes {
                (node.reported, node.answered_uses) = ((0, 0), 0);
            }
            emit(Step::RollBack { node, to }, after);
        }
    }

    /// Each leader commits what it can, and sends its notices. Forgets what has no more effect.
    fn let_leaders_count(&self, mut state: State) -> State {
        for term in 1..=state.last_term {
            let (at, leader) = (usize::from(term), state.leader_of(term));
            state.terms[at].is_leading &= state.nodes[leader].vote == term;
            let Term { is_leading, log, committed } = state.terms[at];
            if is_leading {
                let has_quorum = |index: &u8| {
                    let copies = state.those(|node| node.matched[at] >= *index);
                    log.get(*index).unwrap().term == term && log.is_quorum(copies, self)
                };
                if let Some(index) = (committed + 1..=log.len()).rfind(has_quorum) {
                    state.terms[at].committed = index;
                    state.has_diverged |= !extend(&mut state.committed, log.up_to(index));
                }
                self.send_notices(&mut state, term);
            }
            let committed = state.terms[at].committed;
            for node in &mut state.nodes {
                if !is_leading {
                    node.matched[at] = 0;
                }
                if node.vote > term || node.notices[at] <= committed {
                    node.notices[at] = 0;
                }
            }
        }
        state
    }

    fn send_notices(&self, state: &mut State, term: u8) {
        let (at, leader) = (usize::from(term), state.leader_of(term));
        let Term { log, committed, .. } = state.terms[at];
        let [voters, next_voters] = log.voters(self);
        let synced_by = |node: usize| {
            let is_overrated = node == leader && Bug::LeaderCountedUnsynced.is_active();
            let index = if is_overrated { log.len() } else { state.nodes[node].matched[at] };
            (node as u64, state.log_id(&log, index))
        };
        let synced: Vec<_> = members(voters).map(synced_by).collect();
        let is_change_committed = log.last_change().is_none_or(|(index, _)| index <= committed);
        let view = LeaderView {
            leader: state.leader_id(term),
            synced: &synced,
            is_membership_stable: voters == next_voters && is_change_committed,
            committed: state.log_id(&log, committed),
        };
        for follower in (0..NODES).filter(|node| *node != leader) {
            let Some(notice) = durable_elsewhere(&view, follower as u64) else { continue };
            // The state keeps only the index, and `commit_early` takes the term from the entry.
            assert_eq!(notice.term, notice.durable_elsewhere.leader_id.term);
            state.nodes[follower].notices[at] = notice.durable_elsewhere.index as u8;
        }
    }
}

impl State {
    /// A leader counts itself at once. A follower's acknowledgement is part of `Replicate`.
    fn with_sync(mut self, node: usize) -> Self {
        let term = self.nodes[node].vote;
        self.nodes[node].unsynced = 0;
        if self.leader_of(term) == node {
            self.nodes[node].matched[usize::from(term)] = self.nodes[node].log.len();
        }
        self
    }

    fn without_leadership(mut self, node: usize) -> Self {
        let term = self.nodes[node].vote;
        self.terms[usize::from(term)].is_leading &= self.leader_of(term) != node;
        self
    }
}

/// Makes `longest` the longer of two logs. Returns false if they contradict each other.
fn extend(longest: &mut Log, log: Log) -> bool {
    let agrees = longest.common_len(&log) == longest.len().min(log.len());
    if log.len() > longest.len() {
        *longest = log;
    }
    agrees
}
