//! The invariants of docs/design/multi-region.md, checked from the records and the messages.

use std::collections::{BTreeMap, BTreeSet};

use conclave_proto::link::SharedKey;
use conclave_store::{Kind, RecordId};

use super::domain::{Committed, Domain, PLACES};
use crate::engine::reads::key_record_id;
use crate::model::material::MaterialId;
use crate::model::replication::{LinkState, Replication};
use crate::operations::prelude::*;

pub(super) struct Ciphertext {
    blob: Vec<u8>,
    material: MaterialId,
}

/// Remembers what each domain has ever stored.
pub(super) struct StorageHistory {
    stored: BTreeSet<(String, MaterialId)>,
    were_current: BTreeSet<MaterialId>,
    /// Each retired version, with the version that has replaced it in some copy.
    rotations: BTreeSet<(MaterialId, MaterialId)>,
    /// By domain: the versions that the present copy has known as retired.
    retired: BTreeMap<String, BTreeSet<MaterialId>>,
}

impl StorageHistory {
    pub(super) fn new(key: &KeyRecord) -> Self {
        Self {
            stored: BTreeSet::new(),
            were_current: materials(key),
            rotations: BTreeSet::new(),
            retired: BTreeMap::new(),
        }
    }

    /// A restored or destroyed copy cannot know the earlier rotations.
    pub(super) fn forget_rotations(&mut self, domain: &Domain) {
        self.retired.remove(&domain.info.name);
    }

    /// Invariant 5: a copy never encrypts with a version that it has known as retired, and a
    /// primary that has the successor of its current version rotates.
    fn observe_rotations(&mut self, domain: &Domain, key: &KeyRecord) {
        let retired = self.retired.entry(domain.info.name.clone()).or_default();
        for pair in key.backing_keys.windows(2) {
            self.rotations.insert((pair[0].id, pair[1].id));
            retired.insert(pair[0].id);
        }
        let (number, current) = key.current().unwrap();
        assert!(!retired.contains(&current.id), "invariant 5: version {number} is in use again");
        let has_successor = |(old, new): &(MaterialId, MaterialId)| {
            *old == current.id && key.all_versions().any(|version| version.id == *new)
        };
        let is_idle = key.is_primary() && key.pending.is_none();
        let stays = is_idle && self.rotations.iter().any(has_successor);
        assert!(!stays, "invariant 5: the primary stays with the version {number}");
        assert_eq!(key.to_stored().newest().map(|(number, _)| number), Some(number));
    }

    /// Invariant 2: a version becomes current only after every counting copy has stored it.
    pub(super) fn observe(&mut self, domain: &Domain, key: Option<&KeyRecord>) {
        let Some(key) = key else { return self.forget_rotations(domain) };
        self.observe_rotations(domain, key);
        self.stored.extend(materials(key).into_iter().map(|id| (domain.info.name.clone(), id)));
        // The links of the primary decide, even if it keeps a higher version for its own use.
        let usable = key.backing_keys.iter().chain([key.current().unwrap().1]);
        for new in usable.filter(|version| self.were_current.insert(version.id)) {
            for copy in key.copies.iter().flat_map(Replication::other_copies) {
                let counts = domain.link(&copy.domain).state != LinkState::Removed;
                let has_stored = self.stored.contains(&(copy.domain.clone(), new.id));
                assert!(!counts || has_stored, "invariant 2: {} lacks the version", copy.domain);
            }
        }
    }
}

/// Invariant 1: no message removes generated material, or disables or destroys a key.
pub(super) fn check_message(before: Option<&KeyRecord>, after: Option<&KeyRecord>) {
    let Some(before) = before else { return };
    let Some(after) = after else { panic!("invariant 1: {} is gone", before.id) };
    for number in 1..=100 {
        for version in before.versions_numbered(number) {
            let is_kept = |it: &crate::model::records::BackingKey| {
                it.id == version.id && it.material.is_some()
            };
            assert!(after.versions_numbered(number).any(is_kept), "invariant 1: {number} is gone");
        }
    }
    let stays_scheduled =
        before.state.is_scheduled_for_deletion() && after.state.is_scheduled_for_deletion();
    assert!(before.state == after.state || stays_scheduled, "invariant 1: {:?}", after.state);
}

