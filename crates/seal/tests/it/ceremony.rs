//! The path from init to an open node, and later dealings.

use conclave_crypto::entropy::SeededEntropy;
use conclave_crypto::secret::{Key, Secret};
use conclave_proto::seal;
use conclave_seal::delivery::DeliveryError;
use conclave_seal::keyring::KeyringError;
use conclave_seal::members::MembersError;
use conclave_seal::node::{StoreShareError, UnsealError};
use conclave_seal::shares::wrapped::UnwrapError;
use conclave_seal::{
    Dealing, DomainInitInput, EpochNumber, HolderSecrets, Keyring, NodeSeal, Plan, RaftId,
    SealEffect, SealKind, SealState, ShareEpochs, StoredShare, dealing, delivery, init_domain,
};
use conclave_store::{Kind, RecordId};
use prost::Message;

use crate::fixture::{
    DOMAIN, SEED, TestDomain, dealing_inputs, enrolment, entropy, input, member, name, recipients,
    store,
};

fn unseal(fixture: &TestDomain, node: &mut NodeSeal) -> Vec<SealEffect> {
    let threshold = usize::from(fixture.operator_record().split.threshold());
    (0..threshold)
        .flat_map(|at| node.unseal_with_share(fixture.share_text(at), 0).unwrap())
        .collect()
}

/// Operators unseal three nodes. A node opens with two shares, and not with fewer.
#[test]
fn a_new_domain_opens_at_its_threshold_and_not_below() {
    let fixture = TestDomain::new(3, 2, 3);
    let mut nodes: Vec<NodeSeal> = (1..=3).map(|id| fixture.node(id)).collect();
    for (at, node) in nodes.iter_mut().enumerate() {
        assert_eq!(node.state(), SealState::Sealed);
        assert_eq!(node.wait_reason(), "waiting for operator shares");
        assert!(unseal(&fixture, node).is_empty());
        assert_eq!(node.state(), SealState::ShareReady);
        assert_eq!(node.wait_reason(), "has 1 of 2 node shares of root key 1");
        assert_eq!(node.dealings_to_collect().len(), 1);
        assert_eq!(node.dealings_to_collect()[0].holders[at].raft_id, RaftId(at as u64 + 1));
    }
    let number = fixture.init.epoch.number;
    let share = nodes[1].own_share(number).unwrap();
    let copy = conclave_crypto::Share { x: share.x, y: share.y.duplicate() };
    let effects = nodes[0].on_share_received(RaftId(2), number, copy).unwrap();
    let [SealEffect::Opened { root, .. }] = effects.as_slice() else { panic!("{effects:?}") };
    assert_eq!(nodes[0].state(), SealState::Open);
    let keyring = Keyring::open(root, &fixture.store).unwrap();
    assert_eq!(keyring.domain(), DOMAIN);

    nodes[0].wipe();
    assert_eq!(nodes[0].state(), SealState::Sealed);
    unseal(&fixture, &mut nodes[0]);
    assert_eq!(nodes[0].state(), SealState::ShareReady);
}

#[test]
fn a_single_node_opens_with_its_operators_alone() {
    let fixture = TestDomain::new(1, 1, 1);
    let mut node = fixture.node(1);
    let effects = unseal(&fixture, &mut node);
    let [SealEffect::Opened { root, .. }] = effects.as_slice() else { panic!("{effects:?}") };
    assert!(root.ct_eq(fixture.init.keyring.root()));
}

