//! Finds what is wrong with the copies of a multi-region key, as this domain knows them.

use std::collections::BTreeSet;

use conclave_proto::v1::FindingKind;

use crate::model::records::KeyTags;
use crate::operations::prelude::*;

/// The tag whose value lists, between spaces, the domains in which a key needs no replica any more.
pub const GIVEN_UP_TAG: &str = "conclave:given-up-replicas";

/// The faults of `key`, each with the domain that it concerns. `broken` has the links that are
/// active in the records, and still carry no keys.
///
/// A replica looks only at its primary, which looks at all replicas. A key that is scheduled for
/// deletion has no faults, because its copies are meant to go, unless it waits for a lost replica.
pub(crate) fn find_faults(
    txn: &mut TxnBuilder<'_>,
    key: &KeyTags,
    broken: &BTreeSet<String>,
) -> Result<Vec<(FindingKind, String)>, DecideError> {
    let mut faults = Vec::new();
    let Some(copies) = &key.copies else { return Ok(faults) };
    if key.is_scheduled_for_deletion {
        for copy in copies.awaited_copies() {
            if txn.reads.counts(copy)? {
                faults.push((FindingKind::ReplicaLost, copy.domain.clone()));
            }
        }
        return Ok(faults);
    }
    let primary = &copies.header.primary_copy().domain;
    if key.is_rotation_undone {
        faults.push((FindingKind::RotationUndone, primary.clone()));
    }
    if copies.is_detached() {
        faults.push((FindingKind::CopyDetached, primary.clone()));
        return Ok(faults);
    }
    let mut lost = BTreeSet::new();
    for copy in copies.task_targets() {
        let link = txn.reads.link(&copy.domain)?;
        if copies.is_primary_lost || link.as_ref().is_some_and(|link| !link.counts(copy)) {
            lost.insert(copy.domain.as_str());
        } else if broken.contains(&copy.domain) || !link.is_some_and(|link| link.is_usable()) {
            faults.push((FindingKind::CopyCutOff, copy.domain.clone()));
        }
    }
    let mut kind = FindingKind::PrimaryLost;
    if copies.is_primary() {
        kind = FindingKind::ReplicaLost;
        // A node of an earlier release lists a domain again without updating `lost_domains`.
        let unlisted = copies.lost_domains.iter().filter(|it| copies.header.copy_in(it).is_none());
        lost.extend(unlisted.map(String::as_str));
        for (_, domains) in key.tags.iter().filter(|(name, _)| name == GIVEN_UP_TAG) {
            lost.retain(|domain| !domains.split(' ').any(|given_up| given_up == *domain));
        }
    }
    faults.extend(lost.into_iter().map(|domain| (kind, domain.to_owned())));
    Ok(faults)
}
