//! A pending dealing: its wraps, the members that it must wait for, and its end.

use conclave_crypto::Key;
use conclave_crypto::entropy::SeededEntropy;
use conclave_proto::peer::EscrowedShareOffer;
use conclave_proto::record::PendingWraps;
use conclave_proto::v1::SealedCause;
use conclave_seal::dealing::{self, DealingError, DealingParams};
use conclave_seal::exchange::{Participants, ReleaseError, ShareReleaser, request_share};
use conclave_seal::pending_wraps::{offer_to, open_offer, unwrap_complete_root};
use conclave_seal::proof::HeldRoots;
use conclave_seal::{
    Dealing, DealingState, EpochNumber, RaftId, SealEffect, SealKind, SealState, ShareEpoch,
    delivery,
};

use crate::fixture::{DOMAIN, TestDomain, dealing_inputs, enrolment, name, recipients, store};

const FIRST: EpochNumber = EpochNumber(1);
const SECOND: EpochNumber = EpochNumber(2);

fn prepare(domain: &TestDomain, number: u64, members: &[u64]) -> Dealing {
    let (keyring, members) = (&domain.init.keyring, recipients(members.iter().copied()));
    let params = DealingParams::new(EpochNumber(number), &members);
    let params = DealingParams { complete_root: Some(keyring.root()), ..params };
    let entropy = &mut SeededEntropy::from_number(number);
    dealing::prepare(keyring, &dealing_inputs(&domain.store), &params, entropy).unwrap()
}

fn commit(domain: &mut TestDomain, dealt: &Dealing, stored: &[u64]) -> Result<(), DealingError> {
    let acknowledged = stored.iter().map(|id| (RaftId(*id), SealKind::Operator)).collect();
    domain.store.write(dealt.writes(&acknowledged, false)?);
    Ok(())
}

/// Node 4 is added while node 3 is missing.
fn add_without_node_3() -> (TestDomain, Dealing, PendingWraps) {
    let mut domain = TestDomain::new(3, 1, 1);
    let dealt = prepare(&domain, 2, &[1, 2, 3, 4]);
    commit(&mut domain, &dealt, &[1, 2, 4]).unwrap();
    let wraps = dealing_inputs(&domain.store).domain_keys.pending.unwrap();
    (domain, dealt, wraps)
}

fn holding(number: EpochNumber, root: &Key) -> HeldRoots {
    let mut roots = HeldRoots::default();
    roots.insert(number, root.duplicate());
    roots
}

#[test]
fn the_pending_root_key_unwraps_only_the_complete_one() {
    let (domain, dealt, wraps) = add_without_node_3();
    let (epochs, first_root) = (domain.epochs(), domain.init.keyring.root());
    let unwrapped = unwrap_complete_root(DOMAIN, &wraps, &epochs, &dealt.root).unwrap();
    assert!(unwrapped.ct_eq(first_root));
    assert!(unwrap_complete_root(DOMAIN, &wraps, &epochs, first_root).is_none());
    let mut forged = epochs;
    forged.complete.root_check[0] ^= 1;
    assert!(unwrap_complete_root(DOMAIN, &wraps, &forged, &dealt.root).is_none());
}

#[test]
fn only_the_missing_members_have_escrowed_shares_and_only_until_the_completion() {
    let (mut domain, _, wraps) = add_without_node_3();
    assert_eq!(Vec::from_iter(wraps.shares.iter().map(|share| share.raft_id)), [3]);
    assert_eq!(offer_to(&wraps, EpochNumber(3), RaftId(3)), None);
    let write = dealing::acknowledge_share(&domain.epochs(), SECOND, RaftId(3), SealKind::Operator);
    domain.store.write(vec![write.unwrap()]);
    domain.store.write(dealing::complete_pending(dealing_inputs(&domain.store)).unwrap());
    assert_eq!(dealing_inputs(&domain.store).domain_keys.pending, None);

    let mut domain = TestDomain::new(3, 1, 1);
    let dealt = prepare(&domain, 2, &[1, 2, 3]);
    commit(&mut domain, &dealt, &[1, 2, 3]).unwrap();
    assert_eq!(dealing_inputs(&domain.store).domain_keys.pending, None);
}

#[test]
fn an_escrowed_share_needs_the_members_disk_the_complete_root_key_and_its_own_dealing() {
    let (domain, dealt, wraps) = add_without_node_3();
    let offer = offer_to(&wraps, SECOND, RaftId(3)).unwrap();
    let roots = holding(FIRST, domain.init.keyring.root());
    let opens = |offer: &EscrowedShareOffer, disk, roots: &HeldRoots| {
        open_offer(DOMAIN, offer, RaftId(3), &enrolment(disk), roots).is_some()
    };
    assert!(opens(&offer, 3, &roots));
    assert!(!opens(&offer, 2, &roots));
    assert!(!opens(&offer, 3, &HeldRoots::default()));
    assert!(!opens(&offer, 3, &holding(FIRST, &dealt.root)));
    // A removed node has the complete root key, and could list a key of its own as a requester's.
    let mut forged = ShareEpoch::parse(&offer.dealing).unwrap();
    forged.holders[0].verification_key = domain.epochs().complete.holders[0].verification_key;
    assert!(!opens(&EscrowedShareOffer { dealing: forged.encode(), ..offer }, 3, &roots));
}