/// An open node has the new share immediately, collects the new root key, and stays open. A removed
/// node drops the keyring and deletes the share.
#[test]
fn an_open_node_stays_open_through_a_change_of_members_and_a_removed_one_does_not() {
    let mut fixture = TestDomain::new(1, 1, 1);
    let mut node = fixture.node(1);
    unseal(&fixture, &mut node);
    assert_eq!(node.state(), SealState::Open);
    assert!(node.dealings_to_collect().is_empty());

    let three = deal(&fixture, 2, 1..=3);
    let (own, plan) = open(&three, 1, 1).unwrap();
    // Only the holder can sign the acknowledgement.
    let signed = plan.dealing.sign_acknowledgement(DOMAIN, &own.share, SealKind::Operator).unwrap();
    let has_stored =
        |id| three.epoch.verify_acknowledgement(DOMAIN, RaftId(id), SealKind::Operator, &signed);
    assert!(has_stored(1) && !has_stored(2));
    let effects = store(&mut node, (&name(1), own), plan).unwrap();
    assert!(matches!(effects.as_slice(), [SealEffect::PersistShare { epoch, .. }] if epoch.0 == 2));
    assert_eq!(node.own_share(EpochNumber(2)).unwrap().x, 1);
    assert_eq!(node.dealings_to_collect()[0].threshold, 2);
    let share = three.epoch.derive_share(DOMAIN, &three.root, RaftId(3)).unwrap();
    let effects = node.on_share_received(RaftId(3), EpochNumber(2), share).unwrap();
    let [SealEffect::Opened { root, .. }] = effects.as_slice() else { panic!("{effects:?}") };
    assert!(root.ct_eq(&three.root));
    commit(&mut fixture, &three, 1..=3);
    let effects = node.on_epochs_changed(fixture.epochs());
    assert!(matches!(effects.as_slice(), [SealEffect::DeleteShare { epoch, .. }] if epoch.0 == 1));
    assert_eq!(node.state(), SealState::Open);
    assert!(node.dealings_to_collect().is_empty());

    let two = deal(&fixture, 3, 2..=3);
    commit(&mut fixture, &two, 2..=3);
    let effects = node.on_epochs_changed(fixture.epochs());
    assert!(matches!(
        effects.as_slice(),
        [SealEffect::DropKeyring, SealEffect::DeleteShare { .. }]
    ));
    assert_eq!(node.state(), SealState::Sealed);
    assert!(node.own_share(EpochNumber(3)).is_none());
}

/// The attacker with the old root key may isolate a node and forge the node's records.
#[test]
fn after_a_theft_older_root_keys_do_not_count_once_the_new_one_came() {
    let mut fixture = TestDomain::new(3, 1, 1);
    let mut node = fixture.node(1);
    let dealing = deal(&fixture, 2, 1..=3);
    let (own, plan) = open(&dealing, 1, 1).unwrap();
    store(&mut node, (&name(1), own), plan).unwrap();
    let mut stored = node.stored_share(EpochNumber(2)).unwrap().clone();
    stored.after_theft = true;
    let mut node = NodeSeal::new(DOMAIN, RaftId(1), name(1), [stored]);
    node.on_epochs_changed(fixture.epochs());
    assert!(node.adopt_root(EpochNumber(2), &dealing.root));
    assert_eq!(
        conclave_seal::rules::trusted_epoch_min(&node),
        EpochNumber(0),
        "the removal may still fail"
    );
    // The old root key stays active. No honest node writes this state after a theft.
    commit(&mut fixture, &dealing, 1..=2);
    node.on_epochs_changed(fixture.epochs());
    assert!(fixture.epochs().pending.is_some());
    assert_eq!(conclave_seal::rules::trusted_epoch_min(&node), EpochNumber(2));
}

/// Plans a dealing with the initial keyring. The domain keys never change in these tests.
fn deal(fixture: &TestDomain, number: u64, members: impl IntoIterator<Item = u64>) -> Dealing {
    let (keyring, members) = (&fixture.init.keyring, recipients(members));
    let inputs = dealing_inputs(&fixture.store);
    let entropy = &mut SeededEntropy::from_number(100 + number);
    dealing::prepare(
        keyring,
        &inputs,
        &dealing::DealingParams::new(EpochNumber(number), &members),
        entropy,
    )
    .unwrap()
}

