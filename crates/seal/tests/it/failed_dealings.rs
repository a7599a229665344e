//! Dealings that fail: a disk write error, and a race between two sets of operator shares.

use conclave_crypto::entropy::SeededEntropy;
use conclave_seal::dealing::{self, DealingError, NewOperators};
use conclave_seal::{
    EpochNumber, Keyring, OperatorGeneration, OperatorSplit, RaftId, RecoveryKind, SealKind,
    WrappedShare, delivery,
};

use crate::fixture::{DOMAIN, TestDomain, dealing_inputs, enrolment, name, recipients, store};

/// A share that is not on disk must not be acknowledged, and must not cause the destruction of an
/// HSM key.
#[test]
fn a_share_that_the_disk_refused_is_not_kept() {
    let fixture = TestDomain::new(1, 1, 1);
    let (mut node, first, second) = (fixture.node(1), EpochNumber(1), EpochNumber(2));
    let before = node.stored_share(first).cloned();
    let in_token = WrappedShare::from_hsm(DOMAIN, first, 1, vec![1; 64]);
    let plan = before.as_ref().unwrap().plan.clone();
    node.unseal_with_share(fixture.share_text(0), 0).unwrap();
    node.on_rewrapped(in_token, plan, &mut SeededEntropy::from_number(1));
    assert_eq!(node.seal_kind(first), Some(SealKind::Pkcs11));
    node.on_persist_failed(first, before.clone());
    assert_eq!(node.seal_kind(first), Some(SealKind::Operator));
    assert_eq!(node.stored_share(first), before.as_ref());
    assert!(node.is_hsm_key_unused(first));

    let entropy = &mut SeededEntropy::from_number(1);
    let (keyring, inputs) = (&fixture.init.keyring, dealing_inputs(&fixture.store));
    let dealt = dealing::prepare(
        keyring,
        &inputs,
        &dealing::DealingParams::new(second, &recipients([1])),
        entropy,
    )
    .unwrap();
    let request = dealt.deliveries[0].to_request(&dealt.plan());
    let open =
        || delivery::decrypt_store_request(&request, &enrolment(1), DOMAIN, RaftId(1)).unwrap();
    let (share, plan) = open();
    store(&mut node, (&name(1), share), plan.clone()).unwrap();
    assert_eq!(node.seal_kind(second), Some(SealKind::Operator));
    node.on_persist_failed(second, None);
    assert_eq!(node.seal_kind(second), None);
    // The delivery is repeated, and the write succeeds.
    store(&mut node, (&name(1), open().0), plan).unwrap();
    assert_eq!(node.seal_kind(second), Some(SealKind::Operator));
}

/// A generation must never have two sets of operator shares. The holders of the first set could not
/// tell that their shares were replaced.
#[test]
fn operator_shares_of_a_generation_that_is_there_already_are_not_dealt() {
    let mut fixture = TestDomain::new(1, 1, 1);
    let entropy = &mut SeededEntropy::from_number(2);
    let split = OperatorSplit::new(1, 1).unwrap();
    let record = fixture.operator_record();
    let mut generate = || {
        NewOperators::generate_next(&record, DOMAIN, split, RecoveryKind::X25519, entropy)
            .unwrap()
            .0
    };
    let (first, second) = (generate(), generate());
    let plan = |fixture: &TestDomain, keyring: &Keyring, number: u64, operators: &NewOperators| {
        let entropy = &mut SeededEntropy::from_number(number);
        let (inputs, number) = (dealing_inputs(&fixture.store), EpochNumber(number));
        dealing::prepare(
            keyring,
            &inputs,
            &dealing::DealingParams {
                operators: Some(operators),
                ..dealing::DealingParams::new(number, &recipients([1]))
            },
            entropy,
        )
    };
    let dealt = plan(&fixture, &fixture.init.keyring, 2, &first).unwrap();
    let acknowledged = [(RaftId(1), SealKind::Operator)].into();
    fixture.store.write(dealt.writes(&acknowledged, false).unwrap());
    let keyring = Keyring::open(&dealt.root, &fixture.store).unwrap();
    let refused = plan(&fixture, &keyring, 3, &second).unwrap_err();
    let [planned, present] = [OperatorGeneration(2); 2];
    assert_eq!(refused, DealingError::OperatorsChanged { planned, present });
}
