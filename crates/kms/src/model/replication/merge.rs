//! The merge of two states of a multi-region key.
//!
//! A promotion or a restore can leave two primaries, and each may have made a version 3. The newer
//! state wins, and the other versions of the loser stay for decryption. So the order, the
//! repetition and the loss of messages cannot make a ciphertext unreadable.

use std::collections::BTreeSet;

use super::planted::Bug;
use super::state::{Content, CopyState, Header, PINS_MAX, SharedState};
use crate::model::material::MaterialId;
use crate::model::refusal::link::MergeError;

/// The limit on extra versions, which share the key's record.
pub(crate) const EXTRA_VERSIONS_MAX: usize = 100;

/// Whether `peer` may change our copy. The id of generated material is no secret, so an unlisted
/// sender must show the first material itself.
pub(crate) fn is_related(own: &CopyState, peer: &CopyState) -> bool {
    let shows_first = |id: MaterialId| {
        first_id(peer) == Some(id) && (own.kind.external || peer.material.contains(&id))
    };
    own.shared.header.lists(&peer.holder) || first_id(own).is_some_and(shows_first)
}

/// The shared state of our copy after hearing from `peer`.
///
/// # Errors
/// [`MergeError`]. Our copy then stays as it is.
pub(crate) fn merge(own: &CopyState, peer: &CopyState) -> Result<SharedState, MergeError> {
    let (mut header, mut content) = (&own.shared.header, &own.shared.content);
    if peer.rank() > own.rank() {
        if !peer.shared.header.lists(&own.holder) {
            // Our copy is detached, and keeps its versions.
            header = &peer.shared.header;
        } else if !peer.is_detached() {
            // The versions of a detached peer are older than its header, so only this peer counts.
            (header, content) = (&peer.shared.header, &peer.shared.content);
        }
    }
    combine(own, peer, header, content)
}

/// Like [`merge`], but `peer` wins in any case. For a copy that a ReplicateKey lists anew.
///
/// # Errors
/// See [`merge`].
pub(crate) fn adopt(own: &CopyState, peer: &CopyState) -> Result<SharedState, MergeError> {
    combine(own, peer, &peer.shared.header, &peer.shared.content)
}

/// Adds to the winning `header` and `content` all that must survive of both states.
fn combine<'s>(
    own: &'s CopyState,
    peer: &'s CopyState,
    header: &Header,
    mut content: &'s Content,
) -> Result<SharedState, MergeError> {
    check_same_key(own, peer)?;
    // A replica may have been promoted before it heard of the first import.
    if content.versions.is_empty() {
        content =
            [own, peer].map(|state| &state.shared.content).into_iter().max().unwrap_or(content);
    }

    let external = own.kind.external;
    let is_at_hand =
        |id: &MaterialId| external || own.material.contains(id) || peer.material.contains(id);
    if !content.all_versions().all(|version| is_at_hand(&version.id)) {
        return Err(MergeError::MaterialWithheld);
    }
    let mut extra: BTreeSet<_> = keepable(own).chain(keepable(peer)).collect();
    extra.extend(find_forgotten_import(own, header));
    extra.retain(|(_, id)| is_at_hand(id) && !Bug::LoserVersionsDropped.is_active());
    for version in content.all_versions() {
        extra.remove(&(version.number, version.id));
    }
    let pins = &own.shared.pins | &peer.shared.pins;
    if extra.len() > EXTRA_VERSIONS_MAX || pins.len() > PINS_MAX {
        return Err(MergeError::TooLarge);
    }
    Ok(SharedState { header: header.clone(), content: content.clone(), extra, pins })
}

/// The versions that survive any merge. The primary may withdraw pending imported material everywhere.
fn keepable(state: &CopyState) -> impl Iterator<Item = (u32, MaterialId)> {
    let pending = state.shared.content.pending.filter(|_| state.kind.external);
    let pending = pending.map(|version| (version.number, version.id));
    state.shared.numbered_ids().filter(move |numbered| Some(*numbered) != pending)
}

/// Our pending imported material, unless its absence from the `winner` can only mean that the primary
/// has withdrawn it. A restored or another primary may never have known it, although the first primary
/// has rotated to it and encrypted data.
fn find_forgotten_import(own: &CopyState, winner: &Header) -> Option<(u32, MaterialId)> {
    let SharedState { header, content, .. } = &own.shared;
    let pending =
        content.pending.filter(|it| own.kind.external && own.material.contains(&it.id))?;
    let is_same_history = (header.epoch, header.primary) == (winner.epoch, winner.primary)
        && own.primary_recovery_ms <= pending.created_ms;
    let is_kept = !is_same_history && !conclave_planted_bugs::Bug::PendingImportDropped.is_active();
    is_kept.then_some((pending.number, pending.id))
}

fn check_same_key(own: &CopyState, peer: &CopyState) -> Result<(), MergeError> {
    let has_other_first = first_id(own).zip(first_id(peer)).is_some_and(|(own, peer)| own != peer);
    let mut copies = peer.shared.header.copies.iter();
    let takes_our_id = copies.any(|copy| copy.id == own.holder.id && *copy != own.holder);
    if own.kind != peer.kind || has_other_first || takes_our_id {
        return Err(MergeError::OtherKey);
    }
    Ok(())
}

fn first_id(state: &CopyState) -> Option<MaterialId> {
    state.shared.content.versions.first().map(|version| version.id)
}

#[cfg(test)]
mod tests {
    use conclave_pki::domain::DomainId;
    use conclave_proto::record::RotationType;

