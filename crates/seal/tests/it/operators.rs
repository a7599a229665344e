//! Operator shares: reconstruction of the operator key, and refusal of invalid shares.

use conclave_crypto::HpkePrivateKey;
use conclave_crypto::entropy::SeededEntropy;
use conclave_seal::operator_share::{OperatorShare, ShareTextError, all_signing_keys};
use conclave_seal::pool::{
    OperatorSharePool, POOL_LIFETIME_MS, PoolError, PoolProgress, genuine_numbers,
};
use conclave_seal::{
    DomainId, EpochNumber, OperatorGeneration, OperatorSplit, RecoveryPublicKey, init_domain,
};

use crate::fixture::{DOMAIN, TestDomain, input};

fn held(progress: &PoolProgress) -> Option<(u8, u8)> {
    match progress {
        PoolProgress::Incomplete { held, threshold } => Some((*held, *threshold)),
        PoolProgress::Complete(_) => None,
    }
}

/// An attacker changes the record on a stopped node's disk, to receive the next root key.
#[test]
fn a_changed_recovery_key_is_found() {
    let fixture = TestDomain::new(1, 1, 1);
    let mut record = fixture.operator_record();
    let foreign = HpkePrivateKey::generate(&mut SeededEntropy::from_number(7));
    record.recovery = RecoveryPublicKey::X25519(foreign.public());
    let mut pool = OperatorSharePool::default();
    assert!(pool.add(fixture.share_text(0), DOMAIN, &record, 0).is_err());
}

/// An attacker could add keys to the record, to sign approvals.
#[test]
fn three_of_five_shares_determine_all_signing_keys() {
    let fixture = TestDomain::new(3, 3, 5);
    let signing_keys = fixture.operator_record().signing_keys;
    let split = OperatorSplit::new(3, 5).unwrap();
    for chosen in [[0, 1, 2], [4, 2, 0], [1, 3, 4]] {
        let share = |nth| OperatorShare::from_text(fixture.share_text(nth)).unwrap();
        assert_eq!(all_signing_keys(&chosen.map(share), split).unwrap(), signing_keys);
    }
}

/// Any 3 of 5 shares recover the root key, in any order. Two shares are never enough.
#[test]
fn every_subset_of_three_of_five_makes_the_operator_key_and_no_two_do() {
    let fixture = TestDomain::new(3, 3, 5);
    let record = fixture.operator_record();
    let mut subsets = 0;
    for a in 0..5 {
        for b in (0..5).filter(|&b| b != a) {
            for c in (0..5).filter(|&c| c != a && c != b) {
                let mut pool = OperatorSharePool::default();
                for (at, operator) in [a, b].into_iter().enumerate() {
                    let text = fixture.share_text(operator);
                    let expected = Some((u8::try_from(at + 1).unwrap(), 3));
                    assert_eq!(held(&pool.add(text, DOMAIN, &record, 0).unwrap()), expected);
                    // A duplicate counts once.
                    assert_eq!(held(&pool.add(text, DOMAIN, &record, 0).unwrap()), expected);
                }
                let PoolProgress::Complete(key) =
                    pool.add(fixture.share_text(c), DOMAIN, &record, 0).unwrap()
                else {
                    panic!("three shares are enough");
                };
                let root = key.unwrap_root(DOMAIN, &record, EpochNumber(1)).unwrap();
                assert!(root.ct_eq(fixture.init.keyring.root()));
                assert!(pool.is_empty());
                subsets += 1;
            }
        }
    }
    assert_eq!(subsets, 60);
}

#[test]
fn one_of_one_and_sixteen_of_sixteen_work_and_other_splits_are_refused() {
    for (k, m) in [(1, 1), (1, 3), (16, 16)] {
        let fixture = TestDomain::new(1, k, m);
        let record = fixture.operator_record();
        let mut pool = OperatorSharePool::default();
        for operator in 0..k - 1 {
            let text = fixture.share_text(operator as usize);
            assert!(held(&pool.add(text, DOMAIN, &record, 0).unwrap()).is_some());
        }
        let text = fixture.share_text(k as usize - 1);
        assert!(held(&pool.add(text, DOMAIN, &record, 0).unwrap()).is_none());
    }
    for (k, m) in [(0, 0), (0, 3), (4, 3), (3, 17), (257, 258), (1, 257)] {
        assert!(OperatorSplit::new(k, m).is_err(), "{k} of {m}");
    }
}

