//! The message with the shared state of a key, checked, and with the material that came along.

use std::collections::{BTreeMap, BTreeSet};

use conclave_crypto::Secret;
use conclave_proto::link::{SharedKey, SharedVersion};
use conclave_proto::record;

use super::merge::EXTRA_VERSIONS_MAX;
use super::state::{
    Content, CopyId, CopyState, KeyCopy, KeyKind, Replication, SharedState, Version,
};
use crate::model::key_ref::KeyId;
use crate::model::material::{Material, MaterialId};
use crate::model::period::RotationPeriod;
use crate::model::refusal::link::LinkRefusal;
use crate::model::spec::{KeySpec, KeyUsage, VERSIONS_MAX};

/// The state of another domain's copy.
#[derive(Debug)]
pub(crate) struct Offer {
    pub(crate) state: CopyState,
    /// The material that the other copy says it has.
    pub(crate) held: BTreeSet<MaterialId>,
    /// Matches its id, and is valid for the key's spec.
    pub(crate) material: BTreeMap<MaterialId, Secret>,
}

impl Offer {
    /// Checks the message of the copy `holder`.
    pub(crate) fn parse(id: KeyId, holder: KeyCopy, key: &SharedKey) -> Result<Self, LinkRefusal> {
        let kind = parse_kind(key).ok_or(malformed("key spec"))?;
        let replication = key.replication.as_ref().and_then(Replication::parse);
        let Replication { header, pins, .. } = replication.ok_or(malformed("list of copies"))?;
        let content = parse_content(kind, key).ok_or(malformed("list of versions"))?;
        let (mut held, mut material) = (BTreeSet::new(), BTreeMap::new());
        for version in key.versions.iter().chain(&key.pending).chain(&key.extra) {
            let parsed = parse_version(version).ok_or(malformed("version"))?;
            if version.held {
                held.insert(parsed.id);
            }
            if version.material.is_empty() {
                continue;
            }
            match Material::parse(kind.spec, kind.usage, &version.material) {
                Ok(given) if !kind.external && given.id(id) == parsed.id => {
                    material.insert(parsed.id, given.to_secret());
                }
                _ => return Err(malformed("key material")),
            }
        }
        let extra = key.extra.iter().filter_map(parse_version).map(|it| (it.number, it.id));
        let shared = SharedState { header, content, extra: extra.collect(), pins };
        let at_hand = material.keys().copied().collect();
        let state = CopyState { holder, kind, shared, material: at_hand, primary_recovery_ms: 0 };
        Ok(Self { state, held, material })
    }

    /// Builds the message about our own copy. `material` decides which material leaves.
    pub(crate) fn encode<'m>(
        own: &CopyState,
        mut material: impl FnMut(&MaterialId) -> Option<&'m [u8]>,
    ) -> SharedKey {
        let SharedState { header, content, extra, pins } = &own.shared;
        let mut encode = |version: &Version| SharedVersion {
            number: version.number,
            id: version.id.to_vec(),
            created_ms: version.created_ms,
            rotation: version.rotation as i32,
            rotated_ms: version.rotated_ms,
            held: own.material.contains(&version.id),
            material: material(&version.id).unwrap_or_default().to_vec(),
        };
        let mut replication = Replication::new(header.clone(), CopyId(0));
        replication.pins.clone_from(pins);
        SharedKey {
            spec: own.kind.spec.to_proto() as i32,
            usage: own.kind.usage.to_proto() as i32,
            external: own.kind.external,
            replication: Some(replication.to_record()),
            rotation: content
                .rotation
                .map(|(period_days, next_ms)| record::AutomaticRotation { period_days, next_ms }),
            on_demand_rotations: content.on_demand_rotations,
            versions: content.versions.iter().map(&mut encode).collect(),
            pending: content.pending.as_ref().map(&mut encode),
            extra: extra.iter().map(|numbered| encode(&Version::extra(*numbered))).collect(),
        }
    }

    /// The offer as a copy gets it that the sender has not addressed.
    pub(crate) fn without_material(&self) -> Self {
        let state = CopyState { material: BTreeSet::new(), ..self.state.clone() };
        Self { state, held: self.held.clone(), material: BTreeMap::new() }
    }

    /// Whether the other copy has stored `version` under the same number.
    pub(crate) fn has_stored(&self, version: &Version) -> bool {
        self.held.contains(&version.id)
            && self.state.shared.numbered_ids().any(|it| it == (version.number, version.id))
    }
}

/// Only multi-region keys cross a link.
pub(crate) fn parse_key_id(bytes: &[u8]) -> Result<KeyId, LinkRefusal> {
    let id = bytes.try_into().ok().map(KeyId::new);
    id.filter(|id| id.is_multi_region()).ok_or(malformed("key id"))
}

fn malformed(part: &'static str) -> LinkRefusal {
    LinkRefusal::Malformed { part }
}

fn parse_kind(key: &SharedKey) -> Option<KeyKind> {
    let (spec, usage) = (KeySpec::from_proto(key.spec)?, KeyUsage::from_proto(key.usage)?);
    spec.usages().contains(&usage).then_some(KeyKind { spec, usage, external: key.external })
}

fn parse_content(kind: KeyKind, key: &SharedKey) -> Option<Content> {
    let (versions_max, extra_max) = match kind.spec {
        KeySpec::SymmetricDefault => (VERSIONS_MAX as usize, EXTRA_VERSIONS_MAX),
        _ => (1, 0),
    };
    let can_rotate = kind.spec == KeySpec::SymmetricDefault && !kind.external;
    let is_period = |days: u32| RotationPeriod::parse(Some(days.cast_signed())).is_ok();
    let is_valid = key.versions.len() + key.pending.iter().len() <= versions_max
        && key.extra.len() <= extra_max
        && (!key.versions.is_empty() || kind.external && key.pending.is_none())
        && key.versions.iter().chain(&key.pending).zip(1..).all(|(it, number)| it.number == number)
        && key.rotation.is_none_or(|rotation| can_rotate && is_period(rotation.period_days));
    if !is_valid {
        return None;
    }
    Some(Content {
        versions: key.versions.iter().map(parse_version).collect::<Option<_>>()?,
        pending: key.pending.as_ref().map_or(Some(None), |it| parse_version(it).map(Some))?,
        rotation: key.rotation.map(|rotation| (rotation.period_days, rotation.next_ms)),
        on_demand_rotations: key.on_demand_rotations,
    })
}

fn parse_version(version: &SharedVersion) -> Option<Version> {
    Some(Version {
        number: Some(version.number).filter(|number| (1..=VERSIONS_MAX).contains(number))?,
        id: version.id.as_slice().try_into().ok()?,
        created_ms: version.created_ms,
        rotation: version.rotation.try_into().ok()?,
        rotated_ms: version.rotated_ms,
    })
}
