//! What a node does by itself. Each decision is a rule of the product.

use conclave_seal::rules::{self, Custody, DoubtfulName};

use super::state::{ALL, Node, Records, Rekey, Set, State, epoch, id};

/// One round of one of a node's loops.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Task {
    ApplyOneEntry,
    CatchUp,
    CollectNewestRoot,
    CollectOldestRoot,
    UnwrapCompleteRoot,
    Open,
    ReceiveMissedShare,
    Acknowledge,
    Complete,
    Rewrap,
}

/// The tasks of a node that is not slow, which never stops at a single entry.
pub(super) const TASKS: [Task; 9] = [
    Task::CatchUp,
    Task::CollectNewestRoot,
    Task::CollectOldestRoot,
    Task::UnwrapCompleteRoot,
    Task::Open,
    Task::ReceiveMissedShare,
    Task::Acknowledge,
    Task::Complete,
    Task::Rewrap,
];

impl Node {
    pub(super) fn wipe(&mut self) {
        (self.unwrapped, self.roots, self.serves_with) = (Set(0), Set(0), None);
    }

    /// Reacts to newly applied records, as `NodeSeal` and the loop of the keyring do.
    pub(super) fn follow(&mut self, records: Records) {
        let (before, me) = (std::mem::replace(&mut self.records, records), self.me());
        let had_share = !self.files.is_empty();
        if rules::has_lost_its_share(Some(&before.epochs), &records.epochs, me) {
            self.wipe();
        }
        let useful =
            self.files.filter(|it| !rules::is_share_obsolete(&records.epochs, me, epoch(it)));
        if rules::may_delete_obsolete_shares(self) {
            self.keep_files(useful);
        }
        self.unwrapped = self.unwrapped.and(useful);
        if rules::must_close(self) {
            (self.roots, self.serves_with) = (Set(0), None);
        }
        self.drop_abandoned_shares();
        self.add_roots(Set(0));
        let is_holder = records.epochs.is_holder(me);
        self.has_deleted_last_share |= had_share && self.files.is_empty() && is_holder;
    }

    fn drop_abandoned_shares(&mut self) {
        let state = self.records.dealing_state();
        let abandoned = self.share_files().filter(|file| rules::is_abandoned(&state, file));
        let others = abandoned.fold(Set(u8::MAX), |set, file| set.without(file.number.0 as u8));
        self.unwrapped = self.unwrapped.and(others);
        if rules::may_delete_abandoned_shares(self, &state) {
            self.keep_files(others);
            self.roots = self.roots.and(others);
            self.serves_with = self.serves_with.filter(|_| !self.roots.is_empty());
        }
    }

    fn keep_files(&mut self, kept: Set) {
        self.files = self.files.and(kept);
        self.files_in_hsm = self.files_in_hsm.and(kept);
        self.files_under_key_file = self.files_under_key_file.and(kept);
        self.files_after_theft = self.files_after_theft.and(kept);
    }

    /// A root key also yields the node's own share. An open node moves to its newest active key.
    pub(super) fn add_roots(&mut self, roots: Set) {
        self.roots.0 |= roots.0;
        self.unwrapped.0 |= self.files.and(roots).0;
        let valid = self.roots.filter(|root| rules::is_root_valid(self, epoch(root)));
        if !valid.is_empty() {
            self.roots = valid;
        }
        self.serves_with = self.serves_with.map(|root| self.root_to_serve().unwrap_or(root));
    }

    fn root_to_serve(&self) -> Option<u8> {
        let root = rules::root_to_serve(&self.records.epochs, |root| self.has_root(root));
        root.map(|root| root.0 as u8)
    }

    /// Whether it can read the inputs of a rekey, which needs its share of the newest one.
    pub(super) fn administers(&self) -> bool {
        self.serves_with.is_some() && self.files.has(self.records.epochs.newest().number)
    }

    fn accepts(&self, peer: &Node) -> bool {
        let (epochs, common) = (&self.records.epochs, self.roots.and(peer.roots));
        let newest = epochs.newest().number;
        let is_new = self.records.voters.has(peer.id) && !epochs.complete.holders.has(peer.id);
        let (holds_newest, serves) = (self.roots.has(newest), self.serves_with.is_some());
        let needs_newest =
            is_new && rules::demands_newest_root(DoubtfulName::New, holds_newest, serves);
        common.iter().any(|root| !needs_newest || root >= newest)
    }

    pub(super) fn is_connected(&self, peer: &Node) -> bool {
        self.accepts(peer) && peer.accepts(self)
    }