#[test]
fn a_missing_member_releases_its_escrowed_share_only_to_a_holder_of_the_pending_dealing() {
    let missing = TestDomain::new(3, 1, 1).node(3);
    let (domain, dealt, wraps) = add_without_node_3();
    let offer = offer_to(&wraps, SECOND, RaftId(3)).unwrap();
    let roots = holding(FIRST, domain.init.keyring.root());
    let (dealing, share) = open_offer(DOMAIN, &offer, RaftId(3), &enrolment(3), &roots).unwrap();
    let entropy = &mut SeededEntropy::from_number(1);
    let releaser = ShareReleaser::new(DOMAIN, RaftId(3), Key::generate(entropy));
    let mut ask = |requester, own| {
        let participants = Participants { requester, releaser: RaftId(3) };
        let nonce = releaser.challenge_for_escrow(requester, 0);
        let (waiting, request) = request_share(&own, DOMAIN, SECOND, participants, &nonce, entropy);
        let release = releaser.check_against(&request, &missing, Some(&dealing), 0)?;
        let received = waiting.receive(&release.respond(&share, entropy)?, &dealt.epoch);
        Ok(received.unwrap().x)
    };
    let new_share = dealt.epoch.derive_share(DOMAIN, &dealt.root, RaftId(4)).unwrap();
    assert_eq!(ask(RaftId(4), new_share), Ok(3));
    let old_share =
        domain.epochs().complete.derive_share(DOMAIN, domain.init.keyring.root(), RaftId(1));
    assert_eq!(ask(RaftId(1), old_share.unwrap()), Err(ReleaseError::Proof));
}

#[test]
fn a_commit_waits_for_a_member_that_could_not_return_with_its_complete_share() {
    let (mut domain, ..) = add_without_node_3();
    let without_3 = prepare(&domain, 3, &[1, 2, 4]);
    let stranded = |member| Err(DealingError::Stranded { member: RaftId(member) });
    assert_eq!(commit(&mut domain, &without_3, &[1, 2]), stranded(4));

    // Node 3 would be the last holder of the complete dealing, whose threshold is 2.
    let larger = prepare(&domain, 4, &[2, 3, 4, 5]);
    commit(&mut domain, &larger, &[2, 4, 5]).unwrap();
    let without_2 = prepare(&domain, 5, &[3, 4, 5]);
    assert_eq!(commit(&mut domain, &without_2, &[4, 5]), stranded(3));
    assert_eq!(commit(&mut domain, &without_2, &[3, 4, 5]), Ok(()));
}

#[test]
fn a_node_closes_when_its_only_root_key_ends() {
    let mut domain = TestDomain::new(3, 1, 1);
    let mut node = domain.node(1);
    let dealt = prepare(&domain, 2, &[1, 2, 3]);
    let request = dealt.deliveries[0].to_request(&dealt.plan());
    let delivered = delivery::decrypt_store_request(&request, &enrolment(1), DOMAIN, RaftId(1));
    let (share, plan) = delivered.unwrap();
    store(&mut node, (&name(1), share), plan).unwrap();
    node.wipe();
    assert!(node.adopt_root(FIRST, domain.init.keyring.root()));

    commit(&mut domain, &dealt, &[1, 2, 3]).unwrap();
    let effects = node.on_epochs_changed(domain.epochs());
    let closes =
        matches!(effects[..], [SealEffect::DeleteShare { epoch: FIRST }, SealEffect::Close]);
    assert!(closes, "{effects:?}");
    assert!(!node.adopt_root(FIRST, domain.init.keyring.root()));
    assert_eq!(node.state(), SealState::Sealed);
}

#[test]
fn the_hsm_key_of_a_dealing_is_unused_once_a_later_number_is_reserved() {
    let domain = TestDomain::new(3, 1, 1);
    let mut node = domain.node(1);
    let mut is_unused_at = |last_dealt| {
        let last_dealt = EpochNumber(last_dealt);
        node.drop_abandoned_shares(&DealingState {
            epochs: domain.epochs(),
            last_dealt,
            log_index: 9,
        });
        node.is_hsm_key_unused(SECOND)
    };
    assert_eq!([1, 2, 3].map(&mut is_unused_at), [false, false, true]);
}

/// A dealer of version 0.5 may commit without such a member.
#[test]
fn a_member_whose_only_share_has_ended_keeps_the_file_and_asks_for_a_replacement() {
    let domain = TestDomain::new(3, 1, 1);
    let mut node = domain.node(1);
    let mut epochs = domain.epochs();
    epochs.complete.number = SECOND;
    assert!(node.on_epochs_changed(epochs).is_empty());
    assert_eq!(node.sealed_cause(), SealedCause::NoShare);
    assert_eq!(node.wait_reason(), "lacks its share of root key 2: replace the node");
}

#[test]
fn golden_pending_wraps() {
    let (.., wraps) = add_without_node_3();
    let golden = include_str!("golden/pending_wraps.hex").trim();
    assert_eq!(hex::encode(prost::Message::encode_to_vec(&wraps)), golden);
}