fn open(dealing: &Dealing, to: u64, opener: u64) -> Result<(HolderSecrets, Plan), DeliveryError> {
    let delivery = dealing.deliveries.iter().find(|delivery| delivery.to == RaftId(to)).unwrap();
    let request = delivery.to_request(&dealing.plan());
    delivery::decrypt_store_request(&request, &enrolment(opener), DOMAIN, RaftId(opener))
}

fn commit(
    fixture: &mut TestDomain,
    dealing: &Dealing,
    acknowledged: impl IntoIterator<Item = u64>,
) {
    let all = acknowledged.into_iter().map(|id| (RaftId(id), SealKind::Operator)).collect();
    fixture.store.write(dealing.writes(&all, false).unwrap());
}

/// Members that have not acknowledged yet still need the old root key.
#[test]
fn both_root_keys_open_the_domain_while_a_dealing_is_pending_and_then_only_the_new_one() {
    let mut fixture = TestDomain::new(3, 1, 1);
    let id = RecordId::new(Kind::Key, [4; 16]);
    let blob = fixture.init.keyring.encrypt_record(&id, b"content", &mut entropy());
    let old = fixture.init.keyring.root().duplicate();
    let dealing = deal(&fixture, 2, 1..=3);
    let too_few = [(RaftId(1), SealKind::Operator)].into();
    assert!(dealing.writes(&too_few, false).is_err());
    commit(&mut fixture, &dealing, 1..=2);
    assert!(fixture.epochs().pending.is_some());
    for root in [&old, &dealing.root] {
        let keyring = Keyring::open(root, &fixture.store).unwrap();
        assert!(keyring.decrypt_record(&id, &blob).unwrap().ct_eq(b"content"));
    }
    let mut operators = conclave_seal::pool::OperatorSharePool::default();
    let record = fixture.operator_record();
    let conclave_seal::pool::PoolProgress::Complete(operator) =
        operators.add(fixture.share_text(0), DOMAIN, &record, 0).unwrap()
    else {
        panic!("one of one")
    };
    for (epoch, root) in [(1, &old), (2, &dealing.root)] {
        assert!(operator.unwrap_root(DOMAIN, &record, EpochNumber(epoch)).unwrap().ct_eq(root));
    }

    // A node with the new root key delivers the share to node 3, and node 3 acknowledges.
    let keyring = Keyring::open(&dealing.root, &fixture.store).unwrap();
    let third = recipients([3]).remove(0);
    let pending = fixture.epochs().pending.unwrap();
    let plan = keyring.sign_plan(pending.clone(), record).unwrap();
    let again = keyring.deliver(&plan, &third, &mut entropy()).unwrap();
    let mut node = fixture.node(3);
    node.on_epochs_changed(fixture.epochs());
    let request = again.to_request(&plan);
    let (share, plan) =
        delivery::decrypt_store_request(&request, &enrolment(3), DOMAIN, RaftId(3)).unwrap();
    store(&mut node, (&name(3), share), plan).unwrap();
    assert!(dealing::complete_pending(dealing_inputs(&fixture.store)).is_none());
    let seal = node.seal_kind(pending.number).unwrap();
    let write =
        dealing::acknowledge_share(&fixture.epochs(), pending.number, RaftId(3), seal).unwrap();
    fixture.store.write(vec![write]);
    assert!(
        dealing::acknowledge_share(&fixture.epochs(), pending.number, RaftId(3), seal).is_none()
    );
    fixture.store.write(dealing::complete_pending(dealing_inputs(&fixture.store)).unwrap());

    assert!(matches!(Keyring::open(&old, &fixture.store), Err(KeyringError::OtherRoot)));
    assert!(Keyring::open(&dealing.root, &fixture.store).is_ok());
    let record = fixture.operator_record();
    assert!(operator.unwrap_root(DOMAIN, &record, EpochNumber(1)).is_err());
    assert!(operator.unwrap_root(DOMAIN, &record, EpochNumber(2)).is_ok());
    // An older keyring continues with the domain keys in memory.
    let older = fixture.init.keyring.reload_if_changed(&fixture.store).unwrap().unwrap();
    assert!(older.decrypt_record(&id, &blob).is_ok());
    assert_eq!(older.root_epoch(), EpochNumber(1));
}