    /// Whether the node has an automatic seal, and the share `number` is not under it.
    pub(super) fn must_rewrap(&self, number: u8) -> bool {
        let has_other_key = self.files_under_key_file.has(number) != self.has_key_file;
        self.has_hsm && (!self.files_in_hsm.has(number) || has_other_key)
    }

    /// Lets the HSM unwrap what the node asks for. It has no key for the shares in `lost`.
    pub(super) fn unwrap_with_hsm(&mut self, lost: Set) {
        let is_usable = |number: &u8| !lost.has(*number);
        while let Some(number) =
            { rules::shares_to_unwrap(self).map(|number| number.0 as u8).find(is_usable) }
        {
            self.unwrapped = self.unwrapped.with(number);
        }
    }
}

impl State {
    /// The nodes that reach a possible leader, which reaches a majority. A member that has missed
    /// the newest rekey leads only once it has caught up.
    pub(super) fn in_quorum(&self) -> Set {
        let committed = self.committed();
        let mut reached = Set(0);
        for leader in committed.voters.iter().map(|node| self.node(node)) {
            let has_log = committed.epochs.newest().acknowledged.has(leader.id);
            if leader.roots.is_empty() || !has_log && leader.records != committed {
                continue;
            }
            let peers = self.those(|peer| !peer.roots.is_empty() && leader.is_connected(peer));
            let peers = peers.with(leader.id);
            if 2 * peers.and(committed.voters).len() > committed.voters.len() {
                reached.0 |= peers.0;
            }
        }
        reached
    }

    /// Runs `tasks` on `nodes` until nothing changes.
    pub(super) fn settle(&mut self, nodes: Set, tasks: &[Task]) {
        let mut is_busy = true;
        while std::mem::take(&mut is_busy) {
            for node in nodes.and(self.those(|node| node.is_up)).iter() {
                for task in tasks {
                    is_busy |= self.run(node, *task).is_some();
                }
            }
        }
    }

    /// `None` if the task has nothing to do.
    pub(super) fn run(&mut self, me: u8, task: Task) -> Option<()> {
        let (node, committed) = (*self.node(me), self.committed());
        let is_current = node.records == committed;
        let may_commit = || is_current && node.administers() && self.in_quorum().has(me);
        match task {
            Task::ApplyOneEntry | Task::CatchUp => {
                (!is_current && !node.roots.is_empty() && self.in_quorum().has(me)).then_some(())?;
                let mut entries = self.log.iter().skip_while(|entry| **entry != node.records);
                let next = if task == Task::CatchUp { committed } else { *entries.nth(1)? };
                self.node_mut(me).follow(next);
            }
            Task::CollectNewestRoot | Task::CollectOldestRoot => {
                let wanted = rules::dealings_to_collect(&node).map(|number| number.0 as u8);
                let mut possible = wanted.filter(|number| self.has_enough_shares(&node, *number));
                let root = if task == Task::CollectNewestRoot {
                    possible.next()
                } else {
                    possible.last()
                }?;
                self.node_mut(me).add_roots(Set(0).with(root));
                self.node(me).roots.has(root).then_some(())?;
            }
            Task::UnwrapCompleteRoot => {
                (node.records.has_wraps && rules::may_unwrap_complete_root(&node)).then_some(())?;
                self.node_mut(me).add_roots(Set(0).with(node.records.epochs.complete.number));
            }
            Task::Open => {
                let root = node.serves_with.is_none().then(|| node.root_to_serve())??;
                self.in_quorum().has(me).then_some(())?;
                // The audit entry of the opening follows all other entries.
                let node = self.node_mut(me);
                node.follow(committed);
                if node.roots.has(root) && rules::may_serve(&committed.epochs, epoch(root)) {
                    node.serves_with = Some(root);
                    node.add_roots(Set(0));
                }
            }
            Task::ReceiveMissedShare => {
                let mut senders = node.records.voters.iter().map(|sender| *self.node(sender));
                let (number, roots) = senders.find_map(|sender| {
                    let Rekey { number, holders, acknowledged, .. } =
                        sender.records.epochs.pending?;
                    let is_missing = holders.has(me) && !acknowledged.has(me);
                    let sends = is_missing && sender.serves_with == Some(number);
                    (sends && sender.administers() && sender.is_connected(&node))
                        .then_some((number, sender.roots))
                })?;
                self.store(me, number, roots)?;
            }
            Task::Acknowledge => {
                let mut pending = committed.epochs.pending?;
                let is_missing = pending.holders.has(me) && !pending.acknowledged.has(me);
                (is_missing && may_commit()).then_some(())?;
                pending.acknowledged = pending.acknowledged.with(me);
                let mut next = committed;
                next.epochs.pending = Some(pending);
                self.commit(me, next);
            }
            Task::Complete => {
                let pending = committed.epochs.pending?;
                (pending.acknowledged == pending.holders && may_commit()).then_some(())?;
                self.commit(me, committed.with_newest(pending));
            }
            Task::Rewrap => {
                node.files.iter().any(|number| node.must_rewrap(number)).then_some(())?;
                let shares = rules::shares_to_rewrap(&node).map(|number| number.0 as u8);
                let mut shares = shares.filter(|number| node.must_rewrap(*number));
                let number = shares.next().filter(|_| node.administers())?;
                self.node_mut(me).files_in_hsm = node.files_in_hsm.with(number);
                self.node_mut(me).files_under_key_file = match node.has_key_file {
                    true => node.files_under_key_file.with(number),
                    false => node.files_under_key_file.without(number),
                };
            }
        }
        Some(())
    }

