//! The state of the model. A root key, a share and a set of operator shares are all named by the
//! number of the rekey that made them.

use std::hash::{Hash, Hasher};

use conclave_seal::rules::{Custody, ShareFacts};
use conclave_seal::{DealingFacts, DealingState, EpochNumber, RaftId, ShareEpochs};

pub(super) const NODES: usize = 6;
pub(super) const ALL: Set = Set((1 << NODES) - 1);

/// A set of nodes, or of the numbers of rekeys.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Set(pub(super) u8);

impl Set {
    pub(super) fn has(self, element: u8) -> bool {
        self.0 & 1 << element != 0
    }

    pub(super) fn with(self, element: u8) -> Self {
        Self(self.0 | 1 << element)
    }

    pub(super) fn without(self, element: u8) -> Self {
        Self(self.0 & !(1 << element))
    }

    pub(super) fn and(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    pub(super) fn len(self) -> u8 {
        self.0.count_ones() as u8
    }

    pub(super) fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub(super) fn filter(self, mut keeps: impl FnMut(u8) -> bool) -> Self {
        self.filter_map(|element| keeps(element).then_some(element))
    }

    fn filter_map(self, map: impl FnMut(u8) -> Option<u8>) -> Self {
        self.iter().filter_map(map).fold(Self(0), Self::with)
    }

    pub(super) fn iter(self) -> Elements {
        Elements(self)
    }
}

#[derive(Clone)]
pub(super) struct Elements(Set);

impl Iterator for Elements {
    type Item = u8;

    fn next(&mut self) -> Option<u8> {
        let lowest = (!self.0.is_empty()).then(|| self.0.0.trailing_zeros() as u8)?;
        self.0 = self.0.without(lowest);
        Some(lowest)
    }
}

impl DoubleEndedIterator for Elements {
    fn next_back(&mut self) -> Option<u8> {
        let highest = self.0.0.checked_ilog2()? as u8;
        self.0 = self.0.without(highest);
        Some(highest)
    }
}

impl std::fmt::Debug for Set {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}

pub(super) fn epoch(number: u8) -> EpochNumber {
    EpochNumber(number.into())
}

pub(super) fn id(node: u8) -> RaftId {
    RaftId(node.into())
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct Rekey {
    pub(super) number: u8,
    pub(super) threshold: u8,
    pub(super) holders: Set,
    pub(super) acknowledged: Set,
}

impl DealingFacts for Rekey {
    fn number(&self) -> EpochNumber {
        epoch(self.number)
    }

    fn threshold(&self) -> usize {
        self.threshold.into()
    }

    fn holder_ids(&self) -> impl Iterator<Item = RaftId> {
        self.holders.iter().map(id)
    }

    fn has_holder(&self, member: RaftId) -> bool {
        self.holders.has(member.0 as u8)
    }

    fn has_acknowledged(&self, member: RaftId) -> bool {
        self.acknowledged.has(member.0 as u8)
    }
}

/// The operator key record.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct Operators {
    pub(super) set: u8,
    pub(super) previous: Option<u8>,
}

/// The replicated records after one log entry.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Records {
    pub(super) epochs: ShareEpochs<Rekey>,
    /// Rekeys have the numbers 1, 2, 4 and 6. A later odd number ends a reservation.
    pub(super) last_dealt: u8,
    pub(super) voters: Set,
    pub(super) operators: Operators,
    pub(super) has_wraps: bool,
    pub(super) escrowed: Set,
}

impl Records {
    /// A share arrives after its reservation, so the numbers serve as log indexes.
    pub(super) fn dealing_state(&self) -> DealingState<Rekey> {
        let last_dealt = epoch(self.last_dealt);
        DealingState { epochs: self.epochs, last_dealt, log_index: last_dealt.0 }
    }

    /// Makes `newest` the pending rekey, or the complete one if no holder is missing.
    pub(super) fn with_newest(self, newest: Rekey) -> Self {
        match newest.acknowledged == newest.holders {
            false => Self { epochs: ShareEpochs { pending: Some(newest), ..self.epochs }, ..self },
            true => Self {
                epochs: ShareEpochs { complete: newest, pending: None, ..self.epochs },
                operators: Operators { previous: None, ..self.operators },
                has_wraps: false,
                escrowed: Set(0),
                ..self
            },
        }
    }
}

/// A rekey as its dealer has prepared it.
#[derive(Clone, Copy, Default, Hash)]
pub(super) struct Plan {
    pub(super) rekey: Rekey,
    pub(super) operators: Operators,
    /// The generation of `operators.set`.
    pub(super) generation: u8,
    pub(super) after_theft: bool,
    pub(super) has_wraps: bool,
    /// The root keys with which the dealer's messages prove that it is open.
    pub(super) dealer_roots: Set,
}

