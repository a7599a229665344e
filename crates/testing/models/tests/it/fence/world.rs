//! The nodes, their logs, and the part of Raft that the fence relies on.

use std::time::Duration;

/// The step of the clock. The fence's periods of 2 s and 5 s fall on different steps.
pub(super) const TICK: Duration = Duration::from_secs(2);
/// Stands for every greater age too. `TICK` times this exceeds the quiet period.
pub(super) const AGE_MAX: Ticks = 3;
pub(super) const NODES_MAX: usize = 6;

/// A number of [`TICK`]s.
pub(super) type Ticks = u8;
/// One bit for each node.
pub(super) type NodeSet = u8;
/// The number of entries that a log has gained since the first state.
pub(super) type LogLength = u8;

#[derive(Clone, Copy, Debug)]
pub(super) struct Bounds {
    /// Includes the node that [`LogChange::Add`] adds.
    pub(super) nodes: usize,
    pub(super) change: LogChange,
    /// Whether other steps may happen between the answers to one survey.
    pub(super) has_slow_survey: bool,
    /// An assumption that the operators break.
    pub(super) mistake: Option<Mistake>,
}

/// What the old group may append to its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LogChange {
    Nothing,
    Write,
    /// The last node, a learner, becomes a voter: a joint entry, and then a final one.
    Add,
    /// The last node is removed, likewise in two entries.
    Remove,
    /// The survival goal becomes `standby`.
    BeginGoal,
    /// The survival goal ceases to be `standby`.
    EndGoal,
}

/// A way to depart from the guide.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mistake {
    /// `standby resume` although somebody has promoted.
    FalseResume,
    /// A promotion although a silent quorum is running.
    FalseSwitchedOff,
    /// The promotion of a node that the old group does not count as a standby.
    FormerStandby,
    /// Operators try another standby, although the node with the newest log is no voter.
    AnotherStandby,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct World {
    /// The nodes beyond [`Bounds::nodes`] stay down.
    pub(super) nodes: [Node; NODES_MAX],
    /// The time since the old group could last commit.
    pub(super) quorum_age: Ticks,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Node {
    pub(super) process: Process,
    pub(super) log: LogLength,
    /// Whether the node is fenced, and the old group could commit at some time during this fence.
    /// Ages alone do not order the events between two ticks.
    pub(super) has_seen_quorum: bool,
    /// What the node has told a slow survey that is still going on.
    pub(super) early_answer: Option<SurveyAnswer>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Process {
    Down,
    Running(Server),
    /// `standby promote` holds the data directory. `survey_age` counts from the first early answer.
    Locked {
        age: Ticks,
        survey_age: Option<Ticks>,
    },
    /// `is_lossless`: the command has said that the node has all that the old group has committed.
    Promoted {
        is_lossless: bool,
    },
}

/// All that matters of the product's `Fence`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Server {
    pub(super) fence: FenceState,
    /// Whether a statement of `standby resume` exists that would lift the fence.
    pub(super) is_signed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum FenceState {
    NotNeeded,
    Leased,
    Fenced(Ticks),
}

/// A member's answer to a survey.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum SurveyAnswer {
    Silent,
    Unproven,
    Promoted,
    Serving,
    Proven { fenced: Option<Ticks>, log: LogLength },
}

impl World {
    /// The nodes for which `test` holds.
    pub(super) fn select(&self, test: impl Fn(&Node) -> bool) -> NodeSet {
        (0..NODES_MAX).filter(|n| test(&self.nodes[*n])).map(|n| 1 << n).sum()
    }

    pub(super) fn running(&self) -> NodeSet {
        self.select(|node| matches!(node.process, Process::Running(_)))
    }

    pub(super) fn unfenced(&self) -> NodeSet {
        self.select(|node| node.server().is_some_and(|server| server.fence_age().is_none()))
    }

    pub(super) fn promoted(&self) -> NodeSet {
        self.select(|node| matches!(node.process, Process::Promoted { .. }))
    }

    pub(super) fn with(mut self, n: usize, process: Process) -> Self {
        self.nodes[n].process = process;
        self
    }
}

impl Node {
    pub(super) fn server(&self) -> Option<Server> {
        match self.process {
            Process::Running(server) => Some(server),
            _ => None,
        }
    }
}

impl Server {
    pub(super) fn fence_age(self) -> Option<Ticks> {
        match self.fence {
            FenceState::Fenced(age) => Some(age),
            _ => None,
        }
    }
}

impl Bounds {
    pub(super) fn all(&self) -> NodeSet {
        (1 << self.nodes) - 1
    }

    pub(super) fn log_max(&self) -> LogLength {
        match self.change {
            LogChange::Nothing => 0,
            LogChange::Write | LogChange::BeginGoal | LogChange::EndGoal => 1,
            LogChange::Add | LogChange::Remove => 2,
        }
    }

    /// The voters in the record `Members`, which the joint entry changes.
    pub(super) fn roster(&self, log: LogLength) -> NodeSet {
        match (self.change, log) {
            (LogChange::Add, 0) | (LogChange::Remove, 1..) => self.all() >> 1,
            _ => self.all(),
        }
    }

    /// Both halves of Raft's configuration. They differ only in a joint configuration.
    pub(super) fn configuration(&self, log: LogLength) -> [NodeSet; 2] {
        [self.roster(log.saturating_sub(1)), self.roster(log)]
    }

    pub(super) fn is_quorum(&self, nodes: NodeSet, log: LogLength) -> bool {
        let is_majority = |voters: NodeSet| (nodes & voters).count_ones() * 2 > voters.count_ones();
        self.configuration(log).into_iter().all(is_majority)
    }

    /// An entry counts as committed as soon as a quorum has it.
    pub(super) fn committed(&self, world: &World) -> LogLength {
        let is_committed = |log: &_| self.is_quorum(world.select(|node| node.log >= *log), *log);
        (1..=self.log_max()).rev().find(is_committed).unwrap_or(0)
    }

    /// Whether an unfenced node with all committed entries could lead a quorum of unfenced nodes.
    pub(super) fn can_commit(&self, world: &World) -> bool {
        let unfenced = world.unfenced();
        let committed = self.committed(world);
        let mut logs = members(unfenced).map(|n| world.nodes[n].log);
        logs.any(|log| log >= committed && self.is_quorum(unfenced, log))
    }

    /// Whether the goal is `standby` after `log` entries.
    pub(super) fn has_goal(&self, log: LogLength) -> bool {
        !matches!((self.change, log), (LogChange::BeginGoal, 0) | (LogChange::EndGoal, 1))
    }

    /// The goal counts from its arrival in the log, and until its end is applied.
    pub(super) fn needs_fence(&self, world: &World, n: usize) -> bool {
        let log = world.nodes[n].log;
        self.has_goal(log) || self.has_goal(log.min(self.committed(world)))
    }

    /// Whether `n` is a voter under the goal `standby`, after `log` entries.
    pub(super) fn is_standby(&self, n: usize, log: LogLength) -> bool {
        self.has_goal(log) && contains(self.roster(log), n)
    }
}

pub(super) fn contains(set: NodeSet, n: usize) -> bool {
    set >> n & 1 == 1
}

pub(super) fn members(set: NodeSet) -> impl Iterator<Item = usize> {
    (0..NODES_MAX).filter(move |n| contains(set, *n))
}

pub(super) fn subsets(set: NodeSet) -> impl Iterator<Item = NodeSet> {
    (0..=set).filter(move |subset| subset & !set == 0)
}

/// The age after one more tick.
pub(super) fn older(age: Ticks) -> Ticks {
    (age + 1).min(AGE_MAX)
}
