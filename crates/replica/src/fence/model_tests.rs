//! Random histories of a group of fences, with crashes, pauses, late answers and a promotion.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{BootTime, Challenge, FENCE_TIMEOUT, Fence, Poll, PollResponse};
use crate::types::RaftId;

const HISTORIES: u64 = 1_000;
const STEPS: usize = 300;
/// `conclave standby promote` waits for this long, and demands fences of this age.
const PROMOTION_WAIT: Duration = Duration::from_secs(5);

/// SplitMix64.
struct Dice(u64);

impl Dice {
    fn below(&mut self, end: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % end
    }
}

struct Process {
    fence: Fence,
    poll: Option<Poll>,
    is_paused: bool,
}

struct Group {
    now: BootTime,
    /// By Raft id. The last voter is the standby. `None`: stopped.
    nodes: Vec<Option<Process>>,
    /// Every challenge that an operator has signed. An attacker replays all of them.
    signed: Vec<Challenge>,
    is_promoting: bool,
    starts: u64,
}

impl Group {
    fn serving(voters: usize) -> Self {
        let nodes = (0..voters).map(|_| None).collect();
        let mut group =
            Self { now: Duration::ZERO, nodes, signed: Vec::new(), is_promoting: false, starts: 0 };
        group.heal();
        group
    }

    fn start(&mut self, id: usize) {
        self.starts += 1;
        let secret = conclave_crypto::sha256(&[&self.starts.to_be_bytes()]);
        let mut fence = Fence::new(FENCE_TIMEOUT, secret);
        fence.raise_at_start(self.now);
        self.nodes[id] = Some(Process { fence, poll: None, is_paused: false });
    }

    fn running(&mut self, id: usize) -> Option<&mut Process> {
        self.nodes[id].as_mut().filter(|process| !process.is_paused)
    }

    fn unfenced(&self) -> impl Iterator<Item = &Process> {
        self.nodes.iter().flatten().filter(|process| process.fence.status(self.now).is_none())
    }

    fn can_commit(&self) -> bool {
        self.unfenced().filter(|process| !process.is_paused).count() * 2 > self.nodes.len()
    }

    fn answer(&self, has_quorum: bool) -> PollResponse {
        let voters = (0..self.nodes.len() as RaftId).collect();
        PollResponse { has_quorum, last_log_id: None, voters }
    }

    fn begin_poll(&mut self, id: usize) {
        let poll = Poll::begin(id as RaftId, self.answer(false), self.now);
        if let Some(process) = self.running(id) {
            process.poll = Some(poll);
        }
    }

    /// The answer waits in the socket if the asking process is paused.
    fn deliver_answer(&mut self, id: usize, from: usize) {
        let now = self.now;
        let Some(sender) = self.running(from) else { return };
        let has_quorum = sender.fence.status(now).is_none() && self.can_commit();
        let answer = self.answer(has_quorum);
        if let Some(poll) = self.nodes[id].as_mut().and_then(|process| process.poll.as_mut()) {
            poll.record(from as RaftId, answer);
        }
    }

    fn judge_poll(&mut self, id: usize) {
        let now = self.now;
        if let Some(Process { fence, poll: Some(poll), .. }) = self.running(id) {
            fence.lift_by_poll(poll, now);
        }
    }

    fn step(&mut self, dice: &mut Dice) {
        let (count, now) = (self.nodes.len(), self.now);
        let id = dice.below((count - usize::from(self.is_promoting)) as u64) as usize;
        match dice.below(20) {
            0 => self.nodes[id] = None,
            1 | 2 => self.start(id),
            3 | 4 => self.nodes[id].iter_mut().for_each(|it| it.is_paused = dice.below(3) == 0),
            5 => self.now += Duration::from_millis(dice.below(20_000)),
            6 | 7 => self.now += Duration::from_millis(dice.below(1_000)),
            8 | 9 => {
                // A node may believe in a quorum that is long gone.
                let believes = dice.below(2) == 0;
                self.running(id).into_iter().for_each(|it| it.fence.renew(true, believes, now));
            }
            10 => {
                let signed = self.signed.clone();
                self.running(id).map(|it| it.fence.lift_by_operator(&signed, now));
            }
            11 if !self.is_promoting && dice.below(4) == 0 => {
                let challenge = self.running(id).and_then(|it| it.fence.challenge(now));
                self.signed.extend(challenge);
            }
            11..=16 => {
                if dice.below(3) != 0 {
                    self.begin_poll(id);
                }
                for from in (0..count).filter(|from| *from != id && dice.below(8) != 0) {
                    self.deliver_answer(id, from);
                }
            }
            _ => self.judge_poll(id),
        }
    }

    /// Stops the standby, and lets the other nodes go on during the wait of the command.
    fn begin_promotion(&mut self, dice: &mut Dice) {
        // An operator does not resume and promote within the same minute.
        if !self.signed.is_empty() {
            self.now += Duration::from_secs(60);
        }
        *self.nodes.last_mut().unwrap() = None;
        self.is_promoting = true;
        let end = self.now + PROMOTION_WAIT;
        while self.now < end {
            self.step(dice);
        }
    }

    /// Applies the rules of `conclave standby promote`. Returns whether the command goes on.
    fn promote(&mut self, dice: &mut Dice) -> bool {
        let (count, now) = (self.nodes.len(), self.now);
        let mut silent = BTreeSet::new();
        for id in 0..count - 1 {
            match self.running(id).filter(|_| dice.below(3) != 0).map(|it| it.fence.status(now)) {
                None => drop(silent.insert(id)),
                Some(Some(status)) if status.age >= PROMOTION_WAIT => {}
                Some(_) => return false,
            }
        }
        if silent.len() * 2 > count {
            silent.into_iter().for_each(|switched_off| self.nodes[switched_off] = None);
        }
        true
    }

    /// Starts and wakes all nodes. Each node then polls once.
    fn heal(&mut self) {
        let count = self.nodes.len();
        for id in 0..count {
            match &mut self.nodes[id] {
                Some(process) => process.is_paused = false,
                None => self.start(id),
            }
        }
        for id in 0..count {
            self.begin_poll(id);
            (0..count).filter(|from| *from != id).for_each(|from| self.deliver_answer(id, from));
            self.judge_poll(id);
        }
    }
}

fn after_random_faults(voters: usize, dice: &mut Dice) -> Group {
    let mut group = Group::serving(voters);
    (0..dice.below(STEPS as u64)).for_each(|_| group.step(dice));
    group
}

#[test]
fn no_history_lets_the_old_group_commit_after_a_promotion() {
    for voters in 3..=6 {
        let mut promotions = 0;
        for seed in 0..HISTORIES {
            let dice = &mut Dice(seed);
            let mut group = after_random_faults(voters, dice);
            group.begin_promotion(dice);
            if !group.promote(dice) {
                continue;
            }
            promotions += 1;
            for step in 0..STEPS {
                let unfenced = group.unfenced().count();
                assert!(unfenced * 2 <= voters, "{voters} voters, seed {seed}, step {step}");
                group.step(dice);
            }
        }
        assert!(promotions > HISTORIES / 4, "only {promotions} promotions with {voters} voters");
    }
}

#[test]
fn one_poll_lifts_every_fence_once_all_voters_are_up() {
    for voters in 1..=6 {
        for seed in 0..HISTORIES {
            let mut group = after_random_faults(voters, &mut Dice(seed));
            group.heal();
            assert_eq!(group.unfenced().count(), voters, "{voters} voters, seed {seed}");
        }
    }
}
