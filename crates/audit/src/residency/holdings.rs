//! Tracks which machines could decrypt the domain's records, and for how long.
//!
//! A machine with a root key can read every record. After the machine has left, two steps lock the
//! machine out of later keys:
//!
//! 1. A *dealing* gives a new root key to the members alone.
//! 2. A new domain key follows. The domain key encrypts the records, and the old root key has
//!    revealed the old domain key. Nodes wrap a new domain key only under the newest root key.

use std::collections::BTreeSet;

use serde::Serialize;

use super::fields::Moment;

/// The period in which one machine in one region could read keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Holding {
    /// The name of the node. For a restore drill, the principal who ran the drill.
    pub name: String,
    /// `None` if no entry names the region. Empty if the certificate had no region.
    pub region: Option<String>,
    /// How the machine got a root key in this region.
    pub cause: Cause,
    /// The beginning of the period.
    pub since: Moment,
    /// The removal of the node, its move to another region, or the end of the drill.
    pub left: Option<Moment>,
    /// Whether no dealing has locked the machine out of the root key yet.
    pub knows_root_key: bool,
    /// The first domain key that the machine cannot know. Keys from then on are out of its reach.
    pub until: Option<Moment>,
    #[serde(skip)]
    tracking: Tracking,
}

/// The event that began a [`Holding`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    /// The node was a member from the start.
    Init,
    /// `node add`, `node replace` or a join token sent the root key, even if a later step failed.
    Admission,
    /// The certificate or the member record of a node got this region.
    RegionChange,
    /// Operators rebuilt the domain on this node: a recovery, a restore or a promotion.
    Recovery,
    /// The node appears in the log without an entry for its admission.
    Unexplained,
    /// `drill restore` opened a backup on the caller's machine.
    RestoreDrill,
    /// Stands for an attacker who has stolen the node.
    Theft,
    /// Stands for all machines that joined in the entries that a recovery has lost.
    LostEntries,
}

impl Cause {
    /// Whether the holding belongs to a node of the domain.
    pub fn is_node(self) -> bool {
        !matches!(self, Self::RestoreDrill | Self::Theft | Self::LostEntries)
    }
}

/// The facts that decide when a holding ends.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Tracking {
    /// An admitted node is in no dealing before its promotion, but can still get each root key.
    is_admitted_only: bool,
    /// Whether the certificate of the node's process has the region.
    in_certificate: bool,
    /// Whether the member record has the region.
    in_record: bool,
    /// The index of the entry that named the region, if the first entry did not.
    named_at: Option<u64>,
    /// The id of a restore drill.
    drill: String,
}

impl Holding {
    fn new(name: &str, region: Option<&str>, cause: Cause, since: Moment) -> Self {
        Self {
            name: name.to_owned(),
            region: region.map(str::to_owned),
            cause,
            since,
            left: (!cause.is_node()).then_some(since),
            knows_root_key: true,
            until: None,
            tracking: Tracking { in_certificate: true, ..Tracking::default() },
        }
    }

    /// The region, unless the log names none.
    pub fn known_region(&self) -> Option<&str> {
        self.region.as_deref().filter(|region| !region.is_empty())
    }

    /// Whether the machine could read a key that existed at the entry `index`.
    pub(super) fn reaches(&self, index: u64) -> bool {
        self.until.is_none_or(|until| until.index > index)
    }

    fn is_present(&self, node: &str) -> bool {
        self.left.is_none() && self.name == node
    }

    fn is_in(&self, region: &str) -> bool {
        self.region.as_deref() == Some(region)
    }
}

/// All holdings of a domain.
#[derive(Debug, Default)]
pub(super) struct Holdings {
    /// The holdings without an end. Every entry of the log searches this short list.
    open: Vec<Holding>,
    ended: Vec<Holding>,
}

impl Holdings {
    /// All holdings, oldest first.
    pub(super) fn to_list(&self) -> Vec<Holding> {
        let mut all: Vec<Holding> = self.ended.iter().chain(&self.open).cloned().collect();
        all.sort_by(|a, b| (a.since.index, &a.name).cmp(&(b.since.index, &b.name)));
        all
    }

    pub(super) fn add_founder(&mut self, node: &str, region: Option<&str>, at: Moment) {
        self.open.push(Holding::new(node, region, Cause::Init, at));
    }

    /// An admission displaces an earlier admission of the same name.
    pub(super) fn admit(&mut self, node: &str, region: Option<&str>, at: Moment) {
        self.remove(node, at);
        self.resume_admission(node, region, at);
    }

    /// The node gets the root key again, possibly after a restart with another certificate.
    pub(super) fn resume_admission(&mut self, node: &str, region: Option<&str>, at: Moment) {
        if !self.present(node).any(|it| it.region.as_deref() == region) {
            let mut holding = Holding::new(node, region, Cause::Admission, at);
            holding.tracking.is_admitted_only = true;
            self.open.push(holding);
        }
    }

    pub(super) fn remove(&mut self, node: &str, at: Moment) {
        self.present(node).for_each(|holding| holding.left = Some(at));
    }

    /// Notes that a process of `node` has written an entry with a certificate of `region`.
    pub(super) fn observe(&mut self, node: &str, region: &str, at: Moment) {
        let is_listed = self.present(node).any(|it| it.is_in(region));
        let unnamed = self.open.iter().position(|it| it.is_present(node) && it.region.is_none());
        match unnamed {
            Some(position) if is_listed => drop(self.open.remove(position)),
            Some(position) => {
                self.open[position].region = Some(region.to_owned());
                self.open[position].tracking.named_at = Some(at.index);
            }
            None if is_listed => {}
            None if self.present(node).next().is_some() => self.add_region(node, region, at),
            None => {
                // A request can commit just after the removal of its node.
                let has_left = |it: &Holding| it.cause.is_node() && it.name == node;
                if !self.open.iter().any(|it| has_left(it) && it.is_in(region)) {
                    self.open.push(Holding::new(node, Some(region), Cause::Unexplained, at));
                }
            }
        }
        for holding in self.present(node).filter(|it| it.is_in(region)) {
            holding.tracking.in_certificate = true;
        }
    }

