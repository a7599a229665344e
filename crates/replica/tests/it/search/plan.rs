//! The choices of a seed.

use std::time::Duration;

use conclave_crypto::{Entropy, SeededEntropy};

use crate::common::disk::Syncs;

const PAUSE_MS_MAX: u64 = 2_500;
/// One way. Enough for followers to commit early.
const DISTANCE: Duration = Duration::from_millis(15);

pub struct Plan {
    pub nodes: u64,
    pub feature_level: u32,
    pub snapshot_every: u64,
    /// As in a failback, the first node begins alone and busy, and the others join over this round
    /// trip.
    pub join_round_trip: Option<Duration>,
    /// The one-way latency of healthy links.
    pub distance: Duration,
    /// One txn of this many writes a record, and the others only use one.
    pub txns_per_write: u64,
    pub rounds: Vec<Round>,
}

pub struct Round {
    /// Selects the follower at position 1.
    pub rotation: usize,
    /// Each step with the pause after it.
    pub steps: Vec<(Step<usize>, Duration)>,
    /// Whether the held bytes are lost at the end, or arrive late.
    pub loses_held_bytes: bool,
}

/// A fault, or an operation. A plan names each node by its position at the start of the round, where
/// the leader has position 0; a running round names it by its Raft id.
#[derive(Clone, Copy, Debug)]
pub enum Step<Node> {
    /// Holds all bytes in one direction.
    Hold {
        from: Node,
        to: Node,
    },
    /// Holds all bytes from and to a node, as if its process were paused.
    HoldAll(Node),
    /// Resets and refuses the connections between two nodes.
    Cut(Node, Node),
    /// Sets the one-way latency of all links.
    Delay(Duration),
    /// Takes a snapshot and, a moment later, purges the log up to it. `None`: on all nodes, as after
    /// the retirement of a domain key.
    Compact(Option<Node>),
    TransferLeadership {
        to: Node,
    },
    Restart(Node),
    SetSyncs(Node, Syncs),
    /// Restarts a node without the unsynced writes of its log.
    Crash(Node),
    ChangeDiskKey(Node),
    /// Adds a node, or removes this one.
    ChangeMembers(Node),
}

impl Plan {
    /// A plan with fewer rounds is a prefix of one with more.
    pub fn new(seed: u64, rounds: usize, feature_level: u32) -> Self {
        let mut dice = Dice(SeededEntropy::from_number(seed));
        let mut disk_dice = Dice(SeededEntropy::from_number(!seed));
        let nodes = [3, 3, 5][dice.below(3) as usize];
        let snapshot_every = [20, 300, 20_000, 20_000][dice.below(4) as usize];
        // So long that even a slow machine has more entries in flight than a new voter may lack.
        let round_trip = Duration::from_millis(800 + dice.below(100));
        Self {
            nodes,
            feature_level,
            snapshot_every,
            join_round_trip: seed.is_multiple_of(4).then_some(round_trip),
            distance: if seed % 2 == 1 { DISTANCE } else { Duration::ZERO },
            txns_per_write: if seed % 2 == 1 { 16 } else { 1 },
            rounds: (0..rounds).map(|_| disk_dice.add_disk_faults(dice.round())).collect(),
        }
    }
}

impl Step<usize> {
    /// Replaces each position with the Raft id that `order` has there.
    pub fn resolve(self, order: &[u64]) -> Step<u64> {
        let id = |position: usize| order[position % order.len()];
        // In a small cluster, two positions can name the same node.
        let other = |position, first| id(position + usize::from(id(position) == id(first)));
        match self {
            Self::Hold { from, to } => Step::Hold { from: id(from), to: other(to, from) },
            Self::HoldAll(node) => Step::HoldAll(id(node)),
            Self::Cut(a, b) => Step::Cut(id(a), other(b, a)),
            Self::Delay(one_way) => Step::Delay(one_way),
            Self::Compact(node) => Step::Compact(node.map(id)),
            Self::TransferLeadership { to } => Step::TransferLeadership { to: id(to) },
            Self::Restart(node) => Step::Restart(id(node)),
            Self::SetSyncs(node, syncs) => Step::SetSyncs(id(node), syncs),
            Self::Crash(node) => Step::Crash(id(node)),
            Self::ChangeDiskKey(node) => Step::ChangeDiskKey(id(node)),
            Self::ChangeMembers(node) => Step::ChangeMembers(id(node)),
        }
    }
}

struct Dice(SeededEntropy);

impl Dice {
    fn below(&mut self, end: u64) -> u64 {
        let mut bytes = [0; 8];
        self.0.fill(&mut bytes);
        u64::from_le_bytes(bytes) % end
    }

    fn round(&mut self) -> Round {
        let rotation = self.below(12) as usize;
        let mut steps = Vec::new();
        for number in 0..2 + self.below(4) {
            // An operation is of most interest on faulty links.
            let step = match number == 0 || self.below(4) == 0 {
                true => self.link_fault(),
                false => self.operation(),
            };
            // Half of the pauses are shorter than an election.
            let pause_ms_max = [PAUSE_MS_MAX / 5, PAUSE_MS_MAX][self.below(2) as usize];
            steps.push((step, Duration::from_millis(self.below(pause_ms_max))));
        }
        Round { rotation, steps, loses_held_bytes: self.below(3) > 0 }
    }

    /// Gives half of the rounds one or two slow disks, whose nodes often crash later.
    fn add_disk_faults(&mut self, mut round: Round) -> Round {
        for _ in 0..self.below(4).saturating_sub(1) {
            let node = self.position();
            let slow = Syncs::Take(Duration::from_millis(self.below(300)));
            let syncs = [slow, Syncs::Hang][self.below(2) as usize];
            let at = self.below(2) as usize;
            let pause = Duration::from_millis(self.below(PAUSE_MS_MAX / 3));
            round.steps.insert(at, (Step::SetSyncs(node, syncs), pause));
            if self.below(3) > 0 {
                let later = at + 1 + self.below((round.steps.len() - at) as u64) as usize;
                round.steps.insert(later, (Step::Crash(node), pause / 4));
            }
        }
        round
    }

    fn link_fault(&mut self) -> Step<usize> {
        let follower = self.position().max(1);
        // Followers have little to say to each other.
        let other = if self.below(6) == 0 { self.position() } else { 0 };
        match self.below(10) {
            0..4 => Step::Hold { from: follower, to: other },
            4 => Step::Hold { from: other, to: follower },
            5..7 => Step::HoldAll(self.position()),
            7..9 => Step::Cut(follower, other),
            _ => Step::Delay(Duration::from_millis(self.below(150))),
        }
    }

    fn operation(&mut self) -> Step<usize> {
        match self.below(12) {
            0..3 => Step::Compact(None),
            3..5 => Step::Compact(Some(self.position())),
            5 => Step::TransferLeadership { to: self.position().max(1) },
            6..8 => Step::Restart(self.position()),
            8..10 => Step::ChangeDiskKey(self.position()),
            _ => Step::ChangeMembers(self.position()),
        }
    }

    /// Mostly the leader or one follower, so that the steps of a round meet.
    fn position(&mut self) -> usize {
        [0, 0, 0, 0, 1, 1, 1, 1, 2, 3, 4][self.below(11) as usize]
    }
}
