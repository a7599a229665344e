//! The shared state of a multi-region key, without key material.

use std::collections::BTreeSet;

use conclave_pki::RegionName;
use conclave_pki::domain::DomainId;
use conclave_proto::record;

use crate::model::material::MaterialId;
use crate::model::spec::{KeySpec, KeyUsage};

/// The limit on the copies of a key. A transaction guards the link and the task of each copy.
pub(crate) const COPIES_MAX: usize = 16;
/// The limit on the names of rules that travel with a key.
pub(super) const PINS_MAX: usize = 128;
/// The limit on the remembered ids of a domain's earlier copies of a key.
const FORMER_IDS_MAX: usize = 64;
/// The limit on the remembered domains that have lost their copy of a key.
const LOST_DOMAINS_MAX: usize = 32;

/// Tells the copies of a key apart, also successive copies in one domain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CopyId(pub(crate) u64);

impl CopyId {
    /// The id of the copy that CreateKey has made. The id is fixed, so that the copy is recognized
    /// even in a backup from before the first replication.
    pub(crate) const ORIGINAL: Self = Self(0);
}

/// An entry in the list of copies.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct KeyCopy {
    pub(crate) domain: String,
    /// A new domain with the name of a lost domain does not inherit the copy.
    pub(crate) permanent_id: DomainId,
    pub(crate) id: CopyId,
}

impl KeyCopy {
    pub(crate) fn parse(copy: &record::KeyCopy) -> Option<Self> {
        copy.domain.parse::<RegionName>().ok()?;
        let permanent_id = DomainId(copy.permanent_id.as_slice().try_into().ok()?);
        Some(Self { domain: copy.domain.clone(), permanent_id, id: CopyId(copy.id) })
    }

    pub(crate) fn to_record(&self) -> record::KeyCopy {
        let (domain, permanent_id) = (self.domain.clone(), self.permanent_id.0.to_vec());
        record::KeyCopy { id: self.id.0, domain, permanent_id }
    }
}

/// The copies and their primary. Of two headers, the greater is the newer.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Header {
    /// Grows with each new primary.
    pub(crate) epoch: u64,
    /// Grows with each change by the primary.
    pub(crate) serial: u64,
    /// Always among the copies.
    pub(crate) primary: CopyId,
    /// Sorted, with distinct domains and distinct ids.
    pub(crate) copies: Vec<KeyCopy>,
}

impl Header {
    pub(crate) fn lists(&self, copy: &KeyCopy) -> bool {
        self.copies.contains(copy)
    }

    pub(crate) fn primary_copy(&self) -> &KeyCopy {
        self.copies.iter().find(|copy| copy.id == self.primary).expect("the primary is listed")
    }

    pub(crate) fn copy_in(&self, domain: &str) -> Option<&KeyCopy> {
        self.copies.iter().find(|copy| copy.domain == domain)
    }

    /// Lists `copy` in the place of any copy in the same domain.
    pub(crate) fn add_copy(&mut self, copy: KeyCopy) {
        self.copies.retain(|listed| listed.domain != copy.domain);
        self.copies.push(copy);
        self.copies.sort();
        self.raise_serial();
    }

    pub(crate) fn drop_copy(&mut self, id: CopyId) {
        assert_ne!(id, self.primary, "the primary stays listed");
        self.copies.retain(|listed| listed.id != id);
        self.raise_serial();
    }

    pub(crate) fn set_primary(&mut self, id: CopyId) {
        self.epoch = self.epoch.saturating_add(1);
        self.primary = id;
    }

    pub(crate) fn raise_serial(&mut self) {
        self.serial = self.serial.saturating_add(1);
    }
}

/// A version of a key, without its material.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Version {
    /// The number in ciphertexts. A pending version has the next number.
    pub(crate) number: u32,
    pub(crate) id: MaterialId,
    pub(crate) created_ms: u64,
    pub(crate) rotation: record::RotationType,
    pub(crate) rotated_ms: u64,
}

impl Version {
    /// A version that only decrypts, and so has no history.
    pub(crate) fn extra((number, id): (u32, MaterialId)) -> Self {
        let rotation = record::RotationType::Unspecified;
        Self { number, id, created_ms: 0, rotation, rotated_ms: 0 }
    }
}

/// The versions and the rotation settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Content {
    pub(crate) versions: Vec<Version>,
    pub(crate) pending: Option<Version>,
    /// The period in days, and the time of the next rotation.
    pub(crate) rotation: Option<(u32, u64)>,
    pub(crate) on_demand_rotations: u32,
}