#[derive(Clone, Copy, Hash)]
pub(super) struct Node {
    pub(super) id: u8,
    pub(super) is_slow: bool,
    pub(super) is_up: bool,
    /// Whether its next share gets an automatic seal.
    pub(super) has_hsm: bool,
    /// Whether that seal is a key file, which the rules treat as an HSM.
    pub(super) has_key_file: bool,
    /// The records as it has applied them.
    pub(super) records: Records,
    pub(super) files: Set,
    pub(super) files_in_hsm: Set,
    /// Those of `files_in_hsm` that the key file encrypts.
    pub(super) files_under_key_file: Set,
    pub(super) files_after_theft: Set,
    pub(super) unwrapped: Set,
    pub(super) roots: Set,
    /// The root key of its keyring.
    pub(super) serves_with: Option<u8>,
    pub(super) has_deleted_last_share: bool,
}

impl Custody for Node {
    type Dealing = Rekey;

    fn me(&self) -> RaftId {
        id(self.id)
    }

    fn records(&self) -> Option<&ShareEpochs<Rekey>> {
        Some(&self.records.epochs)
    }

    fn is_voter(&self, member: RaftId) -> bool {
        self.records.voters.has(member.0 as u8)
    }

    fn share_files(&self) -> impl DoubleEndedIterator<Item = ShareFacts> {
        self.files.iter().map(|number| ShareFacts {
            number: epoch(number),
            is_automatic: self.files_in_hsm.has(number),
            is_unwrapped: self.unwrapped.has(number),
            after_theft: self.files_after_theft.has(number),
            log_index: number.into(),
        })
    }

    fn roots(&self) -> impl DoubleEndedIterator<Item = EpochNumber> {
        self.roots.iter().map(epoch)
    }
}

#[derive(Clone, Hash)]
pub(super) struct State {
    pub(super) nodes: [Node; NODES],
    /// The end of the committed log, as far as a node may still apply it entry by entry.
    pub(super) log: Vec<Records>,
    /// By half their number.
    pub(super) plans: [Plan; 4],
    /// The machines that have never run.
    pub(super) spare: Set,
    /// The machine that is admitted, and not a voter yet.
    pub(super) learner: Set,
    /// The voters that the operators know they must replace.
    pub(super) given_up: Set,
    /// The sets of shares that the operators have not destroyed.
    pub(super) kept_sets: Set,
    pub(super) crashes: u8,
    pub(super) has_changed_seal: bool,
}

impl State {
    pub(super) fn committed(&self) -> Records {
        *self.log.last().unwrap()
    }

    pub(super) fn node(&self, node: u8) -> &Node {
        &self.nodes[usize::from(node)]
    }

    pub(super) fn node_mut(&mut self, node: u8) -> &mut Node {
        &mut self.nodes[usize::from(node)]
    }

    pub(super) fn plan(&self, number: u8) -> &Plan {
        &self.plans[usize::from(number / 2)]
    }

    pub(super) fn those(&self, condition: impl Fn(&Node) -> bool) -> Set {
        ALL.filter(|node| condition(self.node(node)))
    }

    /// Hashes the state with its nodes renamed in the order of their roles, so that states which
    /// differ only in the names mostly get the same hash.
    pub(super) fn hash_without_names(&self, mut hasher: &mut dyn Hasher) {
        let committed = self.committed();
        let role = |node: &u8| {
            let Node { is_slow, is_up, has_hsm, files, unwrapped, roots, records, .. } =
                *self.node(*node);
            let newest = committed.epochs.newest();
            let sets = [self.spare, committed.voters, newest.holders, newest.acknowledged];
            (
                (sets.map(|set| set.has(*node)), self.plans.map(|it| it.rekey.holders.has(*node))),
                (is_slow, is_up, has_hsm, files, unwrapped, roots),
                (records.last_dealt, records.epochs.newest().number),
            )
        };
        let mut order: [u8; NODES] = std::array::from_fn(|node| node as u8);
        order.sort_by_cached_key(role);
        let mut names = [0; NODES];
        (0..).zip(order).for_each(|(name, node)| names[usize::from(node)] = name);
        let set = |set: Set| set.filter_map(|node| Some(names[usize::from(node)]));
        let rekey = |it: Rekey| Rekey {
            holders: set(it.holders),
            acknowledged: set(it.acknowledged),
            ..it
        };
        let records = |it: Records| {
            let (complete, pending) = (rekey(it.epochs.complete), it.epochs.pending.map(rekey));
            let epochs = ShareEpochs { complete, pending, ..it.epochs };
            Records { epochs, voters: set(it.voters), escrowed: set(it.escrowed), ..it }
        };
        let node = |node: u8| {
            let node = *self.node(node);
            Node { id: 0, records: records(node.records), ..node }
        };
        let renamed = State {
            nodes: order.map(node),
            log: self.log.iter().copied().map(records).collect(),
            plans: self.plans.map(|plan| Plan { rekey: rekey(plan.rekey), ..plan }),
            spare: set(self.spare),
            learner: set(self.learner),
            given_up: set(self.given_up),
            ..*self
        };
        renamed.hash(&mut hasher);
    }
}