/// A later dealing replaces a pending dealing, never the complete dealing. No dealing waits for an
/// excluded member.
#[test]
fn a_pending_dealing_is_superseded_or_goes_on_without_whoever_is_excluded() {
    let mut fixture = TestDomain::new(3, 1, 1);
    let second = deal(&fixture, 2, 1..=3);
    commit(&mut fixture, &second, 1..=2);
    let third = deal(&fixture, 3, 1..=3);
    commit(&mut fixture, &third, 2..=3);
    let epochs = fixture.epochs();
    assert_eq!((epochs.complete.number, epochs.newest().number), (EpochNumber(1), EpochNumber(3)));
    assert!(Keyring::open(&second.root, &fixture.store).is_err());
    assert!(Keyring::open(fixture.init.keyring.root(), &fixture.store).is_ok());

    assert!(dealing::exclude_member(&epochs, RaftId(2)).is_err());
    fixture.store.write(vec![dealing::exclude_member(&epochs, RaftId(1)).unwrap()]);
    fixture.store.write(dealing::complete_pending(dealing_inputs(&fixture.store)).unwrap());
    let holders: Vec<u64> = fixture.epochs().complete.holders.iter().map(|h| h.raft_id.0).collect();
    assert_eq!(holders, [2, 3]);

    let hurried = deal(&fixture, 4, 1..=3);
    let all = [1, 2].map(|id| (RaftId(id), SealKind::Pkcs11)).into();
    fixture.store.write(hurried.writes(&all, true).unwrap());
    let ShareEpochs { complete, pending: None, domain_key_due: true } = fixture.epochs() else {
        panic!("pending")
    };
    assert_eq!((complete.threshold, complete.holders.len()), (2, 2));
}

/// A joining node refuses a share for a different node or plan, and a late share.
#[test]
fn a_share_that_is_not_this_nodes_is_not_stored() {
    let mut fixture = TestDomain::new(3, 1, 1);
    let (second, third) = (deal(&fixture, 2, 1..=4), deal(&fixture, 3, 1..=4));
    assert_eq!(open(&second, 4, 3).unwrap_err(), DeliveryError::WrongRecipient);

    let mut joiner = NodeSeal::new(DOMAIN, RaftId(4), name(4), []);
    joiner.on_operator_key_changed(fixture.operator_record());
    joiner.on_epochs_changed(fixture.epochs());
    let share = || ("node-4", open(&second, 4, 4).unwrap().0);
    // The encrypted share names its dealing.
    let (of_second, of_third) = (second.plan(), third.plan());
    let entropy = &mut entropy();
    let wrapped = conclave_seal::WrappedShare::wrap_for_operators(
        &of_second.operator,
        DOMAIN,
        EpochNumber(2),
        ("node-4", &share().1.share),
        entropy,
    );
    let (wrapped, own, disk_key) = (wrapped.unwrap(), share().1, Key::generate(entropy));
    let stored = StoredShare::new((wrapped, &own), of_third, RaftId(4), &disk_key, entropy);
    let refused = joiner.store_share(stored, own).unwrap_err();
    assert_eq!(refused, StoreShareError::OtherPlan);
    let (others, _) = open(&second, 3, 3).unwrap();
    let refused = store(&mut joiner, ("node-4", others), second.plan()).unwrap_err();
    assert_eq!(refused, StoreShareError::WrongCoordinate { me: RaftId(4) });

    let effects = store(&mut joiner, share(), second.plan()).unwrap();
    let [SealEffect::PersistShare { bytes: first, .. }] = effects.as_slice() else {
        panic!("{effects:?}")
    };
    // A repeated delivery after a lost acknowledgement persists the original bytes.
    let effects = store(&mut joiner, share(), second.plan()).unwrap();
    let [SealEffect::PersistShare { bytes, .. }] = effects.as_slice() else {
        panic!("{effects:?}")
    };
    assert_eq!(bytes, first);

    let mut late = NodeSeal::new(DOMAIN, RaftId(4), name(4), []);
    commit(&mut fixture, &third, 1..=4);
    late.on_epochs_changed(fixture.epochs());
    let refused = store(&mut late, share(), second.plan()).unwrap_err();
    let (plan, newest) = (EpochNumber(2), EpochNumber(3));
    assert_eq!(refused, StoreShareError::Superseded { plan, newest });
}

