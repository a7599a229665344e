//! The three domains, the messages between them, and the random steps of a history.

use std::collections::{BTreeMap, BTreeSet};

use conclave_crypto::{Entropy, SeededEntropy};
use conclave_input::time::DAY_MS;
use conclave_proto::link::{SyncKeyRequest, SyncKeyResponse};
use conclave_store::{Kind, MemoryStore, View};

use super::domain::{Committed, Domain, PLACES, START_MS};
use super::invariants::{self, Ciphertext, StorageHistory};
use super::steps::{self, Step};
use crate::engine::request::Request;
use crate::engine::response::TaskTicket;
use crate::model::replication::{LinkPeer, LinkState};
use crate::operations::links::read_tasks;
use crate::operations::prelude::*;
use crate::operations::replication::{check_response, sync_response};

const STEPS: usize = 70;
const PAIRS: [(usize, usize); 6] = [(0, 1), (0, 2), (1, 0), (1, 2), (2, 0), (2, 1)];

/// How often each event has happened.
pub(super) type Counts = BTreeMap<String, u64>;

/// A call on its way. The identities are those of the connection at the time of sending.
#[derive(Clone)]
struct Call {
    from: usize,
    to: usize,
    caller: LinkPeer,
    callee: LinkPeer,
    ticket: TaskTicket,
    request: SyncKeyRequest,
    response: Option<SyncKeyResponse>,
}

pub(super) struct World {
    pub(super) log: Vec<String>,
    pub(super) counts: Counts,
    domains: [Domain; 3],
    backups: [MemoryStore; 3],
    /// The domain that reaches no other domain.
    cut: Option<usize>,
    calls: Vec<Call>,
    is_focused: bool,
    key: KeyId,
    storage_history: StorageHistory,
    ciphertexts: Vec<Ciphertext>,
    entropy: SeededEntropy,
    now_ms: u64,
}

impl World {
    pub(super) fn new(domains: &[Domain; 3], seed: u64) -> Self {
        let mut domains = domains.clone();
        domains.iter_mut().for_each(|domain| domain.reseed(seed));
        let backups = [0, 1, 2].map(|at| domains[at].store.clone());
        let tags = vec![v1::Tag { tag_key: "late".to_owned(), tag_value: String::new() }];
        let request = v1::CreateKeyRequest { multi_region: true, tags, ..Default::default() };
        let created = v1::CreateKeyResponse::try_from(domains[0].call(request).reply.unwrap());
        let key = KeyId::parse(&created.unwrap().key_metadata.unwrap().key_id).unwrap();
        Self {
            log: Vec::new(),
            counts: Counts::new(),
            storage_history: StorageHistory::new(&domains[0].key(key).unwrap()),
            domains,
            backups,
            cut: None,
            calls: Vec::new(),
            is_focused: steps::is_focused(seed),
            key,
            ciphertexts: Vec::new(),
            entropy: SeededEntropy::from_number(seed),
            now_ms: START_MS,
        }
    }

    pub(super) fn run(&mut self) {
        // Most histories begin with copies, and with backups that have them.
        for to in 1..3 {
            if self.pick(4) > 0 {
                self.replicate(0, to);
                self.drain();
            }
            self.backups[0] = self.domains[0].store.clone();
            self.backups[to] = self.domains[to].store.clone();
        }
        if self.is_focused {
            self.take_focused_steps();
        } else {
            for _ in 0..STEPS {
                let (at, other) = PAIRS[self.pick(PAIRS.len())];
                let step = Step::weighted(|choices| self.pick(choices));
                self.take_step(step, at, other);
            }
        }
        self.heal();
        let ended = invariants::check_healed(
            &mut self.domains,
            self.key,
            &self.ciphertexts,
            &self.storage_history,
        );
        *self.counts.entry(ended.to_owned()).or_default() += 1;
    }

