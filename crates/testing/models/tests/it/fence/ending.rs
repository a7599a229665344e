//! Checks that every state can recover. Any set of nodes is lost for good, no further fault
//! happens, and the operators follow docs/guides/lose-a-region.md.

use super::rules::{Event, Memo, Outcome, PollQuestion, Rules, SurveyQuestion};
use super::steps::answer_survey;
use super::world::{
    AGE_MAX, Bounds, FenceState, Mistake, NODES_MAX, NodeSet, Process, Server, SurveyAnswer, World,
    contains, members, subsets,
};

pub(super) const CIRCLE: &str = "the advice of `standby promote` leads in a circle";

pub(super) struct Endings {
    bounds: Bounds,
    results: Memo<World, Result<(), String>>,
}

/// One ending.
#[derive(Clone, Copy)]
struct Ending<'a> {
    bounds: &'a Bounds,
    rules: &'a Rules,
    world: World,
}

impl Endings {
    pub(super) fn new(bounds: Bounds) -> Self {
        Self { bounds, results: Memo::new() }
    }

    pub(super) fn check(&self, rules: &Rules, world: &World) -> Result<(), String> {
        let world = settle(*world);
        self.results.get(world, || {
            let ending = Ending { bounds: &self.bounds, rules, world };
            for survivors in subsets(self.bounds.all()).filter(|set| *set != 0) {
                let result = ending.recover(survivors);
                result
                    .map_err(|why| format!("no recovery with the nodes {survivors:#b}: {why}"))?;
            }
            Ok(())
        })
    }
}

impl Ending<'_> {
    fn recover(mut self, survivors: NodeSet) -> Result<(), String> {
        let promoted = self.world.promoted();
        if promoted & survivors != 0 {
            return self.check_doctor(promoted & survivors);
        }
        for n in members(self.bounds.all() & !promoted) {
            match self.world.nodes[n].process {
                _ if !contains(survivors, n) => self.world.nodes[n].process = Process::Down,
                Process::Down => self.start(n),
                _ => {}
            }
        }
        self.poll_once();
        if survivors == self.bounds.all() {
            let is_serving = self.world.unfenced() == survivors && self.can_commit();
            return is_serving.then_some(()).ok_or("one poll does not lift every fence".to_owned());
        }
        if self.can_commit() {
            return Ok(());
        }
        // During a change of the voters, only some nodes may count the survivors as a majority.
        let counting = survivors & self.world.select(|it| self.bounds.is_quorum(survivors, it.log));
        if promoted == 0 && counting != 0 {
            self.resume();
            if self.can_commit() {
                return Ok(());
            }
            if counting == survivors && self.has_committed_entries(survivors) {
                return Err("`standby resume` leaves a majority fenced".to_owned());
            }
        }
        // The operators may begin at any node.
        members(survivors).try_for_each(|n| self.promote(n))
    }

    /// Operators empty all nodes but one promoted node. They learn of a second one from `doctor`,
    /// for which one of the two must have the other among its former members.
    fn check_doctor(&self, promoted: NodeSet) -> Result<(), String> {
        let finds_all = |n: usize| promoted & !self.bounds.roster(self.world.nodes[n].log) == 0;
        let is_found = members(promoted).any(finds_all);
        is_found.then_some(()).ok_or("the promoted nodes never ask each other".to_owned())
    }

    /// Runs `standby promote` at `standby`, and follows the advice for each refusal.
    fn promote(mut self, mut standby: usize) -> Result<(), String> {
        let mut has_newest_log = false;
        for _ in 0..2 * self.bounds.nodes {
            self.wait_for_fences();
            let log = self.world.nodes[standby].log;
            if !self.bounds.is_standby(standby, log) {
                let is_standby = |n: &usize| self.bounds.is_standby(*n, self.world.nodes[*n].log);
                match members(self.world.running()).find(is_standby) {
                    Some(other) if self.bounds.has_goal(log) && !has_newest_log => standby = other,
                    // The error names `recover begin`, which needs no other node.
                    _ => return Ok(()),
                }
                continue;
            }
            self.world.nodes[standby].process = Process::Down;
            let mut answers = [SurveyAnswer::Silent; NODES_MAX];
            for m in members(self.world.running()) {
                answers[m] = answer_survey(self.bounds, self.rules, &mut self.world, m);
            }
            match self.rules.judge(SurveyQuestion { standby, log, known_committed: 0, answers }) {
                Outcome::Lossless | Outcome::LosslessUnlessPromoted { .. } => return Ok(()),
                Outcome::MayLoseWrites { silent } if silent & self.world.running() == 0 => {
                    return Ok(());
                }
                Outcome::NewerLog(newer) => {
                    self.start(standby);
                    standby = newer;
                    has_newest_log = self.bounds.mistake != Some(Mistake::AnotherStandby);
                }
                // Only a member that has missed the goal never fences itself. It is switched off.
                Outcome::NotFenced(m) if !self.bounds.needs_fence(&self.world, m) => {
                    self.world.nodes[m].process = Process::Down;
                }
                outcome => return Err(format!("the promotion of {standby} ends in {outcome:?}")),
            }
        }
        Err(CIRCLE.to_owned())
    }

    fn has_committed_entries(&self, nodes: NodeSet) -> bool {
        let committed = self.bounds.committed(&self.world);
        nodes & self.world.select(|node| node.log >= committed) != 0
    }

    fn can_commit(&self) -> bool {
        self.bounds.can_commit(&self.world)
    }

    fn start(&mut self, n: usize) {
        let server = Rules::start(self.bounds.needs_fence(&self.world, n));
        self.world.nodes[n].process = Process::Running(server);
    }

    fn poll_once(&mut self) {
        let logs = self.world.nodes.map(|node| node.log);
        let running = self.world.running();
        let had_quorum = self.can_commit();
        let rules = self.rules;
        self.change_servers(|asker, server| {
            let reachable = running & !(1 << asker);
            let question = PollQuestion { asker, server, age: 0, logs, reachable, had_quorum };
            rules.poll(question).unwrap_or(server)
        });
    }

    fn resume(&mut self) {
        let rules = self.rules;
        self.change_servers(|_, server| {
            rules.apply(Server { is_signed: true, ..server }, Event::Statement)
        });
    }

    /// Without a quorum, every lease ends.
    fn wait_for_fences(&mut self) {
        let Self { bounds, rules, world } = *self;
        self.change_servers(|n, server| {
            let tick = Event::Tick { needs_fence: bounds.needs_fence(&world, n) };
            let fenced = rules.apply(rules.apply(server, tick), Event::LeaseEnds);
            (0..AGE_MAX).fold(fenced, |server, _| rules.apply(server, tick))
        });
    }

    fn change_servers(&mut self, change: impl Fn(usize, Server) -> Server) {
        for (n, node) in self.world.nodes.iter_mut().enumerate() {
            if let Process::Running(server) = &mut node.process {
                *server = change(n, *server);
            }
        }
    }
}

/// The state once all commands have ended, and all statements and polls have expired.
fn settle(mut world: World) -> World {
    world.quorum_age = AGE_MAX;
    for node in &mut world.nodes {
        node.early_answer = None;
        node.has_seen_quorum = false;
        node.process = match node.process {
            Process::Locked { .. } => Process::Down,
            Process::Running(Server { fence: FenceState::Fenced(_), .. }) => {
                Process::Running(Server { fence: FenceState::Fenced(AGE_MAX), is_signed: false })
            }
            process => process,
        };
    }
    world
}