/// A node with an HSM opens without operators, except after an `operator seal`.
#[test]
fn a_node_with_an_hsm_opens_by_itself_unless_an_operator_sealed_it() {
    let initial_members = vec![(member(1), SealKind::Pkcs11)];
    let input = DomainInitInput { members: initial_members, ..input(1, 1, 1) };
    let init = init_domain(&input, &mut SeededEntropy::from_number(SEED)).unwrap();
    let mut store = conclave_store::MemoryStore::new(DOMAIN.0);
    store.write(init.writes.clone());
    let request = init.deliveries[0].to_request(&init.plan());
    let (share, plan) =
        delivery::decrypt_store_request(&request, &enrolment(1), DOMAIN, RaftId(1)).unwrap();
    // The simulated HSM inverts every byte.
    let inverted: Vec<u8> = share.share.y.expose().iter().map(|byte| !byte).collect();
    let by_token = conclave_seal::WrappedShare::from_hsm(
        DOMAIN,
        plan.dealing.number,
        share.share.x,
        inverted.clone(),
    );
    let (disk_key, entropy) = (Key::generate(&mut entropy()), &mut entropy());
    let parts = (by_token, &share);
    let stored = StoredShare::new(parts, plan.clone(), RaftId(1), &disk_key, entropy);
    let read = StoredShare::parse(&stored.encode()).unwrap();
    assert_eq!(read, stored);

    // An attacker replaces the operators in the stored plan.
    let mut changed = seal::StoredShare::decode(&stored.encode()[..]).unwrap();
    changed.operator = init_domain(&input, entropy).unwrap().operator.encode();
    let changed = StoredShare::parse(&changed.encode_to_vec()).unwrap();
    let mut node = NodeSeal::new(DOMAIN, RaftId(1), name(1), [changed]);
    let refused =
        node.on_hsm_unwrapped(plan.dealing.number, share.share.y.as_secret()).unwrap_err();
    assert_eq!(refused, UnwrapError::NotAuthentic);

    let mut node = NodeSeal::new(DOMAIN, RaftId(1), name(1), [read]);
    assert_eq!(node.next_share_to_unwrap(), Some(&stored.share));
    node.on_operator_key_changed(dealing_inputs(&store).operator);
    node.on_epochs_changed(dealing_inputs(&store).epochs);
    assert_eq!(node.wait_reason(), "waiting for its HSM");
    let refused = node.unseal_with_share(init.operator_shares[0].expose(), 0).unwrap_err();
    assert_eq!(refused, UnsealError::NeedsHsm);
    for round in 0..2 {
        let wrapped = node.next_share_to_unwrap().unwrap().wrapped().to_vec();
        assert!(node.on_hsm_unwrapped(plan.dealing.number, &Secret::copy_from(&[7; 32])).is_err());
        let y = Secret::from_vec(wrapped.iter().map(|byte| !byte).collect());
        let effects = node.on_hsm_unwrapped(plan.dealing.number, &y).unwrap();
        assert!(
            matches!(effects.as_slice(), [SealEffect::Opened { .. }]),
            "round {round}: {effects:?}"
        );
        // The disk gets the key that came with the share, once.
        let next = node.next_disk_key();
        assert_eq!(next.is_some(), round == 0);
        if let Some((epoch, key)) = next {
            let effects = node.on_disk_key_changed(epoch, &key, entropy);
            assert!(matches!(effects.as_slice(), [SealEffect::PersistShare { .. }]));
        }
        node.seal_by_operator();
        assert!(node.next_share_to_unwrap().is_none());
        assert!(node.on_hsm_unwrapped(plan.dealing.number, &y).unwrap().is_empty());
        assert!(node.wait_reason().contains("sealed by an operator"));
        assert!(!node.is_hsm_key_unused(plan.dealing.number));
        assert!(node.is_hsm_key_unused(EpochNumber(0)));
        let by_operators = node.unseal_with_share(init.operator_shares[0].expose(), 0).unwrap();
        assert!(by_operators.is_empty());
    }
}