    /// One domain takes most of the steps, because most faults need several steps in one place.
    fn take_focused_steps(&mut self) {
        let count = 3 + self.pick(6);
        let mut kinds = vec![Step::Drain];
        kinds.extend((0..count).map(|_| Step::uniform(|choices| self.pick(choices))));
        // The first domain begins as the primary.
        let busiest = [0, 0, 1, 2][self.pick(4)];
        for _ in 0..8 + self.pick(STEPS / 3) {
            let at = if self.pick(3) > 0 { busiest } else { self.pick(3) };
            let other = (at + 1 + self.pick(2)) % 3;
            let step = kinds[self.pick(kinds.len())];
            self.take_step(step, at, other);
        }
    }

    fn take_step(&mut self, step: Step, at: usize, other: usize) {
        self.pass_time(1000);
        let (key_id, name) = (self.key.to_string(), PLACES[other].0.to_owned());
        match step {
            Step::StartTasks => self.start_tasks(at, other),
            Step::DeliverOne if !self.calls.is_empty() => {
                let position = self.pick(self.calls.len());
                let call = self.calls.swap_remove(position);
                match self.pick(10) {
                    0 => return,
                    1 | 2 => self.calls.push(call.clone()),
                    _ => {}
                }
                self.deliver(call);
            }
            Step::DeliverOne | Step::Drain => self.drain(),
            Step::Greet => self.greet(at, other),
            Step::Encrypt => self.encrypt(at),
            Step::Rotate => {
                self.call(at, v1::RotateKeyOnDemandRequest { key_id });
                self.encrypt(at);
            }
            Step::Replicate => self.replicate(at, other),
            Step::HandOver => self.make_primary(at, other),
            Step::Promote => self.make_primary(at, at),
            Step::GiveUp => {
                // The operators give up another domain, as the guide says.
                self.call(at, self.domains[at].remove_link(&name));
                self.make_primary(at, at);
                // Either side rotates. The other side must first give up this one.
                let rotating = [at, other][self.pick(2)];
                if rotating == other {
                    self.call(other, self.domains[other].remove_link(PLACES[at].0));
                }
                self.call(rotating, v1::RotateKeyOnDemandRequest { key_id });
            }
            Step::SuspendLink => self.call(at, v1::SuspendLinkRequest { name }),
            Step::LinkAgain => self.link_again(at, other),
            Step::Cut => self.cut = self.cut.xor(Some(at)),
            Step::BackUp => self.backups[at] = self.domains[at].store.clone(),
            Step::Restore => {
                self.note(format!("{}: restore", PLACES[at].0), "restore");
                self.domains[at].restore(&self.backups[at]);
                self.storage_history.forget_rotations(&self.domains[at]);
            }
            Step::Delete => {
                let pending_window_in_days = Some(7);
                self.call(at, v1::ScheduleKeyDeletionRequest { key_id, pending_window_in_days });
                if self.pick(2) == 0 {
                    self.run_scheduler(8 * DAY_MS);
                }
            }
            Step::CancelDeletion => {
                self.call(at, v1::CancelKeyDeletionRequest { key_id: key_id.clone() });
                self.call(at, v1::EnableKeyRequest { key_id });
            }
            Step::EnableRotation => {
                let rotation_period_in_days = Some(90);
                self.call(at, v1::EnableKeyRotationRequest { key_id, rotation_period_in_days });
            }
            Step::PassQuarter => self.run_scheduler(91 * DAY_MS),
            Step::Pin => {
                let tags = vec![v1::Tag { tag_key: "eu".to_owned(), tag_value: String::new() }];
                self.call(at, v1::TagResourceRequest { key_id, tags });
            }
            // A new rule pins a key that may be beyond the border already.
            Step::AddRule if at < 2 && self.pick(2) == 0 => {
                self.call(at, self.domains[at].add_rule("late"))
            }
            Step::AddRule => {}
        }
    }