impl Content {
    /// The versions, and then the pending version.
    pub(crate) fn all_versions(&self) -> impl Iterator<Item = &Version> {
        self.versions.iter().chain(&self.pending)
    }
}

/// The part of a key that all copies have in common.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SharedState {
    pub(crate) header: Header,
    pub(crate) content: Content,
    /// The numbers and ids of the versions that only decrypt. A second primary has made them.
    pub(crate) extra: BTreeSet<(u32, MaterialId)>,
    /// The names of the residency rules that have pinned the key at a primary.
    pub(crate) pins: BTreeSet<String>,
}

impl SharedState {
    /// The number and the id of each version, also of pending and extra versions.
    pub(crate) fn numbered_ids(&self) -> impl Iterator<Item = (u32, MaterialId)> {
        let listed = self.content.all_versions().map(|version| (version.number, version.id));
        listed.chain(self.extra.iter().copied())
    }
}

/// The properties that all copies have from their creation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct KeyKind {
    pub(crate) spec: KeySpec,
    pub(crate) usage: KeyUsage,
    pub(crate) external: bool,
}

/// The shared state as one copy knows it: an input of the merge.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CopyState {
    pub(crate) holder: KeyCopy,
    pub(crate) kind: KeyKind,
    pub(crate) shared: SharedState,
    /// The material at hand: stored in our own copy, or sent by the other copy.
    pub(crate) material: BTreeSet<MaterialId>,
    /// The last recovery in the domain of the copy's primary. Only the merge of our own copy needs it.
    pub(crate) primary_recovery_ms: u64,
}

impl CopyState {
    pub(crate) fn is_detached(&self) -> bool {
        !self.shared.header.lists(&self.holder)
    }

    /// Of two states, the greater wins. The header comes first, so that all copies order two
    /// headers alike, whatever versions a detached copy has kept.
    pub(crate) fn rank(&self) -> (&Header, bool, &Content) {
        (&self.shared.header, !self.is_detached(), &self.shared.content)
    }
}

/// The checked form of `record::Replication`, which documents the fields.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Replication {
    pub(crate) header: Header,
    pub(crate) pins: BTreeSet<String>,
    pub(crate) copy_id: CopyId,
    pub(crate) confirmed: BTreeSet<CopyId>,
    pub(crate) is_handing_over: bool,
    pub(crate) is_primary_lost: bool,
    pub(crate) former_ids: Vec<CopyId>,
    pub(crate) kept_version: Option<MaterialId>,
    pub(crate) lost_domains: BTreeSet<String>,
    pub(crate) awaited: BTreeSet<CopyId>,
}

impl Replication {
    /// The state of a key that was never replicated.
    pub(crate) fn original(domain: &str, permanent_id: DomainId) -> Self {
        let id = CopyId::ORIGINAL;
        let copies = vec![KeyCopy { domain: domain.to_owned(), permanent_id, id }];
        Self::new(Header { epoch: 0, serial: 0, primary: id, copies }, id)
    }

    pub(crate) fn new(header: Header, copy_id: CopyId) -> Self {
        Self {
            header,
            pins: BTreeSet::new(),
            copy_id,
            confirmed: BTreeSet::new(),
            is_handing_over: false,
            is_primary_lost: false,
            former_ids: Vec::new(),
            kept_version: None,
            lost_domains: BTreeSet::new(),
            awaited: BTreeSet::new(),
        }
    }

    /// Returns `None` for a message that no Conclave writes.
    pub(crate) fn parse(stored: &record::Replication) -> Option<Self> {
        if stored.copies.len() > COPIES_MAX
            || stored.pins.len() > PINS_MAX
            || stored.lost_domains.len() > LOST_DOMAINS_MAX
        {
            return None;
        }
        let copies: Vec<_> = stored.copies.iter().map(KeyCopy::parse).collect::<Option<_>>()?;
        let ids: BTreeSet<_> = copies.iter().map(|copy| copy.id).collect();
        let primary = CopyId(stored.primary);
        let mut names = stored.pins.iter().chain(&stored.lost_domains);
        let is_valid = ids.len() == copies.len()
            && ids.contains(&primary)
            && copies.is_sorted_by(|a, b| a.domain < b.domain)
            && names.all(|name| name.parse::<RegionName>().is_ok());
        is_valid.then(|| Self {
            header: Header { epoch: stored.epoch, serial: stored.serial, primary, copies },
            pins: stored.pins.iter().cloned().collect(),
            copy_id: CopyId(stored.copy_id),
            confirmed: stored.confirmed.iter().copied().map(CopyId).collect(),
            is_handing_over: stored.handing_over,
            is_primary_lost: stored.primary_lost,
            former_ids: stored.former_copy_ids.iter().copied().map(CopyId).collect(),
            kept_version: stored.kept_version.as_slice().try_into().ok(),
            lost_domains: stored.lost_domains.iter().cloned().collect(),
            awaited: stored.awaited_copies.iter().copied().map(CopyId).collect(),
        })
    }