    fn has_enough_shares(&self, requester: &Node, number: u8) -> bool {
        let Records { epochs, escrowed, .. } = requester.records;
        let has_escrow = epochs.pending.is_some_and(|pending| pending.number == number);
        let releases = |peer: &Node| {
            let opens_escrow =
                has_escrow && escrowed.has(peer.id) && peer.roots.has(epochs.complete.number);
            peer.id != requester.id
                && (peer.unwrapped.has(number) || opens_escrow)
                && rules::may_release(peer, requester.me(), epoch(number))
        };
        self.those(releases).len() + 1 >= self.plan(number).rekey.threshold
    }

    /// Delivers a share from a sender that holds `sender_roots`. `None` if the node refuses it.
    pub(super) fn store(&mut self, me: u8, number: u8, sender_roots: Set) -> Option<()> {
        let plan = *self.plan(number);
        let node = self.node_mut(me);
        let is_proved = node.roots.and(sender_roots).iter().any(|root| node.is_active(epoch(root)));
        let is_wanted = plan.rekey.holders.has(me) && !node.files.has(number);
        (is_proved && is_wanted).then_some(())?;
        rules::accepts_share(&node.records.dealing_state(), epoch(number)).then_some(())?;
        let with_share = |files: Set, is_such| if is_such { files.with(number) } else { files };
        node.files = node.files.with(number);
        node.files_in_hsm = with_share(node.files_in_hsm, node.has_hsm);
        node.files_under_key_file = with_share(node.files_under_key_file, node.has_key_file);
        node.files_after_theft = with_share(node.files_after_theft, plan.after_theft);
        node.drop_abandoned_shares();
        node.add_roots(Set(0).with(number));
        Some(())
    }

    /// Commits an entry, which its proposer applies at once.
    pub(super) fn commit(&mut self, proposer: u8, records: Records) {
        self.log.push(records);
        self.node_mut(proposer).follow(records);
    }

    /// Gives the node the operator shares of `set`. `None` if they unwrap nothing.
    pub(super) fn unseal(&mut self, me: u8, set: u8) -> Option<()> {
        let node = *self.node(me);
        let planned = rules::newer_plan(&node).map(|number| self.plan(number.0 as u8).operators);
        let operators = planned.unwrap_or(node.records.operators);
        (operators.set == set || operators.previous == Some(set)).then_some(())?;
        let locked = node.files.filter(|it| !node.files_in_hsm.has(it) && !node.unwrapped.has(it));
        let opened = locked.filter(|number| self.plan(number).operators.set == set);
        self.node_mut(me).unwrapped.0 |= opened.0;
        (!opened.is_empty()).then_some(())
    }

    /// Ends the reservation of a rekey whose dealer has failed or died.
    pub(super) fn end_reservation(&mut self) -> Option<()> {
        let committed = self.committed();
        let void = if committed.last_dealt % 2 == 1 { committed.last_dealt } else { 0 };
        rules::open_reservation(&committed.epochs, epoch(committed.last_dealt), epoch(void))?;
        self.in_quorum().iter().find(|node| self.node(*node).serves_with.is_some())?;
        self.log.push(Records { last_dealt: committed.last_dealt + 1, ..committed });
        Some(())
    }

    pub(super) fn crash(&mut self, nodes: Set) {
        for node in nodes.and(ALL).iter() {
            let node = self.node_mut(node);
            node.wipe();
            node.is_up = false;
            // The approval of another seal ends with the process.
            node.has_hsm = node.files.iter().next_back().is_none_or(|it| node.files_in_hsm.has(it));
            if let Some(newest) = node.files.iter().next_back() {
                node.has_key_file = node.files_under_key_file.has(newest);
            }
        }
    }
}

pub(super) fn ids(nodes: Set) -> impl Iterator<Item = conclave_seal::RaftId> + Clone {
    nodes.iter().map(id)
}