    /// Ends all faults, lets the late messages arrive, and promotes a replica of each lost primary.
    fn heal(&mut self) {
        self.log.push("healing".to_owned());
        self.cut = None;
        for (at, other) in PAIRS {
            self.link_again(at, other);
        }
        self.drain();
        while let Some(call) = self.calls.pop() {
            self.deliver(call);
        }
        self.drain();
        for at in 0..3 {
            let copies = self.domains[at].key(self.key).and_then(|key| key.copies.clone());
            if copies.is_some_and(|it| it.awaited_copies().next().is_some()) {
                self.call(at, v1::CancelKeyDeletionRequest { key_id: self.key.to_string() });
                self.drain();
            }
        }
        for at in 0..3 {
            let key = self.domains[at].key(self.key);
            let copies = key.as_ref().and_then(|key| key.copies.as_ref());
            if copies.is_some_and(|copies| copies.is_primary_lost && !copies.is_detached()) {
                self.call(at, v1::CancelKeyDeletionRequest { key_id: self.key.to_string() });
                self.make_primary(at, at);
                self.drain();
            }
        }
    }

    /// Completes all tasks that can complete, and leaves the delayed calls on their way.
    fn drain(&mut self) {
        let mut delayed = std::mem::take(&mut self.calls);
        let mut seen = BTreeSet::new();
        for round in 0.. {
            assert!(round < 40, "the tasks do not come to an end");
            let mut has_news = false;
            for (at, other) in PAIRS {
                let seen_before = seen.len();
                seen.extend(self.tasks(at, other));
                if seen.len() > seen_before {
                    has_news = true;
                    self.start_tasks(at, other);
                }
                while let Some(call) = self.calls.pop() {
                    if self.is_focused && self.pick(3) == 0 {
                        delayed.push(call.clone());
                    }
                    self.deliver(call);
                }
            }
            if !has_news {
                break;
            }
        }
        self.calls = delayed;
    }

    fn tasks(&mut self, at: usize, to: usize) -> Vec<(conclave_store::RecordId, u64)> {
        let tasks = self.domains[at].with_context(|ctx| read_tasks(ctx, PLACES[to].0, None, 9));
        tasks.unwrap().into_iter().map(|task| (task.record, task.nonce)).collect()
    }

    /// Also starts the tasks of a suspended link, which a server's stale view may do.
    fn start_tasks(&mut self, from: usize, to: usize) {
        for (record, _) in self.tasks(from, to) {
            let (caller, callee) = (self.domains[from].as_peer(), self.domains[to].as_peer());
            let started = self.commit(from, &Request::start_task(record, Some(callee.clone())));
            if let Ok(Response::SendTask(task)) = &started.reply {
                let (ticket, request) = (task.ticket.clone(), task.request.clone());
                let sent = (request.key.as_ref(), request.to_copy);
                invariants::check_sent(&self.domains[from], self.key, to, sent, &started);
                self.calls.push(Call { from, to, caller, callee, ticket, request, response: None });
            }
        }
    }

    fn deliver(&mut self, call: Call) {
        let Call { from, to, .. } = call;
        // A connection does not outlive the restore of the domain that receives the message.
        let (receiver, known) =
            if call.response.is_some() { (from, &call.caller) } else { (to, &call.callee) };
        if self.is_cut(from, to) || self.domains[receiver].as_peer() != *known {
            return;
        }
        if let Some(response) = call.response {
            self.commit(from, &Request::finish_task(call.ticket, call.callee, Ok(response)));
            return;
        }
        let request = Request::receive_key(call.caller.clone(), call.request.clone()).unwrap();
        let mut received = self.commit(to, &request);
        let response = sync_response(std::mem::replace(&mut received.reply, Ok(Response::Done)));
        let sent = (response.key.as_ref(), call.request.from_copy);
        invariants::check_sent(&self.domains[to], self.key, from, sent, &received);
        self.calls.push(Call { response: Some(response), ..call });
    }

    fn link_again(&mut self, at: usize, other: usize) {
        for (at, other) in [(at, other), (other, at)] {
            self.pass_time(10);
            if self.domains[at].link(PLACES[other].0).state != LinkState::Active {
                let request = self.domains[at].add_link(&self.domains[other]);
                self.commit(at, &request.try_into().unwrap()).reply.unwrap();
            }
        }
        self.greet(at, other);
    }

