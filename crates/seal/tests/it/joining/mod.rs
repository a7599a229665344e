//! Membership changes while nodes crash and messages are lost or duplicated.
//!
//! The model has a log of committed records, nodes that apply the log at different speeds, and a
//! planner. The planner may abandon a plan at any time, and may commit once a majority has
//! acknowledged. The remaining members get their shares later, or are excluded. A crash erases a
//! node's memory and resets the applied state to the start of the log. Persisted shares survive.

mod steps;

use std::collections::{BTreeMap, BTreeSet};

use conclave_crypto::entropy::SeededEntropy;
use conclave_crypto::{Key, Share};
use conclave_proto::{peer, record};
use conclave_seal::exchange::{Participants, ShareReleaser, request_share};
use conclave_seal::{
    Dealing, DealingState, EpochNumber, Keyring, NodeSeal, RaftId, SealEffect, SealKind, SealState,
    ShareEpoch, ShareEpochs, StoredShare, dealing, delivery,
};
use proptest::prelude::*;
use prost::Message;

use crate::fixture::{DOMAIN, TestDomain, dealing_inputs, enrolment, name, recipients, store_at};
use steps::{NODES, Step, step};

struct Node {
    seal: NodeSeal,
    disk: BTreeMap<EpochNumber, Vec<u8>>,
    /// The number of log entries applied since the start.
    applied: usize,
    unsealed: bool,
}

/// A planned dealing, with the input records and the acknowledgements.
struct PlannedDealing {
    dealing: Dealing,
    based_on: ShareEpochs,
    acks: BTreeSet<u64>,
}

struct World {
    fixture: TestDomain,
    nodes: BTreeMap<u64, Node>,
    log: Vec<DealingState>,
    roots: BTreeMap<EpochNumber, Key>,
    counter: Vec<u8>,
    plan: Option<PlannedDealing>,
    messages: Vec<(u64, peer::StoreShareRequest)>,
    entropy: SeededEntropy,
}

impl World {
    /// Five nodes, with three initial members. The init txn is committed.
    fn new() -> Self {
        let fixture = TestDomain::new(3, 1, 1);
        let root = fixture.init.keyring.root().duplicate();
        let mut world = Self {
            log: vec![DealingState {
                epochs: fixture.epochs(),
                last_dealt: EpochNumber(1),
                log_index: 1,
            }],
            roots: BTreeMap::from([(EpochNumber(1), root)]),
            counter: record::ShareCounter { last_dealt: 1, void_epoch: 0 }.encode_to_vec(),
            plan: None,
            messages: Vec::new(),
            entropy: SeededEntropy::from_number(3),
            nodes: BTreeMap::new(),
            fixture,
        };
        for id in 1..=NODES {
            let seal = NodeSeal::new(DOMAIN, RaftId(id), name(id), []);
            let node = Node { seal, disk: BTreeMap::new(), applied: 0, unsealed: false };
            world.nodes.insert(id, node);
        }
        for delivery in world.fixture.init.deliveries.clone() {
            let request = delivery.to_request(&world.fixture.init.plan());
            assert!(world.deliver(delivery.to.0, &request));
        }
        world
    }

    /// The newest committed records.
    fn epochs(&self) -> &ShareEpochs {
        &self.log.last().unwrap().epochs
    }

    fn write(&mut self, writes: Vec<conclave_store::Write>) {
        self.fixture.store.write(writes);
        let counter = record::ShareCounter::decode(&self.counter[..]).unwrap();
        let (epochs, log_index) = (self.fixture.epochs(), self.log.len() as u64 + 1);
        let last_dealt = EpochNumber(counter.last_dealt);
        self.log.push(DealingState { epochs, last_dealt, log_index });
    }

    fn run(&mut self, step: &Step) {
        match *step {
            Step::Plan { members: bits } => self.plan(bits),
            Step::Deliver { message, again, ack_lost } => {
                if let Some((to, request)) = self.take(message) {
                    let stored = self.deliver(to, &request);
                    let number = ShareEpoch::parse(&request.plan).unwrap().number;
                    if let Some(PlannedDealing { dealing, acks, .. }) = &mut self.plan
                        && stored
                        && !ack_lost
                        && dealing.epoch.number == number
                    {
                        acks.insert(to);
                    }
                    if again || ack_lost {
                        self.messages.push((to, request));
                    }
                }
            }
            Step::DeliverAndCrash { message } => {
                if let Some((to, request)) = self.take(message) {
                    let disk = self.nodes[&to].disk.clone();
                    self.deliver(to, &request);
                    self.nodes.get_mut(&to).unwrap().disk = disk;
                    self.crash(to);
                    self.messages.push((to, request));
                }
            }
            Step::Lose { message } => drop(self.take(message)),
            Step::Commit => self.commit(),
            Step::DeliverPending { node } => self.deliver_pending(node),
            Step::Acknowledge { node } => self.acknowledge(node),
            Step::Exclude { node } => {
                if let Ok(write) = dealing::exclude_member(self.epochs(), RaftId(node)) {
                    self.write(vec![write]);
                }
            }
            Step::Complete => {
                if let Some(writes) = dealing::complete_pending(dealing_inputs(&self.fixture.store))
                {
                    self.write(writes);
                }
            }
            Step::Apply { node } => self.apply(node),
            Step::Crash { node } => self.crash(node),
            Step::Unseal { node } => self.unseal(node),
        }
    }

