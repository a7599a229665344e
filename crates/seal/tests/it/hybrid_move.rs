//! The move of a domain to the hybrid recovery key, step by step. Each step is one txn, and the
//! records alone tell the next step, so any leader can continue after a crash.

use conclave_crypto::Key;
use conclave_proto::Feature;
use conclave_proto::v1::RecoveryKeyState;
use conclave_seal::dealing::{self, DealingParams, NewOperators};
use conclave_seal::keyring::rotation::DomainKeyError;
use conclave_seal::{
    Dealing, EpochNumber, Keyring, OperatorKeyRecord, OperatorShareText, RaftId, RecoveryKind,
    SealKind, init_domain,
};
use conclave_store::MemoryStore;

use crate::fixture::{DOMAIN, TestDomain, dealing_inputs, entropy, input, recipients};

fn state(store: &MemoryStore) -> RecoveryKeyState {
    let inputs = dealing_inputs(store);
    inputs.operator.recovery_state(inputs.domain_keys.current)
}

fn new_operators(store: &MemoryStore, kind: RecoveryKind) -> NewOperators {
    let record = dealing_inputs(store).operator;
    NewOperators::generate_next(&record, DOMAIN, record.split, kind, &mut entropy()).unwrap().0
}

/// Commits the next dealing, with the acknowledgements of the members 1 to `present` of three.
fn deal(
    store: &mut MemoryStore,
    root: &Key,
    operators: Option<&NewOperators>,
    present: u64,
) -> Dealing {
    let inputs = dealing_inputs(store);
    let members = recipients([1, 2, 3]);
    let number = EpochNumber(inputs.epochs.newest().number.0 + 1);
    let params = DealingParams { operators, ..DealingParams::new(number, &members) };
    let keyring = Keyring::open(root, store).unwrap();
    let entropy = &mut conclave_crypto::SeededEntropy::from_number(900 + number.0);
    let dealt = dealing::prepare(&keyring, &inputs, &params, entropy).unwrap();
    let acknowledged = (1..=present).map(|id| (RaftId(id), SealKind::Operator)).collect();
    store.write(dealt.writes(&acknowledged, false).unwrap());
    dealt
}

fn rotate_domain_key(store: &mut MemoryStore, root: &Key) -> Result<(), DomainKeyError> {
    let change = Keyring::open(root, store).unwrap().rotate_domain_key(store, 1, &mut entropy())?;
    store.write(change.writes);
    Ok(())
}

/// The root keys that a record has under X25519 alone.
fn exposed_roots(record: &OperatorKeyRecord) -> Vec<u64> {
    let weak = record.generations().filter(|it| it.recovery.kind() == RecoveryKind::X25519);
    weak.flat_map(|it| it.root_wraps.keys()).map(|number| number.0).collect()
}

#[test]
fn the_move_ends_only_with_a_domain_key_that_no_older_root_key_wraps() {
    let TestDomain { mut store, init } = TestDomain::at_level(1, 3, 2, 3);
    assert_eq!(state(&store), RecoveryKeyState::X25519);

    // Member 3 is down, so the old root key stays valid, and the domain key must wait.
    let operators = new_operators(&store, RecoveryKind::Hybrid);
    let second = deal(&mut store, init.keyring.root(), Some(&operators), 2);
    assert_eq!(state(&store), RecoveryKeyState::Moving);
    assert!(matches!(rotate_domain_key(&mut store, &second.root), Err(DomainKeyError::Pending)));
    assert_eq!(exposed_roots(&second.plan().operator), [1]);

    // Another rekey completes the dealing. Its leader crashes before the domain key follows.
    let third = deal(&mut store, &second.root, None, 3);
    assert_eq!(exposed_roots(&third.plan().operator), [1]);
    let inputs = dealing_inputs(&store);
    assert!(exposed_roots(&inputs.operator).is_empty());
    assert!(inputs.epochs.domain_key_due);
    assert_eq!(state(&store), RecoveryKeyState::Moving);

    let root = operators.key.unwrap_root(DOMAIN, &inputs.operator, EpochNumber(3)).unwrap();
    rotate_domain_key(&mut store, &root).unwrap();
    assert_eq!(state(&store), RecoveryKeyState::Hybrid);
    assert!(dealing_inputs(&store).domain_keys.wraps.iter().all(|wrap| wrap.share_epoch == 3));
}

#[test]
fn no_dealing_leads_back_to_x25519() {
    let TestDomain { mut store, init } = TestDomain::at_level(1, 3, 2, 3);
    let weak = init.operator.recovery.clone();
    let operators = new_operators(&store, RecoveryKind::Hybrid);
    let second = deal(&mut store, init.keyring.root(), Some(&operators), 3);
    rotate_domain_key(&mut store, &second.root).unwrap();

    let operators = new_operators(&store, RecoveryKind::X25519);
    let third = deal(&mut store, &second.root, Some(&operators), 3);
    assert_eq!(state(&store), RecoveryKeyState::Hybrid);
    let forged = OperatorKeyRecord { recovery: weak, ..third.plan().operator };
    assert!(OperatorKeyRecord::parse(&forged.encode()).is_err());
}

#[test]
fn a_new_domain_is_hybrid_from_its_level_on_and_its_shares_are_as_short() {
    let level = Feature::HybridRecoveryKey.level();
    let [before, after] = [level - 1, level].map(|level| {
        let mut input = input(3, 2, 3);
        input.recovery = RecoveryKind::at_level(level);
        init_domain(&input, &mut entropy()).unwrap()
    });
    assert_eq!(before.operator.recovery_state(1), RecoveryKeyState::X25519);
    assert_eq!(after.operator.recovery_state(1), RecoveryKeyState::Hybrid);
    let len = |shares: &[OperatorShareText]| shares[0].expose().len();
    assert_eq!(len(&before.operator_shares), len(&after.operator_shares));
}
