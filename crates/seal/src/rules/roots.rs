//! Which root keys a node holds, serves with, and accepts from its peers.

use conclave_planted_bugs::Bug;

use super::custody::Custody;
use crate::ids::{EpochNumber, RaftId};
use crate::shares::epochs::{DealingFacts, ShareEpochs};

/// Whether `member` wipes all keys, because it has stopped being a holder. A node that was no holder
/// before keeps its keys: it may be about to become one.
pub fn has_lost_its_share<D: DealingFacts>(
    before: Option<&ShareEpochs<D>>,
    after: &ShareEpochs<D>,
    member: RaftId,
) -> bool {
    before.is_some_and(|before| before.is_holder(member)) && !after.is_holder(member)
}

/// Whether the node closes, because its root key has ended and it holds no active one. It then opens
/// as after a restart.
///
/// Nodes that all lack the next root key could otherwise serve each other with the ended one. Their
/// shares of that key are deleted, so the operators would rely on shares that open nothing.
pub fn must_close(node: &impl Custody) -> bool {
    node.roots().any(|root| node.has_ended(root))
        && !node.roots().any(|root| node.is_active(root))
        && !Bug::EndedRootKept.is_active()
}

/// Whether a node that has committed the audit entry of its opening may serve with the root key
/// `number`. The entries before that one may have ended the key.
pub fn may_serve<D: DealingFacts>(records: &ShareEpochs<D>, number: EpochNumber) -> bool {
    records.get(number).is_some() || Bug::EndedRootKept.is_active()
}

/// The lowest dealing whose root key the node may trust: the newest active and opened one that
/// followed the theft of an open node, or 0.
///
/// Older root keys must never be trusted again, even if the records list them as active. The
/// attacker has the older key, and may have isolated this node and forged the records.
pub fn trusted_epoch_min(node: &impl Custody) -> EpochNumber {
    let after_theft = node.share_files().filter(|file| file.after_theft).map(|file| file.number);
    let trusted = after_theft.filter(|number| node.is_active(*number) && node.has_root(*number));
    trusted.last().unwrap_or(EpochNumber(0))
}

/// Whether the node goes on using the root key `number` with its peers.
///
/// A root key that is newer than the records may come from a stolen member, so it stays only with
/// its share. A new node has no share yet, and is exempt.
pub fn is_root_valid(node: &impl Custody, number: EpochNumber) -> bool {
    let has_share = node.has_share(number) || node.share_files().next().is_none();
    let is_possible = node.is_active(number) || !node.has_ended(number) && has_share;
    is_possible && number >= trusted_epoch_min(node)
}

/// The root key with which a node decrypts its keyring: the newest active one that it holds.
pub fn root_to_serve<D: DealingFacts>(
    records: &ShareEpochs<D>,
    holds: impl Fn(EpochNumber) -> bool,
) -> Option<EpochNumber> {
    records.active().map(D::number).filter(|number| holds(*number)).last()
}

/// Whether the node takes the complete root key from its wrap under the pending one.
pub fn may_unwrap_complete_root(node: &impl Custody) -> bool {
    let Some(ShareEpochs { complete, pending: Some(pending), .. }) = node.records() else {
        return false;
    };
    node.has_root(pending.number())
        && !node.has_root(complete.number())
        && complete.number() >= trusted_epoch_min(node)
        && !Bug::CompleteRootNotWrapped.is_active()
}

/// A peer whose name a removed machine may have had. Such a machine keeps its older root key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DoubtfulName {
    /// No member has the name any more.
    Former,
    /// The member with the name has no share of the complete dealing.
    New,
}

/// Whether a peer with a doubtful name must prove the newest root key, and not just any.
///
/// A node that lacks the newest key cannot tell a new member from the removed machine, any more than
/// it could before it learned of the removal. It must accept the new member, which may be the only
/// possible leader. So must a node that does not serve yet: a later dealing may have replaced the newest
/// one of its records, and the new member has then deleted that key.
pub fn demands_newest_root(name: DoubtfulName, holds_newest: bool, serves: bool) -> bool {
    name == DoubtfulName::Former
        || holds_newest && (serves || Bug::ReplacedRootDemanded.is_active())
        || Bug::UnheldRootDemanded.is_active()
}