/// Invariant 3: material leaves only for a listed copy, over an active link, within the pins, and
/// after an audit entry with guards on key, link and rules.
pub(super) fn check_sent(
    sender: &Domain,
    id: KeyId,
    to: usize,
    (message, to_copy): (Option<&SharedKey>, u64),
    committed: &Committed,
) {
    let count = count_material(message);
    if count == 0 {
        return;
    }
    let (key, name, mut reads) = (sender.key(id).unwrap(), PLACES[to].0, sender.reads());
    let copies = key.copies.as_ref().unwrap();
    let is_listed = copies.header.copy_in(name).is_some_and(|copy| copy.id.0 == to_copy);
    assert!(is_listed, "invariant 3: {name} is not listed");
    let link = sender.link(name);
    let is_active = link.state == LinkState::Active && link.stored.peer.unwrap().active;
    assert!(is_active, "invariant 3: the link to {name} is not active");
    for rule in reads.residency().unwrap().iter() {
        let is_pinned =
            copies.pins.contains(&rule.name) || key.tags.iter().any(|tag| tag.0 == rule.name);
        assert!(!is_pinned || name != "us", "invariant 3: the rule {} is broken", rule.name);
    }
    let audited = committed.entry.parameters.iter().find(|pair| pair.name == "MaterialSent");
    assert_eq!(audited.map(|pair| &pair.value), Some(&count.to_string()), "invariant 3");
    let rules = RecordId::singleton(Kind::Residency);
    for record in [key_record_id(id), reads.link_record_id(name), rules] {
        assert!(committed.guarded.contains(&record), "invariant 3: no guard on {record}");
    }
}

/// Invariant 4: an enabled key encrypts, without a look at any link.
pub(super) fn encrypt(domain: &mut Domain, id: KeyId) -> Option<Ciphertext> {
    let key = domain.key(id).filter(|key| key.state == KeyState::Enabled)?;
    let (key_id, plaintext) = (id.to_string(), b"text".to_vec());
    let done = domain.call(v1::EncryptRequest { key_id, plaintext, ..Default::default() });
    assert!(done.guarded.iter().all(|record| record.kind() != Kind::Link), "invariant 4");
    let blob = v1::EncryptResponse::try_from(done.reply.unwrap()).unwrap().ciphertext_blob;
    Some(Ciphertext { blob, material: key.current().unwrap().1.id })
}

/// After the healing, connected copies have one primary, use no version whose successor any of them
/// has, and decrypt every ciphertext whose material any of them has. Only a residency rule may keep copies apart. Returns how the history has ended.
pub(super) fn check_healed(
    domains: &mut [Domain; 3],
    id: KeyId,
    ciphertexts: &[Ciphertext],
    history: &StorageHistory,
) -> &'static str {
    let keys = [0, 1, 2].map(|at| domains[at].key(id));
    let has_pin = |key: &KeyRecord| {
        key.tags.iter().any(|tag| tag.0 == "eu") || key.copies.iter().any(|it| !it.pins.is_empty())
    };
    let is_held_back = keys.iter().flatten().any(|key| has_pin(key))
        || domains.iter().any(|domain| domain.reads().residency().unwrap().get("late").is_some());
    for (at, key) in keys.iter().enumerate() {
        for name in PLACES.map(|place| place.0) {
            let tasks = domains[at].reads().unguarded_tasks(name, None, 9).unwrap();
            let is_blocked = |error: &str| is_held_back && !error.is_empty();
            assert!(tasks.iter().all(|(_, task)| is_blocked(&task.error)), "left: {tasks:?}");
        }
        let Some(key) = key else { continue };
        let mut readable = materials(key);
        let attached = key.copies.as_ref().filter(|copies| !copies.is_detached() && !is_held_back);
        for listed in attached.iter().flat_map(|copies| &copies.header.copies) {
            let other = PLACES.iter().position(|place| place.0 == listed.domain).unwrap();
            let other = keys[other].as_ref().expect("a listed copy exists");
            assert_eq!(other.copies.as_ref().unwrap().copy_id, listed.id);
            assert_eq!(other.to_stored().shared_state(), key.to_stored().shared_state());
            assert!(other.pending.is_none() && !other.copies.as_ref().unwrap().is_handing_over);
            readable.extend(materials(other));
        }
        if attached.is_some() {
            let (number, current) = key.current().unwrap();
            let is_retired = |next: &MaterialId| history.rotations.contains(&(current.id, *next));
            assert!(!readable.iter().any(is_retired), "invariant 5: version {number} stays in use");
            assert!(number == key.versions(), "invariant 5: the copy keeps its version {number}");
        }
        if key.state != KeyState::Enabled {
            continue;
        }
        for ciphertext in ciphertexts.iter().filter(|it| readable.contains(&it.material)) {
            let ciphertext_blob = ciphertext.blob.clone();
            let done =
                domains[at].call(v1::DecryptRequest { ciphertext_blob, ..Default::default() });
            assert_eq!(
                v1::DecryptResponse::try_from(done.reply.unwrap()).unwrap().plaintext,
                b"text"
            );
        }
    }
    if is_held_back { "ended with a pin" } else { "ended without a pin" }
}

pub(super) fn count_material(message: Option<&SharedKey>) -> usize {
    let versions =
        message.iter().flat_map(|it| it.versions.iter().chain(&it.pending).chain(&it.extra));
    versions.filter(|version| !version.material.is_empty()).count()
}

fn materials(key: &KeyRecord) -> BTreeSet<MaterialId> {
    key.all_versions().filter(|it| it.material.is_some()).map(|it| it.id).collect()
}