    use super::super::state::{CopyId, KeyCopy, KeyKind, Version};
    use super::*;
    use crate::model::spec::{KeySpec, KeyUsage};

    fn copy(domain: char) -> KeyCopy {
        let id = CopyId(domain.into());
        KeyCopy { domain: domain.into(), permanent_id: DomainId([domain as u8; 16]), id }
    }

    /// A state with a letter for each copy, the primary first, and a byte for each version.
    fn state(holder: char, (epoch, serial): (u64, u64), copies: &str, ids: &[u8]) -> CopyState {
        let mut copies: Vec<_> = copies.chars().map(copy).collect();
        let primary = copies[0].id;
        copies.sort();
        let version = |(id, number): (&u8, u32)| Version {
            number,
            id: [*id; 32],
            created_ms: 0,
            rotation: RotationType::Unspecified,
            rotated_ms: 0,
        };
        let versions = ids.iter().zip(1..).map(version).collect();
        CopyState {
            holder: copy(holder),
            kind: KeyKind {
                spec: KeySpec::SymmetricDefault,
                usage: KeyUsage::EncryptDecrypt,
                external: false,
            },
            shared: SharedState {
                header: Header { epoch, serial, primary, copies },
                content: Content { versions, ..Content::default() },
                extra: BTreeSet::new(),
                pins: BTreeSet::new(),
            },
            material: ids.iter().map(|id| [*id; 32]).collect(),
            primary_recovery_ms: 0,
        }
    }

    fn imported(mut state: CopyState) -> CopyState {
        state.kind.external = true;
        state.material.clear();
        state
    }

    fn line(merged: Result<SharedState, MergeError>) -> String {
        let SharedState { header, content, extra, .. } = merged.unwrap();
        let versions: Vec<_> = content.all_versions().map(|version| version.id[0]).collect();
        let extra: Vec<_> = extra.iter().map(|(number, id)| (*number, id[0])).collect();
        format!("{} {versions:?} {extra:?}", header.primary_copy().domain)
    }

    #[test]
    fn two_primaries_agree_and_keep_the_losers_versions() {
        let old = state('a', (0, 9), "ab", &[1, 2, 3]);
        let promoted = state('b', (1, 2), "ba", &[1, 4]);
        assert_eq!(line(merge(&old, &promoted)), "b [1, 4] [(2, 2), (3, 3)]");
        assert_eq!(merge(&old, &promoted), merge(&promoted, &old));
    }

    #[test]
    fn an_unlisted_copy_keeps_its_versions_and_passes_on_only_the_header() {
        let mut revived = state('c', (0, 1), "abc", &[1]);
        let mut primary = state('a', (0, 5), "ab", &[1, 2]);
        primary.material.clear();
        revived.shared = merge(&revived, &primary).unwrap();
        assert!(revived.is_detached());
        assert_eq!(line(Ok(revived.shared.clone())), "a [1] []");
        let lagging = state('b', (0, 4), "abc", &[1, 2]);
        assert_eq!(merge(&lagging, &revived), Ok(lagging.shared));
    }

    #[test]
    fn a_version_without_its_material_is_not_adopted() {
        let mut primary = state('a', (0, 5), "ab", &[1, 2]);
        primary.material.clear();
        let replica = state('b', (0, 1), "ab", &[1]);
        assert_eq!(merge(&replica, &primary), Err(MergeError::MaterialWithheld));
    }

    #[test]
    fn a_stranger_must_show_the_first_material() {
        let own = state('a', (0, 1), "ab", &[1]);
        let mut stranger = state('c', (9, 0), "ca", &[1]);
        assert!(is_related(&own, &stranger));
        stranger.material.clear();
        assert!(!is_related(&own, &stranger));
        assert!(is_related(&imported(own.clone()), &imported(stranger)));
        assert_eq!(merge(&own, &state('b', (9, 0), "ba", &[7])), Err(MergeError::OtherKey));
    }

    #[test]
    fn only_imported_pending_material_ends_with_the_primarys_word() {
        let mut replica = state('b', (0, 1), "ab", &[1, 2]);
        replica.shared.content.pending = replica.shared.content.versions.pop();
        let primary = state('a', (0, 2), "ab", &[1]);
        assert_eq!(line(merge(&replica, &primary)), "a [1] [(2, 2)]");
        assert_eq!(line(merge(&imported(replica), &imported(primary))), "a [1] []");
    }

    #[test]
    fn pending_material_that_a_restored_or_another_primary_lacks_stays() {
        let mut replica = state('b', (0, 1), "abc", &[1, 2]);
        replica.kind.external = true;
        replica.shared.content.pending = replica.shared.content.versions.pop();
        let primary = imported(state('a', (0, 2), "abc", &[1, 3]));
        assert_eq!(line(merge(&replica, &primary)), "a [1, 3] []");
        let promoted = imported(state('c', (1, 0), "cab", &[1]));
        assert_eq!(line(merge(&replica, &promoted)), "c [1] [(2, 2)]");
        replica.primary_recovery_ms = 1;
        assert_eq!(line(merge(&replica, &primary)), "a [1, 3] [(2, 2)]");
    }

    #[test]
    fn a_promotion_before_the_first_import_arrives_does_not_undo_the_import() {
        let old = imported(state('a', (0, 2), "ab", &[1]));
        let promoted = imported(state('b', (1, 1), "ba", &[]));
        assert_eq!(line(merge(&old, &promoted)), "b [1] []");
        assert_eq!(merge(&old, &promoted), merge(&promoted, &old));
    }
}
