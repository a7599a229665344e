//! TagResource against ReplicateKey. Each decision sees a random earlier state of `eu`, and the
//! decisions, the commits, the dry run and the steps of the tasks interleave at random.

use std::collections::BTreeMap;

use conclave_crypto::{Entropy, SeededEntropy};
use conclave_kms::links::{LinkQuestion, OutgoingTask};
use conclave_kms::{Caller, Decision, Plan, Refusal, Request, Response, decide};
use conclave_proto::v1;
use conclave_store::{MemoryStore, Outcome};

use super::pins::BORDER;
use super::world::*;

const RACES: u64 = 1000;

/// A request in `eu`, between two of its steps.
struct Attempt {
    caller: Caller,
    request: Request,
    step: Step,
    conflicts: u32,
}

enum Step {
    Decide,
    Ask(Box<LinkQuestion>),
    Commit(Box<Plan>),
    Done(Box<Result<Response, Refusal>>),
}

struct Race<'a> {
    world: &'a mut World,
    /// The states of `eu` so far.
    views: Vec<MemoryStore>,
    entropy: SeededEntropy,
    /// The step of the server's loop that is under way.
    task: Option<Attempt>,
    /// The messages on their way to `us`.
    messages: Vec<OutgoingTask>,
}

#[test]
#[ignore = "long: processor time"]
fn no_race_of_a_tag_against_a_replication_puts_a_pinned_key_across_the_border() {
    let mut world = World::linked();
    [EU, IE].into_iter().for_each(|at| world.add_rule(at, BORDER));
    let keys = [(); 2].map(|()| world.create(v1::CreateKeyRequest::default()));
    // Only the second key has a list of copies before the race.
    world.replicate(EU, &keys[1], IE);
    let start = [EU, IE, US].map(|at| world[at].store.clone());

    let mut counts = BTreeMap::<String, u64>::new();
    for seed in 0..RACES {
        for at in [EU, IE, US] {
            world[at].store = start[at].clone();
            world[at].material_received = 0;
        }
        let (views, entropy) = (vec![start[EU].clone()], SeededEntropy::from_number(seed));
        let mut race = Race { world: &mut world, views, entropy, task: None, messages: Vec::new() };
        let key = &keys[race.pick(2)];
        let [tag, replication] = race.run(key);
        world.sync(EU, US);
        assert!(world.tasks(EU, US).is_empty(), "seed {seed}");

        let is_pinned = !world.describe(EU, key).residency_rules.is_empty();
        let has_crossed = world[US].material_received > 0;
        assert_ne!(is_pinned, has_crossed, "seed {seed}");
        assert_eq!(world.line(US, key) != "absent", has_crossed, "seed {seed}");
        let (winner, loser) = if is_pinned { (tag, replication) } else { (replication, tag) };
        assert_eq!(winner.reason(), "ok", "seed {seed}");
        assert!(loser.reason().contains("the domain us may have nodes in iad"), "seed {seed}");
        let guard = if loser.conflicts > 0 { "after a conflict" } else { "at once" };
        *counts.entry(format!("{:?} refused {guard}", loser.request.action())).or_default() += 1;
    }
    println!("{counts:#?}");
    assert!(counts.len() == 4 && counts.values().all(|count| *count >= RACES / 100), "{counts:?}");
}

impl Race<'_> {
    fn run(&mut self, key: &str) -> [Attempt; 2] {
        let requests = [pin(key).try_into().unwrap(), replicate(key, US).try_into().unwrap()];
        let mut attempts = requests.map(|it| Attempt::new(self.world[EU].caller("ada"), it));
        // The replication has more steps, and would seldom win without a head start.
        for _ in 0..self.pick(6) {
            self.advance(&mut attempts[1]);
        }
        while attempts.iter().any(|attempt| !matches!(attempt.step, Step::Done(_))) {
            match self.pick(4) {
                2 => self.advance_task(),
                3 => self.deliver(),
                client => self.advance(&mut attempts[client]),
            }
        }
        while !self.messages.is_empty() {
            self.deliver();
        }
        attempts
    }

    fn advance(&mut self, attempt: &mut Attempt) {
        attempt.step = match std::mem::replace(&mut attempt.step, Step::Decide) {
            Step::Decide => {
                let position = self.pick(self.views.len());
                let mut ctx = self.world[EU].ctx(&self.views[position], &attempt.caller);
                match decide(&mut ctx, &attempt.request).unwrap() {
                    Decision::Plan(plan) => Step::Commit(Box::new(plan)),
                    Decision::AskLink(question) => Step::Ask(question),
                    Decision::Compute(_) | Decision::AskStore(_) | Decision::Continue => {
                        panic!("no such request is slow")
                    }
                }
            }
            Step::Ask(question) => {
                self.world.answer(EU, *question);
                Step::Decide
            }
            Step::Commit(plan) => {
                let (eu, now_ms) = (&mut self.world[EU], plan.body.now_ms);
                match eu.store.commit(plan.body, now_ms) {
                    Outcome::Committed(_) => {
                        self.views.push(eu.store.clone());
                        Step::Done(Box::new(plan.reply))
                    }
                    Outcome::Conflict { .. } => {
                        attempt.conflicts += 1;
                        Step::Decide
                    }
                    other => panic!("{other:?}"),
                }
            }
            done @ Step::Done(_) => done,
        };
    }

    fn advance_task(&mut self) {
        let Some(mut attempt) = self.task.take() else {
            let peer = Some(self.world[US].peer.clone());
            let start =
                self.world.tasks(EU, US).pop().map(|it| Request::start_task(it.record, peer));
            self.task = start.map(|start| Attempt::new(Caller::node("node-1"), start));
            return;
        };
        self.advance(&mut attempt);
        match attempt.step {
            Step::Done(reply) => {
                if let Ok(Response::SendTask(task)) = *reply {
                    self.messages.push(*task);
                }
            }
            _ => self.task = Some(attempt),
        }
    }

    fn deliver(&mut self) {
        let Some(OutgoingTask { request, ticket }) = self.messages.pop() else { return };
        let response = self.world.receive(EU, US, &request);
        let finish = Request::finish_task(ticket, self.world[US].peer.clone(), Ok(response));
        self.task = Some(Attempt::new(Caller::node("node-1"), finish));
    }

    fn pick(&mut self, choices: usize) -> usize {
        let mut bytes = [0; 4];
        self.entropy.fill(&mut bytes);
        u32::from_be_bytes(bytes) as usize % choices
    }
}

impl Attempt {
    fn new(caller: Caller, request: Request) -> Self {
        Self { caller, request, step: Step::Decide, conflicts: 0 }
    }

    fn reason(&self) -> String {
        let Step::Done(reply) = &self.step else { panic!("the request is under way") };
        reply.as_ref().as_ref().map_or_else(Refusal::reason, |_| "ok".to_owned())
    }
}
