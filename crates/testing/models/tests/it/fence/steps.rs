//! What nodes and operators can do, and the invariants.

use std::hash::{Hash, Hasher};

use conclave_models::Model;
use conclave_replica::fence::verdict::{QUIET_PERIOD, SURVEY_WINDOW};

use super::ending::Endings;
use super::rules::{Event, Outcome, PollQuestion, Rules, SurveyQuestion};
use super::world::{
    AGE_MAX, Bounds, LogChange, Mistake, NODES_MAX, Node, NodeSet, Process, Server, SurveyAnswer,
    TICK, Ticks, World, contains, members, older, subsets,
};

/// How many nodes `standby promote` may have locked or promoted at once: one at each site.
const PROMOTIONS_MAX: u32 = 2;

pub(super) const TWO_GROUPS: &str = "the old group can commit after a promotion";
pub(super) const LOST_WRITE: &str = "a lossless promotion lacks a committed entry";
pub(super) const UNWARNED: &str = "a second promotion is not warned of the first";

pub(super) struct FenceModel {
    bounds: Bounds,
    rules: Rules,
    endings: Endings,
}

#[derive(Clone, Copy, Hash)]
pub(super) struct State {
    world: World,
    /// Whether a verdict has failed to name a promoted node as silent.
    is_unwarned: bool,
}

/// Nodes count from 0. A set of nodes has one bit for each.
#[derive(Debug)]
#[expect(dead_code, reason = "only traces show the fields")]
pub(super) enum Step {
    TimePasses,
    Starts(usize),
    Stops(usize),
    LeaseEnds(usize),
    GetsEntry(usize),
    LiftsByPoll { node: usize, poll_age: Ticks },
    ResumeSignsFor(usize),
    StatementArrives(usize),
    PromoteLocks(usize),
    PromoteGivesUp(usize),
    AnswersEarly(usize),
    PromoteSurveys { node: usize, heard: NodeSet, outcome: Outcome },
}

type Emit<'a> = &'a mut dyn FnMut(Step, World);

impl Model for FenceModel {
    type State = State;
    type Step = Step;

    fn first_states(&self) -> Vec<State> {
        let down =
            Node { process: Process::Down, log: 0, has_seen_quorum: false, early_answer: None };
        let mut world = World { nodes: [down; NODES_MAX], quorum_age: 0 };
        let tick = Event::Tick { needs_fence: self.bounds.has_goal(0) };
        for node in &mut world.nodes[..self.bounds.nodes] {
            node.process = Process::Running(self.rules.apply(Rules::start(false), tick));
        }
        vec![State { world, is_unwarned: false }]
    }

    fn steps(&self, State { world, .. }: &State, emit: &mut dyn FnMut(Step, State)) {
        let emit = &mut |step: Step, mut after: World| {
            self.track_quorum(&mut after);
            let is_unwarned = match step {
                Step::PromoteSurveys { node, outcome, .. } => {
                    let [old, new] = self.bounds.configuration(world.nodes[node].log);
                    is_unwarned(outcome, world.promoted() & !(1 << node), old | new)
                }
                _ => false,
            };
            emit(step, State { world: after, is_unwarned });
        };
        emit(Step::TimePasses, self.tick(world));
        for n in 0..self.bounds.nodes {
            match world.nodes[n].process {
                Process::Down => self.stopped_steps(world, n, emit),
                Process::Running(server) => self.running_steps(world, n, server, emit),
                Process::Locked { age, survey_age } => {
                    let own_survey_ended =
                        if survey_age.is_some() { end_survey(*world) } else { *world };
                    emit(Step::PromoteGivesUp(n), own_survey_ended.with(n, Process::Down));
                    if TICK * age.into() >= QUIET_PERIOD {
                        self.early_answers(world, n, age, survey_age, emit);
                        self.surveys(world, n, survey_age.is_some(), emit);
                    }
                }
                // Until `recover finish`, the command can be repeated from the old files.
                Process::Promoted { .. } => self.surveys(world, n, false, emit),
            }
        }
    }

    fn check(&self, State { world, is_unwarned }: &State) -> Result<(), String> {
        if world.promoted() != 0 && self.bounds.can_commit(world) {
            return Err(TWO_GROUPS.to_owned());
        }
        let committed = self.bounds.committed(world);
        let lossless = Process::Promoted { is_lossless: true };
        if world.nodes.iter().any(|node| node.process == lossless && node.log < committed) {
            return Err(LOST_WRITE.to_owned());
        }
        if *is_unwarned {
            return Err(UNWARNED.to_owned());
        }
        self.endings.check(&self.rules, world)
    }

    /// The rules know no sites, so all nodes are interchangeable, except one that comes or goes.
    fn identify(&self, state: &State, mut hasher: &mut dyn Hasher) {
        let mut state = *state;
        let has_subject = matches!(self.bounds.change, LogChange::Add | LogChange::Remove);
        state.world.nodes[..self.bounds.nodes - usize::from(has_subject)].sort_unstable();
        state.hash(&mut hasher);
    }
}