    fn take(&mut self, message: usize) -> Option<(u64, peer::StoreShareRequest)> {
        let count = self.messages.len();
        (count > 0).then(|| self.messages.remove(message % count))
    }

    fn plan(&mut self, bits: u8) {
        let (number, write) = dealing::reserve_epoch(&self.counter, self.epochs()).unwrap();
        self.counter = write.blob().unwrap().to_vec();
        self.write(Vec::new());
        let members = recipients((1..=NODES).filter(|id| bits >> (id - 1) & 1 == 1));
        let (keyring, inputs) = (&self.fixture.init.keyring, dealing_inputs(&self.fixture.store));
        let dealing = dealing::prepare(
            keyring,
            &inputs,
            &dealing::DealingParams::new(number, &members),
            &mut self.entropy,
        )
        .unwrap();
        let requests = dealing.deliveries.iter();
        self.messages.extend(requests.map(|d| (d.to.0, d.to_request(&dealing.plan()))));
        let based_on = self.epochs().clone();
        self.plan = Some(PlannedDealing { dealing, based_on, acks: BTreeSet::new() });
    }

    /// Returns whether the node stored the share, and so would acknowledge.
    fn deliver(&mut self, to: u64, request: &peer::StoreShareRequest) -> bool {
        let (share, plan) =
            delivery::decrypt_store_request(request, &enrolment(to), DOMAIN, RaftId(to)).unwrap();
        let number = plan.dealing.number;
        // A node stores a share only after applying the epoch's reservation, and before a later
        // reservation.
        let counts = |it: &DealingState| it.last_dealt == number || it.epochs.get(number).is_some();
        while !self.nodes[&to].applied.checked_sub(1).is_some_and(|last| counts(&self.log[last])) {
            if self.nodes[&to].applied == self.log.len() {
                return false;
            }
            self.apply(to);
        }
        let node = self.nodes.get_mut(&to).unwrap();
        let dealings = &self.log[node.applied - 1];
        let stored = store_at(&mut node.seal, (&name(to), share), plan, dealings.log_index);
        let Ok(effects) = stored else { return false };
        node.execute(effects);
        let effects = node.seal.drop_abandoned_shares(dealings);
        node.execute(effects);
        true
    }

    fn deliver_pending(&mut self, to: u64) {
        let Some(pending) = self.epochs().pending.clone() else { return };
        if pending.unacknowledged().all(|missing| missing != RaftId(to)) {
            return;
        }
        let operator = self.fixture.operator_record();
        let keyring = Keyring::open(&self.roots[&pending.number], &self.fixture.store).unwrap();
        let member = recipients([to]).remove(0);
        let plan = keyring.sign_plan(pending, operator).unwrap();
        let delivery = keyring.deliver(&plan, &member, &mut self.entropy).unwrap();
        self.deliver(to, &delivery.to_request(&plan));
    }

    fn acknowledge(&mut self, id: u64) {
        let node = &self.nodes[&id];
        let newest = self.epochs().newest().number;
        if node.applied == self.log.len()
            && let Some(seal) = node.seal.seal_kind(newest)
            && let Some(write) = dealing::acknowledge_share(self.epochs(), newest, RaftId(id), seal)
        {
            self.write(vec![write]);
        }
    }

    /// Commits the plan, unless the input records have changed.
    fn commit(&mut self) {
        let Some(plan) = self.plan.take() else { return };
        let PlannedDealing { dealing, based_on, acks } = &plan;
        let acknowledged = acks.iter().map(|id| (RaftId(*id), SealKind::Operator)).collect();
        let is_current = based_on == self.epochs();
        match dealing.writes(&acknowledged, false) {
            Ok(writes) if is_current => {
                self.roots.insert(dealing.epoch.number, dealing.root.duplicate());
                self.write(writes);
            }
            Ok(_) => {}
            Err(_) => self.plan = Some(plan),
        }
    }