    /// A new process of `node` has opened, so the certificates of earlier processes are gone.
    pub(super) fn reopen(&mut self, node: &str, certificate: &str, record: &str, at: Moment) {
        for holding in self.present(node) {
            holding.tracking.in_certificate = holding.is_in(certificate);
        }
        self.set_record(node, record, at);
    }

    /// The member record of `node` has `region` now. An empty region names no place.
    pub(super) fn set_record(&mut self, node: &str, region: &str, at: Moment) {
        if !region.is_empty() && !self.present(node).any(|it| it.is_in(region)) {
            self.add_region(node, region, at);
        }
        for holding in self.present(node) {
            holding.tracking.in_record = !region.is_empty() && holding.is_in(region);
            if !holding.tracking.in_record && !holding.tracking.in_certificate {
                holding.left = Some(at);
            }
        }
    }

    /// The node `dealer` in `region` has given a new root key to `members`. All other voters have
    /// left.
    pub(super) fn deal(&mut self, dealer: &str, region: &str, members: &[String], at: Moment) {
        for member in members {
            if self.present(member).next().is_none() {
                self.open.push(Holding::new(member, None, Cause::Unexplained, at));
            }
        }
        for holding in &mut self.open {
            let is_member = members.contains(&holding.name);
            if holding.left.is_none() {
                holding.tracking.is_admitted_only &= !is_member;
                if is_member || holding.tracking.is_admitted_only {
                    continue;
                }
                holding.left = Some(at);
            }
            let is_dealer =
                holding.name == dealer && (holding.left == Some(at) || holding.is_in(region));
            holding.knows_root_key = match holding.cause {
                Cause::RestoreDrill | Cause::LostEntries => false,
                Cause::Theft => is_member || holding.name == dealer,
                // A node that runs its own removal generates the new root key.
                _ => is_dealer && !is_member,
            };
        }
    }

    pub(super) fn rotate_domain_key(&mut self, at: Moment) {
        let locked_out = self.open.extract_if(.., |holding| !holding.knows_root_key);
        self.ended.extend(locked_out.map(|holding| Holding { until: Some(at), ..holding }));
    }

    pub(super) fn add_theft(&mut self, node: &str, at: Moment) {
        self.open.push(Holding::new(node, None, Cause::Theft, at));
    }

    /// Takes the first or the last entry of the restore drill `id`. The backup may have the present
    /// root key.
    pub(super) fn add_drill(&mut self, id: &str, caller: &str, region: Option<&str>, at: Moment) {
        let is_this = |it: &Holding| {
            (it.cause == Cause::RestoreDrill && it.tracking.drill == id && it.name == caller)
                && region.is_none_or(|region| it.is_in(region))
        };
        let earlier = self.open.extract_if(.., |it| is_this(it)).last();
        let earlier = earlier.or_else(|| self.ended.extract_if(.., |it| is_this(it)).last());
        let since = earlier.as_ref().map_or(at, |it| it.since);
        let region = earlier.as_ref().map_or(region, |it| it.region.as_deref());
        let mut holding = Holding::new(caller, region, Cause::RestoreDrill, since);
        holding.left = Some(at);
        id.clone_into(&mut holding.tracking.drill);
        self.open.push(holding);
    }

    /// A recovery has continued the log at `source`. The lost group may have written other entries.
    pub(super) fn lose_entries(&mut self, source: Moment, at: Moment) {
        // An earlier step of the same recovery.
        self.open.retain(|it| it.cause != Cause::LostEntries || !it.knows_root_key);
        let holding = Holding::new("", None, Cause::LostEntries, source);
        self.open.push(Holding { left: Some(at), ..holding });
    }

    /// `node` is the only member now, under a new root key. The entries from the index `source` on
    /// are by the recovered node, which may be another machine than a former member of its name.
    pub(super) fn recover(&mut self, node: &str, region: &str, source: u64, at: Moment) {
        let is_recovered =
            |it: &mut Holding| it.cause.is_node() && it.name == node && it.since.index >= source;
        let mut regions = BTreeSet::from([region.to_owned()]);
        regions.extend(self.open.extract_if(.., is_recovered).filter_map(|it| it.region));
        for holding in &mut self.open {
            if holding.tracking.named_at.is_some_and(|index| index >= source) {
                regions.extend(holding.region.take());
            }
            holding.left.get_or_insert(at);
            holding.knows_root_key = false;
        }
        for region in &regions {
            self.open.push(Holding::new(node, Some(region), Cause::Recovery, at));
        }
        self.reopen(node, region, region, at);
    }

    fn present(&mut self, node: &str) -> impl Iterator<Item = &mut Holding> {
        self.open.iter_mut().filter(move |holding| holding.is_present(node))
    }

    fn add_region(&mut self, node: &str, region: &str, at: Moment) {
        let is_admitted_only = self.present(node).any(|it| it.tracking.is_admitted_only);
        let mut holding = Holding::new(node, Some(region), Cause::RegionChange, at);
        holding.tracking = Tracking { is_admitted_only, ..Tracking::default() };
        self.open.push(holding);
    }
}