    fn greet(&mut self, at: usize, other: usize) {
        if !self.is_cut(at, other) {
            self.log.push(format!("{} and {} greet", PLACES[at].0, PLACES[other].0));
            let [own, other] = self.domains.get_disjoint_mut([at, other]).unwrap();
            other.hear_greeting(own);
            own.hear_greeting(other);
        }
    }

    fn replicate(&mut self, at: usize, to: usize) {
        let (key_id, replica_region) = (self.key.to_string(), PLACES[to].0.to_owned());
        self.call(at, v1::ReplicateKeyRequest { key_id, replica_region, ..Default::default() });
    }

    fn make_primary(&mut self, at: usize, primary: usize) {
        let (key_id, primary_region) = (self.key.to_string(), PLACES[primary].0.to_owned());
        self.call(at, v1::UpdatePrimaryRegionRequest { key_id, primary_region });
    }

    fn encrypt(&mut self, at: usize) {
        self.ciphertexts.extend(invariants::encrypt(&mut self.domains[at], self.key));
    }

    fn run_scheduler(&mut self, after_ms: u64) {
        self.pass_time(after_ms);
        for at in 0..3 {
            for due in self.domains[at].store.list(Kind::ScheduledAction, None, 1) {
                let found =
                    self.domains[at].with_context(|ctx| Request::scheduled(ctx, due, ctx.now_ms));
                if let Some(request) = found.unwrap() {
                    self.commit(at, &request);
                }
            }
        }
    }

    fn call(&mut self, at: usize, request: impl TryInto<Request, Error = Refusal>) {
        self.pass_time(10);
        self.commit(at, &request.try_into().unwrap());
    }

    /// Commits a request with its dry run, and checks the invariants of the step.
    fn commit(&mut self, at: usize, request: &Request) -> Committed {
        let before = self.domains[at].key(self.key);
        let committed = loop {
            let question = match self.domains[at].try_commit(request) {
                Ok(committed) => break committed,
                Err(question) => question,
            };
            let to = PLACES.iter().position(|(name, _)| *name == question.domain).unwrap();
            assert_eq!(invariants::count_material(question.request.key.as_ref()), 0);
            let check = Request::check_key(self.domains[at].as_peer(), question.request.clone());
            match self.is_cut(at, to) {
                true => question.answer(Err("cut".to_owned())),
                false => {
                    question.answer(Ok(check_response(self.commit(to, &check.unwrap()).reply)))
                }
            }
        };
        self.record(at, &committed);
        let after = self.domains[at].key(self.key);
        if after.as_ref().is_some_and(|key| !key.extra.is_empty()) {
            *self.counts.entry("extra version".to_owned()).or_default() += 1;
        }
        if request.action() == Action::SynchronizeMultiRegionKey {
            invariants::check_message(before.as_deref(), after.as_deref());
        }
        self.storage_history.observe(&self.domains[at], after.as_deref());
        committed
    }

    fn record(&mut self, at: usize, committed: &Committed) {
        let entry = &committed.entry;
        let mut line = format!("{}: {}", PLACES[at].0, entry.action);
        for pair in &entry.parameters {
            line.extend([" ", &pair.name, "=", &pair.value]);
            if committed.reply.is_ok() {
                *self.counts.entry(pair.name.clone()).or_default() += 1;
            }
        }
        let event = if committed.reply.is_ok() { &entry.action } else { "refusal" };
        self.note(format!("{line} {}", entry.reason), event);
    }

    fn note(&mut self, line: String, event: &str) {
        self.log.push(line);
        *self.counts.entry(event.to_owned()).or_default() += 1;
    }

    fn is_cut(&self, one: usize, other: usize) -> bool {
        self.cut.is_some_and(|cut| cut == one || cut == other)
    }

    fn pass_time(&mut self, ms: u64) {
        self.now_ms += ms;
        self.domains.iter_mut().for_each(|domain| domain.now_ms = self.now_ms);
    }

    fn pick(&mut self, choices: usize) -> usize {
        let mut bytes = [0; 4];
        self.entropy.fill(&mut bytes);
        u32::from_be_bytes(bytes) as usize % choices
    }
}