impl FenceModel {
    pub(super) fn new(bounds: Bounds) -> Self {
        assert!(TICK * AGE_MAX.into() >= QUIET_PERIOD, "no promotion would ever begin");
        Self { bounds, rules: Rules::new(bounds), endings: Endings::new(bounds) }
    }

    fn track_quorum(&self, world: &mut World) {
        let can_commit = self.bounds.can_commit(world);
        if can_commit {
            world.quorum_age = 0;
        }
        let is_recent = world.quorum_age < AGE_MAX;
        for node in &mut world.nodes {
            let is_fenced = node.server().and_then(Server::fence_age).is_some();
            node.has_seen_quorum = is_fenced && (can_commit || node.has_seen_quorum && is_recent);
        }
    }

    fn tick(&self, world: &World) -> World {
        let mut later = World { quorum_age: older(world.quorum_age), ..*world };
        let mut is_survey_over = false;
        for (n, node) in later.nodes.iter_mut().enumerate() {
            match &mut node.process {
                Process::Running(server) => {
                    let needs_fence = self.bounds.needs_fence(world, n);
                    *server = self.rules.apply(*server, Event::Tick { needs_fence });
                }
                Process::Locked { age, survey_age } => {
                    *age = older(*age);
                    *survey_age = survey_age.map(older);
                    is_survey_over |= survey_age.is_some_and(|it| TICK * it.into() > SURVEY_WINDOW);
                }
                Process::Down | Process::Promoted { .. } => {}
            }
        }
        // A later verdict differs from one at the window's end only in when the node gets promoted.
        if is_survey_over { end_survey(later) } else { later }
    }

    fn stopped_steps(&self, world: &World, n: usize, emit: Emit<'_>) {
        let server = Rules::start(self.bounds.needs_fence(world, n));
        emit(Step::Starts(n), world.with(n, Process::Running(server)));
        let log = world.nodes[n].log;
        let locked = world.select(|node| matches!(node.process, Process::Locked { .. }));
        let is_within_bounds = (locked | world.promoted()).count_ones() < PROMOTIONS_MAX;
        if is_within_bounds && self.bounds.is_standby(n, log) && self.bounds.nodes > 1 {
            let locked = Process::Locked { age: 0, survey_age: None };
            emit(Step::PromoteLocks(n), world.with(n, locked));
        }
    }

    fn running_steps(&self, world: &World, n: usize, server: Server, emit: Emit<'_>) {
        let with = |server| world.with(n, Process::Running(server));
        emit(Step::Stops(n), world.with(n, Process::Down));
        let Some(fence_age) = server.fence_age() else {
            emit(Step::LeaseEnds(n), with(self.rules.apply(server, Event::LeaseEnds)));
            if self.can_get_entry(world, n) {
                let mut after = *world;
                after.nodes[n].log += 1;
                emit(Step::GetsEntry(n), after);
            }
            return;
        };
        for poll_age in 0..=fence_age {
            if let Some(lifted) = self.rules.poll(self.poll_question(world, n, server, poll_age)) {
                emit(Step::LiftsByPoll { node: n, poll_age }, with(lifted));
            }
        }
        // Each run of `standby resume` signs for some fenced nodes, and may fail at any point.
        let is_true = world.promoted() == 0 && !has_survey(world);
        if server.is_signed {
            emit(Step::StatementArrives(n), with(self.rules.apply(server, Event::Statement)));
        } else if is_true || self.bounds.mistake == Some(Mistake::FalseResume) {
            emit(Step::ResumeSignsFor(n), with(Server { is_signed: true, ..server }));
        }
    }

    /// An unfenced node copies an entry from another one, or appends it as a leader that may have
    /// lost its quorum.
    fn can_get_entry(&self, world: &World, n: usize) -> bool {
        let log = world.nodes[n].log;
        match world.select(|node| node.log > log) {
            0 => {
                let is_due = log < self.bounds.log_max() && self.bounds.committed(world) == log;
                is_due && contains(self.bounds.roster(log), n)
            }
            ahead => ahead & world.unfenced() != 0,
        }
    }

    /// Any node may have answered that has had no lock at some time since the poll began.
    fn poll_question(&self, world: &World, n: usize, server: Server, age: Ticks) -> PollQuestion {
        let reachable = world.select(|node| match node.process {
            Process::Down | Process::Running(_) => true,
            Process::Locked { age: lock_age, .. } => lock_age <= age,
            Process::Promoted { .. } => age == AGE_MAX,
        });
        PollQuestion {
            asker: n,
            server,
            age,
            logs: world.nodes.map(|node| node.log),
            reachable: reachable & self.bounds.all() & !(1 << n),
            had_quorum: world.nodes[n].has_seen_quorum && world.quorum_age <= age,
        }
    }

    /// The members that can still answer the survey of `n`.
    fn reachable_members(&self, world: &World, n: usize) -> NodeSet {
        self.bounds.roster(world.nodes[n].log) & !(1 << n) & (world.running() | world.promoted())
    }