    pub(crate) fn to_record(&self) -> record::Replication {
        record::Replication {
            epoch: self.header.epoch,
            serial: self.header.serial,
            primary: self.header.primary.0,
            copies: self.header.copies.iter().map(KeyCopy::to_record).collect(),
            pins: self.pins.iter().cloned().collect(),
            copy_id: self.copy_id.0,
            confirmed: self.confirmed.iter().map(|id| id.0).collect(),
            handing_over: self.is_handing_over,
            primary_lost: self.is_primary_lost,
            former_copy_ids: self.former_ids.iter().map(|id| id.0).collect(),
            kept_version: self.kept_version.map(Vec::from).unwrap_or_default(),
            lost_domains: self.lost_domains.iter().cloned().collect(),
            awaited_copies: self.awaited_copies().map(|copy| copy.id.0).collect(),
        }
    }

    /// Attaches the name of a rule. At the limit, the rule still binds the key in its own domain.
    pub(crate) fn add_pin(&mut self, name: &str) {
        if self.pins.len() < PINS_MAX {
            self.pins.insert(name.to_owned());
        }
    }

    /// Remembers the other domains that `before` has listed, until they are listed again.
    pub(crate) fn note_lost_domains(&mut self, before: &Self, own_domain: &str) {
        self.lost_domains.retain(|domain| self.header.copy_in(domain).is_none());
        for KeyCopy { domain, .. } in &before.header.copies {
            let is_lost = domain != own_domain && self.header.copy_in(domain).is_none();
            if is_lost && self.lost_domains.len() < LOST_DOMAINS_MAX {
                self.lost_domains.insert(domain.clone());
            }
        }
    }

    pub(crate) fn is_primary(&self) -> bool {
        self.header.primary == self.copy_id
    }

    pub(crate) fn is_detached(&self) -> bool {
        self.header.copies.iter().all(|copy| copy.id != self.copy_id)
    }

    pub(crate) fn other_copies(&self) -> impl Iterator<Item = &KeyCopy> {
        self.header.copies.iter().filter(|copy| copy.id != self.copy_id)
    }

    /// The replicas that their domains have lost while the deletion of this primary waited for them.
    pub(crate) fn awaited_copies(&self) -> impl Iterator<Item = &KeyCopy> {
        self.other_copies().filter(|copy| self.is_primary() && self.awaited.contains(&copy.id))
    }

    /// The copies that hear about a change: all others from the primary, else only the primary.
    pub(crate) fn task_targets(&self) -> impl Iterator<Item = &KeyCopy> {
        self.other_copies().filter(|copy| self.is_primary() || copy.id == self.header.primary)
    }

    /// Whether we take `copy` to exist, and would record the news of its end.
    pub(crate) fn relies_on(&self, copy: &KeyCopy) -> bool {
        !self.is_primary_lost && self.task_targets().any(|target| target == copy)
    }

    /// Gives our copy a new id, also in the list of copies.
    pub(crate) fn rename_copy(&mut self, id: CopyId) {
        let listed = self.header.copies.iter_mut().map(|copy| &mut copy.id);
        for old in listed.chain([&mut self.header.primary]).filter(|old| **old == self.copy_id) {
            *old = id;
        }
        self.copy_id = id;
    }

    /// Remembers further earlier copies of this domain.
    pub(crate) fn add_former_ids(&mut self, ids: impl Iterator<Item = CopyId>) {
        for id in ids.filter(|id| *id != self.copy_id) {
            if !self.former_ids.contains(&id) && self.former_ids.len() < FORMER_IDS_MAX {
                self.former_ids.push(id);
            }
        }
    }

    /// The ids that must never create a copy in this domain again, once this copy ends.
    pub(crate) fn used_ids(&self) -> Vec<CopyId> {
        let forgotten = (self.former_ids.len() + 1).saturating_sub(FORMER_IDS_MAX);
        self.former_ids.iter().copied().chain([self.copy_id]).skip(forgotten).collect()
    }
}