/// A share from the wrong sender must not open the node.
#[test]
fn a_node_takes_only_the_senders_own_share() {
    let fixture = TestDomain::new(3, 1, 1);
    let mut node = fixture.node(1);
    unseal(&fixture, &mut node);
    let root = fixture.init.keyring.root();
    let epoch = &fixture.init.epoch;
    let third = || epoch.derive_share(DOMAIN, root, RaftId(3)).unwrap();
    assert!(node.on_share_received(RaftId(2), epoch.number, third()).is_err());
    let from_non_member = node.on_share_received(RaftId(9), epoch.number, third());
    assert!(from_non_member.is_err());
    assert_eq!(node.state(), SealState::ShareReady);
}

/// Operators enter shares before the node has caught up.
#[test]
fn a_node_unsealed_too_early_says_what_it_waits_for() {
    let fixture = TestDomain::new(1, 1, 1);
    let mut node = NodeSeal::new(DOMAIN, RaftId(1), name(1), []);
    assert_eq!(
        node.unseal_with_share(fixture.share_text(0), 0).unwrap_err(),
        UnsealError::NotCaughtUp
    );
    node.on_operator_key_changed(fixture.operator_record());
    node.on_epochs_changed(fixture.epochs());
    let refused = node.unseal_with_share(fixture.share_text(0), 0).unwrap_err();
    assert_eq!(refused, UnsealError::NoShare);
    assert!(node.wait_reason().contains("replace the node"));
}

/// Every record of the init txn is public, or is encrypted for the right record id.
#[test]
fn the_init_txn_writes_each_record_once_and_nothing_secret_in_clear() {
    let fixture = TestDomain::new(3, 2, 3);
    let writes = &fixture.init.writes;
    assert_eq!(fixture.init.guards().len(), writes.len());
    assert_eq!(writes.len(), 13);
    let everything: Vec<u8> = writes.iter().flat_map(|it| it.blob().unwrap().to_vec()).collect();
    let contains = |needle: &[u8]| everything.windows(needle.len()).any(|window| window == needle);
    assert!(contains(b"node-2") && !contains(b"alice"));
    assert!(!contains(fixture.init.keyring.root().expose()));
    for write in writes.iter().filter(|write| !write.record.kind().is_public()) {
        fixture.init.keyring.decrypt_record(&write.record, write.blob().unwrap()).unwrap();
    }
}

#[test]
fn an_init_with_invalid_input_is_refused() {
    let refused = |change: fn(&mut DomainInitInput)| {
        let mut input = input(3, 2, 3);
        change(&mut input);
        init_domain(&input, &mut entropy()).unwrap_err()
    };
    refused(|input| input.domain_name = "EU".to_owned());
    refused(|input| input.account = "12".to_owned());
    refused(|input| input.cluster = String::new());
    refused(|input| input.creator = "a b".to_owned());
    refused(|input| input.members.clear());
    refused(|input| input.members[1].0 = member(1));
    refused(|input| input.members[0].0.raft_id = 0);
    let weak = refused(|input| input.members[0].0.enrolment_key = vec![0; 32]);
    assert!(weak.to_string().contains("small order"));
    let short = refused(|input| input.members[0].0.enrolment_key = vec![0; 31]);
    assert_eq!(short, MembersError::EnrolmentKey { name: name(1) }.into());
}