    fn apply(&mut self, id: u64) {
        let operator = self.fixture.operator_record();
        let node = self.nodes.get_mut(&id).unwrap();
        if let Some(dealings) = self.log.get(node.applied) {
            node.applied += 1;
            node.seal.on_operator_key_changed(operator);
            let effects = node.seal.on_epochs_changed(dealings.epochs.clone());
            node.execute(effects);
            let effects = node.seal.drop_abandoned_shares(dealings);
            node.execute(effects);
            node.unsealed &= node.seal.state() != SealState::Sealed;
        }
    }

    fn crash(&mut self, id: u64) {
        let node = self.nodes.get_mut(&id).unwrap();
        let shares = node.disk.values().map(|bytes| StoredShare::parse(bytes).unwrap());
        node.seal = NodeSeal::new(DOMAIN, RaftId(id), name(id), shares);
        node.applied = 0;
        node.unsealed = false;
    }

    fn unseal(&mut self, id: u64) {
        let node = self.nodes.get_mut(&id).unwrap();
        if let Ok(effects) = node.seal.unseal_with_share(self.fixture.share_text(0), 0) {
            node.unsealed = node.seal.state() != SealState::Sealed;
            node.execute(effects);
        }
    }

    fn check(&self) {
        let committed = self.epochs();
        for epoch in committed.active() {
            for holder in epoch.holders.iter().filter(|holder| holder.acknowledged.is_some()) {
                let disk = &self.nodes[&holder.raft_id.0].disk;
                assert!(disk.contains_key(&epoch.number), "a holder lost its share: {holder:?}");
            }
        }
        if let Some(PlannedDealing { dealing, based_on, acks }) = &self.plan {
            for id in acks.iter().filter(|_| based_on == committed) {
                assert!(self.nodes[id].disk.contains_key(&dealing.epoch.number));
            }
        }
        for (id, node) in &self.nodes {
            // An excluded node may not have applied the exclusion yet.
            for epoch in committed.active().filter(|epoch| epoch.holder(RaftId(*id)).is_some()) {
                if let Some(own) = node.seal.own_share(epoch.number) {
                    epoch.check_share(DOMAIN, RaftId(*id), own).unwrap();
                }
            }
            let is_settled = committed.pending.is_none() && node.applied == self.log.len();
            if is_settled && committed.complete.holder(RaftId(*id)).is_some() {
                assert!(node.disk.keys().all(|number| *number >= committed.complete.number));
            }
        }
    }

    /// Restarts all nodes. The nodes in the bit mask are unsealed, and exchange shares of all
    /// possibly active dealings. Returns the nodes with an active root key.
    fn cold_start(&mut self, bits: u8) -> BTreeSet<u64> {
        self.cold_start_with_lag(bits, [0; NODES as usize])
    }

    /// Like [`Self::cold_start`] after a power cut: each node lacks its `lag` newest log entries.
    fn cold_start_with_lag(&mut self, bits: u8, lag: [usize; NODES as usize]) -> BTreeSet<u64> {
        for (id, lag) in (1..).zip(lag) {
            self.crash(id);
            (lag..self.log.len()).for_each(|_| self.apply(id));
        }
        let chosen = (1..=NODES).filter(|id| bits >> (id - 1) & 1 == 1);
        chosen.for_each(|id| self.unseal(id));

        let mut open = BTreeSet::new();
        for requester in (1..=NODES).map(RaftId) {
            // A node with the root key of an abandoned plan continues to request shares.
            for _ in 0..2 {
                let wanted: Vec<ShareEpoch> = self.nodes[&requester.0]
                    .seal
                    .dealings_to_collect()
                    .into_iter()
                    .cloned()
                    .collect();
                for dealing in wanted {
                    for releaser in dealing.holders.iter().map(|holder| holder.raft_id) {
                        let Some(share) = self.request(requester, releaser, &dealing) else {
                            continue;
                        };
                        let seal = &mut self.nodes.get_mut(&requester.0).unwrap().seal;
                        for effect in
                            seal.on_share_received(releaser, dealing.number, share).unwrap()
                        {
                            let SealEffect::Opened { root, epoch } = effect else {
                                panic!("{effect:?}")
                            };
                            if self.log.last().unwrap().epochs.get(epoch).is_some() {
                                assert!(root.ct_eq(&self.roots[&epoch]));
                                assert!(Keyring::open(&root, &self.fixture.store).is_ok());
                                open.insert(requester.0);
                            }
                        }
                    }
                }
            }
        }
        open.extend(self.opened_alone());
        open
    }

    /// The nodes that open without peers, because an active dealing has threshold 1.
    fn opened_alone(&self) -> impl Iterator<Item = u64> {
        let alone = self.epochs().active().filter(|epoch| epoch.threshold == 1);
        let holders =
            alone.flat_map(|epoch| epoch.holders.iter().map(move |it| (epoch.number, it)));
        holders
            .filter(|(number, it)| self.nodes[&it.raft_id.0].seal.own_share(*number).is_some())
            .map(|(_, it)| it.raft_id.0)
    }

