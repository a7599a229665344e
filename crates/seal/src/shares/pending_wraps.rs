//! The wraps that link the two root keys while a dealing is pending.
//!
//! - The pending root key wraps the complete one. So a node with the newer key can reach the members
//!   that have only the older one, and can help them to open.
//! - The share of each missing member is *escrowed*: encrypted under the complete root key, and then
//!   to the member's enrolment key. A node that collects shares hands it to that member, which
//!   decrypts and releases it. So the missing member counts towards the threshold, although it has
//!   never heard of the dealing.
//!
//! The missing members are fewer than the threshold, so the complete root key and all disks still do
//! not reveal the pending one.

#![expect(clippy::disallowed_methods, reason = "opens the two layers of an escrowed share")]

use conclave_crypto::aead;
use conclave_crypto::entropy::Entropy;
use conclave_crypto::hpke::{self, HpkeError, HpkePrivateKey};
use conclave_crypto::secret::Key;
use conclave_crypto::sharing::Share;
use conclave_proto::peer::EscrowedShareOffer;
use conclave_proto::record::{EscrowedShare, PendingWraps};

use crate::ids::{DomainId, EpochNumber, RaftId};
use crate::labels;
use crate::proof::HeldRoots;
use crate::shares::epoch::ShareEpoch;
use crate::shares::epochs::ShareEpochs;
use crate::shares::members::Recipient;

/// A root key and the number of its dealing.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NumberedRoot<'a> {
    pub(crate) number: EpochNumber,
    pub(crate) key: &'a Key,
}

/// Wraps the `complete` root key under `root`, the root key of `pending`. Escrows the share of every
/// member; the commit keeps only those of the missing members.
pub(crate) fn wrap(
    domain: DomainId,
    complete: NumberedRoot<'_>,
    pending: &ShareEpoch,
    root: &Key,
    members: &[Recipient],
    entropy: &mut dyn Entropy,
) -> Result<PendingWraps, HpkeError> {
    let dealing = pending.encode();
    let mut shares = Vec::new();
    for Recipient { raft_id, enrolment_key, .. } in members {
        let share = pending.derive_share(domain, root, *raft_id);
        let share = share.expect("the shares were made from this root key, for these members");
        let key = labels::escrow_key(complete.key, domain, pending.number, *raft_id);
        let inner = aead::encrypt_secret(&key, entropy, &[], share.y.as_secret());
        let info = labels::escrow_info(domain, pending.number, *raft_id);
        let wrapped = hpke::hpke_seal(enrolment_key, &info, &dealing, &inner, entropy)?;
        shares.push(EscrowedShare { raft_id: raft_id.0, wrapped });
    }
    let key = labels::complete_root_key(root, domain, pending.number, complete.number);
    let complete_root = aead::encrypt_secret(&key, entropy, &[], complete.key.as_secret());
    Ok(PendingWraps { dealing, complete_epoch: complete.number.0, complete_root, shares })
}

/// Decrypts the complete root key with the pending one. `None` unless the result is the root key of
/// the complete dealing in `epochs`.
pub fn unwrap_complete_root(
    domain: DomainId,
    wraps: &PendingWraps,
    epochs: &ShareEpochs,
    pending_root: &Key,
) -> Option<Key> {
    let (pending, complete) = (epochs.pending.as_ref()?, &epochs.complete);
    let key = labels::complete_root_key(pending_root, domain, pending.number, complete.number);
    let root = aead::decrypt(&key, &[], &wraps.complete_root).ok()?;
    Key::from_secret(&root).ok().filter(|root| complete.is_root(domain, root))
}

/// The escrowed share of `member` in the dealing `number`, for a request to that member.
pub fn offer_to(
    wraps: &PendingWraps,
    number: EpochNumber,
    member: RaftId,
) -> Option<EscrowedShareOffer> {
    let share = wraps.shares.iter().find(|share| share.raft_id == member.0)?;
    ShareEpoch::parse(&wraps.dealing).ok().filter(|dealing| dealing.number == number)?;
    Some(EscrowedShareOffer {
        dealing: wraps.dealing.clone(),
        complete_epoch: wraps.complete_epoch,
        wrapped: share.wrapped.clone(),
    })
}

/// Decrypts the escrowed share of the node `me`, and returns it with its dealing.
///
/// The ciphertext is bound to the dealing, which lists the keys of those who may ask for the share.
/// So an attacker with the complete root key cannot put the share beside a dealing of its own.
pub fn open_offer(
    domain: DomainId,
    offer: &EscrowedShareOffer,
    me: RaftId,
    enrolment: &HpkePrivateKey,
    roots: &HeldRoots,
) -> Option<(ShareEpoch, Share)> {
    let root = roots.get(EpochNumber(offer.complete_epoch))?;
    let dealing = ShareEpoch::parse(&offer.dealing).ok()?;
    let info = labels::escrow_info(domain, dealing.number, me);
    let inner = hpke::hpke_open(enrolment, &info, &offer.dealing, &offer.wrapped).ok()?;
    let key = labels::escrow_key(root, domain, dealing.number, me);
    let y = aead::decrypt(&key, &[], inner.expose()).ok()?;
    let share = Share { x: dealing.holder(me)?.x, y: Key::from_secret(&y).ok()? };
    dealing.check_share(domain, me, &share).ok()?;
    Some((dealing, share))
}
