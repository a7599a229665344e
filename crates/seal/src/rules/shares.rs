//! Which shares a node stores, unwraps, collects, releases and deletes.

use conclave_planted_bugs::Bug;

use super::custody::{Custody, ShareFacts};
use crate::ids::{EpochNumber, RaftId};
use crate::shares::epochs::{DealingFacts, DealingState, ShareEpochs};

/// Whether a node accepts a share of the dealing `number`, which must be reserved or active.
///
/// An attacker with the root key could otherwise plant a share with a very high number. With this
/// rule, the next dealing always has a higher number, and displaces a planted share.
pub fn accepts_share<D: DealingFacts>(state: &DealingState<D>, number: EpochNumber) -> bool {
    number == state.last_dealt || state.epochs.get(number).is_some()
}

/// Whether the records show that `member` has no use for a share of the dealing `number`. A dealing
/// that is newer than the records may still be committed.
pub fn is_share_obsolete<D: DealingFacts>(
    records: &ShareEpochs<D>,
    member: RaftId,
    number: EpochNumber,
) -> bool {
    let is_own = records.get(number).is_some_and(|dealing| dealing.has_holder(member));
    number <= records.newest().number() && !is_own && !Bug::OldShareAccepted.is_active()
}

/// Whether the node deletes its obsolete share files. They stay while the node lacks its share of the
/// complete dealing, and while it is a member that has no other share.
pub fn may_delete_obsolete_shares(node: &impl Custody) -> bool {
    let (Some(records), me) = (node.records(), node.me()) else { return false };
    let lacks_complete =
        records.complete.has_holder(me) && !node.has_share(records.complete.number());
    let has_other = node.share_files().any(|file| !is_share_obsolete(records, me, file.number));
    let keeps_last = records.is_holder(me) && !has_other && !Bug::LastShareDeleted.is_active();
    !lacks_complete && !keeps_last
}

/// Whether the dealing of `file` can never be committed, because a later number is reserved. A node
/// that has just started may not have applied the file's own reservation yet, so `state` must have
/// reached the log index at which the share arrived.
pub fn is_abandoned<D: DealingFacts>(state: &DealingState<D>, file: &ShareFacts) -> bool {
    let is_newer = file.number > state.epochs.newest().number();
    is_newer && file.number != state.last_dealt && file.log_index <= state.log_index
}

/// Whether the node deletes its abandoned share files. The last files stay, because they hold the
/// disk key.
pub fn may_delete_abandoned_shares<C: Custody>(node: &C, state: &DealingState<C::Dealing>) -> bool {
    node.share_files().any(|file| !is_abandoned(state, &file))
}

/// The shares that the HSM or the KMS has yet to unwrap, newest first. The node tries them all,
/// because a token may have lost the key of only one.
pub fn shares_to_unwrap(node: &impl Custody) -> impl Iterator<Item = EpochNumber> {
    let locked = node.share_files().rev().filter(|file| file.is_automatic && !file.is_unwrapped);
    let count = if Bug::OnlyNewestShareTried.is_active() { 1 } else { usize::MAX };
    locked.map(|file| file.number).filter(|number| !node.has_ended(*number)).take(count)
}

/// The shares that the node may put under another seal, newest first. An uncommitted dealing may
/// bring new operators, and the present ones must not get its share.
pub fn shares_to_rewrap(node: &impl Custody) -> impl Iterator<Item = EpochNumber> {
    let unwrapped = node.share_files().rev().filter(|file| file.is_unwrapped);
    unwrapped.map(|file| file.number).filter(|number| node.is_active(*number))
}

/// The share file whose plan has a newer operator key than the node's records, which may be old.
pub fn newer_plan(node: &impl Custody) -> Option<EpochNumber> {
    let applied = node.records().map(|records| records.newest().number());
    node.share_files().next_back().map(|file| file.number).filter(|number| Some(*number) > applied)
}

/// The dealings for which the node needs the shares of its peers, newest first.
///
/// While two dealings are active, a node needs both root keys. A peer may hold only one of them, and
/// two nodes replicate only after proving a common root key to each other.
pub fn dealings_to_collect(node: &impl Custody) -> impl Iterator<Item = EpochNumber> {
    let unwrapped = node.share_files().rev().filter(|file| file.is_unwrapped);
    let numbers = unwrapped.map(|file| file.number);
    numbers.filter(move |number| !node.has_root(*number) && !node.has_ended(*number))
}

/// Whether the node gives its share of the dealing `number` to a `requester` that has proved its
/// own. A share file still lists the holders that were removed or excluded later.
///
/// An excluded voter may still open the complete dealing while the next is pending. A later dealing
/// that this node has missed may count on that voter again.
pub fn may_release(node: &impl Custody, requester: RaftId, number: EpochNumber) -> bool {
    let Some(records) = node.records() else { return true };
    let is_older_and_active = records.pending.is_some() && number == records.complete.number();
    records.newest().number() < number
        || records.newest().has_holder(requester)
        || is_older_and_active && node.is_voter(requester)
}