#[test]
fn shares_of_another_domain_generation_or_split_are_refused_and_the_pool_keeps_what_it_had() {
    let fixture = TestDomain::new(3, 2, 3);
    let record = fixture.operator_record();
    let mut pool = OperatorSharePool::default();
    pool.add(fixture.share_text(0), DOMAIN, &record, 0).unwrap();

    let mut share = OperatorShare::from_text(fixture.share_text(1)).unwrap();
    share.domain = DomainId([1; 16]);
    let refused = pool.add(share.to_text().expose(), DOMAIN, &record, 0).unwrap_err();
    assert_eq!(refused, PoolError::OtherDomain);

    let mut share = OperatorShare::from_text(fixture.share_text(1)).unwrap();
    share.generation = OperatorGeneration(2);
    let refused = pool.add(share.to_text().expose(), DOMAIN, &record, 0).unwrap_err();
    let (given, wanted) = (OperatorGeneration(2), OperatorGeneration(1));
    assert_eq!(refused, PoolError::OtherGeneration { given, wanted });

    let mut share = OperatorShare::from_text(fixture.share_text(1)).unwrap();
    share.share.x = 4;
    let refused = pool.add(share.to_text().expose(), DOMAIN, &record, 0).unwrap_err();
    assert_eq!(refused, PoolError::Wrong { number: 4 });

    assert_eq!(pool.len(), 1);
    assert!(held(&pool.add(fixture.share_text(2), DOMAIN, &record, 0).unwrap()).is_none());
}

/// Shares of a different domain, with a forged domain id.
#[test]
fn one_wrong_share_is_refused_alone() {
    let fixture = TestDomain::new(3, 2, 3);
    let older = init_domain(&input(3, 2, 3), &mut SeededEntropy::from_number(99)).unwrap();
    let record = fixture.operator_record();
    let mut pool = OperatorSharePool::default();
    pool.add(fixture.share_text(0), DOMAIN, &record, 0).unwrap();
    for number in [1, 2, 3] {
        let text = older.operator_shares[usize::from(number) - 1].expose();
        let share = OperatorShare { domain: DOMAIN, ..OperatorShare::from_text(text).unwrap() };
        let refused = pool.add(share.to_text().expose(), DOMAIN, &record, 0).unwrap_err();
        assert_eq!(refused, PoolError::Wrong { number });
        assert_eq!(pool.len(), 1);
        let forged = share.to_text();
        let texts = [forged.expose(), "text", fixture.share_text(2)];
        assert_eq!(genuine_numbers(texts, DOMAIN, &record), [3].into());
    }
    assert!(held(&pool.add(fixture.share_text(1), DOMAIN, &record, 0).unwrap()).is_none());
}

#[test]
fn operator_shares_are_forgotten_ten_minutes_after_the_first() {
    let fixture = TestDomain::new(3, 3, 5);
    let record = fixture.operator_record();
    let mut pool = OperatorSharePool::default();
    pool.add(fixture.share_text(0), DOMAIN, &record, 50).unwrap();
    pool.add(fixture.share_text(1), DOMAIN, &record, 50 + POOL_LIFETIME_MS - 1).unwrap();
    assert_eq!(pool.len(), 2);
    let progress = pool.add(fixture.share_text(2), DOMAIN, &record, 50 + POOL_LIFETIME_MS).unwrap();
    assert_eq!(held(&progress), Some((1, 3)));
    pool.drop_expired(u64::MAX);
    assert!(pool.is_empty());
}

/// Every single mistyped character is detected, and neither errors nor `Debug` quote the text.
#[test]
fn a_mistyped_share_is_refused_without_being_repeated() {
    let fixture = TestDomain::new(1, 2, 3);
    let text = fixture.share_text(0);
    assert!(text.len() < 160, "{} bytes", text.len());
    for at in 0..text.len() {
        let mut typed = text.as_bytes().to_vec();
        typed[at] = if typed[at] == b'x' { b'y' } else { b'x' };
        let error = OperatorShare::from_text(std::str::from_utf8(&typed).unwrap()).unwrap_err();
        assert!(!error.to_string().contains(&text[30..40]));
    }
    assert_eq!(OperatorShare::from_text(&text[..80]).unwrap_err(), ShareTextError::Incomplete);
    assert_eq!(OperatorShare::from_text("hello").unwrap_err(), ShareTextError::NotAShare);
    let long = format!("{text}{text}");
    assert_eq!(
        OperatorShare::from_text(&long).unwrap_err(),
        ShareTextError::TooLong { found: long.len() }
    );
    assert!(OperatorShare::from_text(&format!("  {text}\r\n")).is_ok());
    assert_eq!(format!("{:?}", fixture.init.operator_shares[0]), "[operator share]");
    let share = OperatorShare::from_text(text).unwrap();
    assert!(format!("{share:?}").contains("[secret]"));
}