    fn request(
        &mut self,
        requester: RaftId,
        releaser: RaftId,
        dealing: &ShareEpoch,
    ) -> Option<Share> {
        if requester == releaser {
            return None;
        }
        let own = self.nodes[&requester.0].seal.own_share(dealing.number)?;
        let releaser_seal = &self.nodes[&releaser.0].seal;
        let given = releaser_seal.own_share(dealing.number)?;
        let side = ShareReleaser::new(DOMAIN, releaser, Key::generate(&mut self.entropy));
        let nonce = side.challenge(requester, releaser_seal, 0).ok()?;
        let participants = Participants { requester, releaser };
        let (pending, request) =
            request_share(own, DOMAIN, dealing.number, participants, &nonce, &mut self.entropy);
        let release = side.check(&request, releaser_seal, 0).ok()?;
        let response = release.respond(given, &mut self.entropy).unwrap();
        Some(pending.receive(&response, dealing).unwrap())
    }

    /// The nodes that must open if the nodes in the bit mask are unsealed: the holders of a dealing
    /// that reaches the threshold. A node outside the newest dealing gets no peer shares.
    fn expected_open(&self, bits: u8) -> BTreeSet<u64> {
        let mut expected_open = BTreeSet::new();
        for epoch in self.epochs().active() {
            let holders = epoch.holders.iter().map(|holder| holder.raft_id.0);
            let unsealed = holders.filter(|id| {
                bits >> (id - 1) & 1 == 1 && self.nodes[id].disk.contains_key(&epoch.number)
            });
            let unsealed: BTreeSet<u64> = unsealed.collect();
            if unsealed.len() >= usize::from(epoch.threshold) {
                let newest = self.epochs().newest();
                let opens =
                    |id: &&u64| epoch.threshold == 1 || newest.holder(RaftId(**id)).is_some();
                expected_open.extend(unsealed.iter().filter(opens));
            }
        }
        expected_open
    }
}

impl Node {
    fn execute(&mut self, effects: Vec<SealEffect>) {
        for effect in effects {
            match effect {
                SealEffect::PersistShare { epoch, bytes } => drop(self.disk.insert(epoch, bytes)),
                SealEffect::DeleteShare { epoch, .. } => drop(self.disk.remove(&epoch)),
                SealEffect::Opened { .. } | SealEffect::DropKeyring | SealEffect::Close => {}
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, failure_persistence: None, ..ProptestConfig::default() })]

    /// In every history, an acknowledged share of an active dealing is on disk. A cold start opens
    /// the domain exactly if enough holders of an active dealing are unsealed.
    #[test]
    fn no_change_of_members_loses_a_share(
        steps in prop::collection::vec(step(), 0..160),
        unsealed in 0..32u8,
    ) {
        let mut world = World::new();
        for step in &steps {
            world.run(step);
            world.check();
        }
        let expected_open = world.expected_open(unsealed);
        let open = world.cold_start(unsealed);
        prop_assert_eq!(open, expected_open, "epochs {:?}", world.epochs());
        // Unsealing all nodes always opens the domain for the remaining holders.
        let threshold = usize::from(world.epochs().newest().threshold);
        prop_assert!(world.cold_start(0b11111).len() >= threshold);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, failure_persistence: None, ..ProptestConfig::default() })]

    /// The history ends after a random step, and the records on each disk are stale.
    #[test]
    fn a_power_cut_leaves_a_domain_that_opens(
        steps in prop::collection::vec(step(), 0..160),
        lag in prop::array::uniform5(0..4usize),
    ) {
        let mut world = World::new();
        steps.iter().for_each(|step| world.run(step));
        let open = world.cold_start_with_lag(0b11111, lag);
        let threshold = usize::from(world.epochs().newest().threshold);
        prop_assert!(open.len() >= threshold, "{:?} of {:?}", open, world.epochs());
    }
}

/// A history without failures, to show that the model can commit dealings.
#[test]
fn a_domain_grows_from_three_to_five_and_shrinks_to_one() {
    let mut world = World::new();
    for bits in [0b11111, 0b00001] {
        world.run(&Step::Plan { members: bits });
        world.run(&Step::Commit);
        let before = world.log.len();
        while !world.messages.is_empty() {
            world.run(&Step::Deliver { message: 0, again: false, ack_lost: false });
        }
        world.run(&Step::Commit);
        assert_eq!(world.log.len(), before + 1);
        assert!(world.epochs().pending.is_none());
        world.check();
        let threshold = usize::from(world.epochs().complete.threshold);
        assert_eq!(world.cold_start(0b11111).len(), bits.count_ones() as usize);
        let too_few = (1 << (threshold - 1)) - 1;
        assert!(world.cold_start(too_few).is_empty());
    }
}
