//! Who may deal, and when a dealing may be committed.

use conclave_planted_bugs::Bug;

use crate::ids::{EpochNumber, RaftId};
use crate::shares::epochs::{DealingFacts, ShareEpochs};

/// Whether `dealer` may generate the root key for `recipients`. A node that leaves must never know
/// the key that shuts it out.
pub fn may_deal(dealer: RaftId, mut recipients: impl Iterator<Item = RaftId>) -> bool {
    recipients.any(|recipient| recipient == dealer) || Bug::LeavingNodeDeals.is_active()
}

/// The members that the commit of `next` would lock out. The commit must wait for their shares.
///
/// A member that misses a dealing returns with its share of the complete dealing. A member that was
/// added during a pending dealing has no such share, and `next` ends the only one that it has. Nor
/// can a member return once too few of the other holders are left. A member that is locked out
/// already, such as an excluded one, holds nothing up.
pub fn stranded_members<'a, D: DealingFacts>(
    records: &'a ShareEpochs<D>,
    next: &'a D,
) -> impl Iterator<Item = RaftId> {
    let complete = &records.complete;
    let returns_among = move |member: RaftId, members: &D| {
        let holders = members.holder_ids().filter(|id| complete.has_holder(*id));
        complete.has_holder(member) && holders.count() >= complete.threshold()
    };
    let newest = records.newest();
    next.holder_ids().filter(move |member| {
        let opens_now = newest.has_acknowledged(*member) || returns_among(*member, newest);
        let opens_then = next.has_acknowledged(*member) || returns_among(*member, next);
        opens_now && !opens_then && !Bug::StrandedMemberIgnored.is_active()
    })
}

/// Whether the commit of `next` escrows the share of `member`. Only a missing member needs that, and
/// only a holder of the complete dealing can decrypt it.
pub fn is_escrowed<D: DealingFacts>(records: &ShareEpochs<D>, next: &D, member: RaftId) -> bool {
    let is_missing = next.has_holder(member) && !next.has_acknowledged(member);
    is_missing && records.complete.has_holder(member) && !Bug::SharesNotEscrowed.is_active()
}

/// The dealing that is reserved and not committed, if any. Its shares stay on the disks until a node
/// ends the reservation. `void` is the last number that was reserved for nobody.
pub fn open_reservation<D: DealingFacts>(
    records: &ShareEpochs<D>,
    last_dealt: EpochNumber,
    void: EpochNumber,
) -> Option<EpochNumber> {
    let is_open = last_dealt > records.newest().number() && last_dealt != void;
    (is_open && !Bug::ReservationKept.is_active()).then_some(last_dealt)
}