    /// Only one survey at a time is slow.
    fn early_answers(
        &self,
        world: &World,
        n: usize,
        age: Ticks,
        survey_age: Option<Ticks>,
        emit: Emit<'_>,
    ) {
        if !self.bounds.has_slow_survey || survey_age.is_none() && has_survey(world) {
            return;
        }
        let waiting = world.select(|node| node.early_answer.is_none());
        for m in members(self.reachable_members(world, n) & waiting) {
            let mut after =
                world.with(n, Process::Locked { age, survey_age: survey_age.or(Some(0)) });
            let mut answers = [SurveyAnswer::Silent; NODES_MAX];
            answers[m] = answer_survey(&self.bounds, &self.rules, &mut after, m);
            after.nodes[m].early_answer = Some(answers[m]);
            // An obstacle ends the command, whatever the other members answer.
            let log = world.nodes[n].log;
            let alone = SurveyQuestion { standby: n, log, known_committed: 0, answers };
            if !is_obstacle(self.rules.judge(alone)) {
                emit(Step::AnswersEarly(m), after);
            }
        }
    }

    /// Each way in which the survey of `n` can end.
    fn surveys(&self, world: &World, n: usize, is_slow: bool, emit: Emit<'_>) {
        let log = world.nodes[n].log;
        let early = if is_slow { world.select(|node| node.early_answer.is_some()) } else { 0 };
        for heard in subsets(self.reachable_members(world, n) & !early) {
            let mut after = if is_slow { end_survey(*world) } else { *world };
            let mut answers = [SurveyAnswer::Silent; NODES_MAX];
            for m in members(self.bounds.all()) {
                answers[m] = match world.nodes[m] {
                    _ if contains(heard, m) => {
                        answer_survey(&self.bounds, &self.rules, &mut after, m)
                    }
                    Node { early_answer: Some(answer), .. } if is_slow => answer,
                    Node { process: Process::Running(_), .. } => SurveyAnswer::Unproven,
                    _ => SurveyAnswer::Silent,
                };
            }
            for known_committed in 0..=log.min(self.bounds.committed(world)) {
                let question = SurveyQuestion { standby: n, log, known_committed, answers };
                let outcome = self.rules.judge(question);
                let mut after = after;
                if self.goes_ahead(world, n, outcome) {
                    let is_lossless = !matches!(outcome, Outcome::MayLoseWrites { .. });
                    after = after.with(n, Process::Promoted { is_lossless });
                }
                emit(Step::PromoteSurveys { node: n, heard: heard | early, outcome }, after);
            }
        }
    }

    /// A script confirms nothing, and so goes ahead wherever the command lets it. Over a silent
    /// quorum, operators go ahead only as the guide says.
    fn goes_ahead(&self, world: &World, n: usize, outcome: Outcome) -> bool {
        let Outcome::MayLoseWrites { silent } = outcome else { return !is_obstacle(outcome) };
        let mistake = self.bounds.mistake;
        // After the confirmation, the command waits for the quiet period again.
        let are_off =
            silent & world.running() == 0 && TICK * world.quorum_age.into() >= QUIET_PERIOD;
        let is_standby = self.bounds.is_standby(n, self.bounds.committed(world));
        (are_off || mistake == Some(Mistake::FalseSwitchedOff))
            && (is_standby || mistake == Some(Mistake::FormerStandby))
    }
}

/// The answer of the running or promoted node `m`, with its effect on that node.
pub(super) fn answer_survey(
    bounds: &Bounds,
    rules: &Rules,
    world: &mut World,
    m: usize,
) -> SurveyAnswer {
    let Some(server) = world.nodes[m].server() else { return SurveyAnswer::Promoted };
    world.nodes[m].process = Process::Running(rules.apply(server, Event::Survey));
    match server.fence_age() {
        None if bounds.can_commit(world) => SurveyAnswer::Serving,
        fenced => SurveyAnswer::Proven { fenced, log: world.nodes[m].log },
    }
}

fn is_obstacle(outcome: Outcome) -> bool {
    use Outcome::{AlreadyPromoted, NewerLog, NotFenced, Serving};
    matches!(outcome, AlreadyPromoted | Serving | NotFenced(_) | NewerLog(_))
}

/// Whether `outcome` lets operators go ahead without doubt about the nodes `promoted`. A standby can
/// name only the `voters` in its own log.
fn is_unwarned(outcome: Outcome, promoted: NodeSet, voters: NodeSet) -> bool {
    match outcome {
        Outcome::Lossless => promoted != 0,
        Outcome::LosslessUnlessPromoted { silent } => promoted & voters & !silent != 0,
        _ => false,
    }
}

fn has_survey(world: &World) -> bool {
    world.nodes.iter().any(|node| node.early_answer.is_some())
}

/// Forgets the slow survey.
fn end_survey(mut world: World) -> World {
    for node in &mut world.nodes {
        node.early_answer = None;
        if let Process::Locked { survey_age, .. } = &mut node.process {
            *survey_age = None;
        }
    }
    world
}
