//! Attacks that combine stolen shares, disks and keys from different times.

use conclave_crypto::entropy::SeededEntropy;
use conclave_crypto::sharing::{Share, combine};
use conclave_crypto::{HpkePrivateKey, Key};
use conclave_proto::audit::Entry;
use conclave_proto::record;
use conclave_seal::dealing::NewOperators;
use conclave_seal::keyring::KeyringError;
use conclave_seal::node::StoreShareError;
use conclave_seal::operator_share::OperatorShare;
use conclave_seal::proof::{Binding, HeldRoots, member_proof};
use conclave_seal::{
    Dealing, EpochNumber, Keyring, OperatorKey, OperatorSplit, RaftId, RecoveryKind,
    RecoveryPublicKey, SealKind, WrappedShare, dealing,
};
use conclave_store::{Kind, MemoryStore, RecordId, View, Write};

use prost::Message;

use crate::fixture::{self, DOMAIN, TestDomain, dealing_inputs, name, recipients};

fn deal(store: &MemoryStore, keyring: &Keyring, number: u64, members: &[u64]) -> Dealing {
    let members = recipients(members.iter().copied());
    let entropy = &mut SeededEntropy::from_number(500 + number);
    dealing::prepare(
        keyring,
        &dealing_inputs(store),
        &dealing::DealingParams::new(EpochNumber(number), &members),
        entropy,
    )
    .unwrap()
}

fn commit(store: &mut MemoryStore, dealing: &Dealing) {
    let holders = dealing.epoch.holders.iter();
    let all = holders.map(|holder| (holder.raft_id, SealKind::Operator)).collect();
    store.write(dealing.writes(&all, false).unwrap());
}

/// All subsets with at least two shares, in the given order.
fn subsets(shares: &[Share]) -> Vec<Vec<Share>> {
    let copy = |share: &Share| Share { x: share.x, y: share.y.duplicate() };
    let chosen = |bits: u32| {
        let picked = shares.iter().enumerate().filter(|(at, _)| bits >> at & 1 == 1);
        picked.map(|(_, share)| copy(share)).collect::<Vec<_>>()
    };
    (0..1_u32 << shares.len()).map(chosen).filter(|set| set.len() >= 2).collect()
}

/// No combination of the removed node's share with current shares yields the old root key. The
/// current root key does not decrypt the removed node's disk.
#[test]
fn a_removed_nodes_everything_with_all_current_shares_of_the_others_opens_nothing() {
    let mut fixture = TestDomain::new(5, 1, 1);
    let removed = RaftId(5);
    let old_root = fixture.init.keyring.root().duplicate();
    let old = fixture.init.epoch.derive_share(DOMAIN, &old_root, removed).unwrap();
    let image = fixture.store.clone();

    let without = deal(&fixture.store, &fixture.init.keyring, 2, &[1, 2, 3, 4]);
    commit(&mut fixture.store, &without);
    let mut shares: Vec<Share> = (1..=4)
        .map(|id| without.epoch.derive_share(DOMAIN, &without.root, RaftId(id)).unwrap())
        .collect();
    shares.push(old);

    let image_epochs = dealing_inputs(&image).epochs;
    let mut right = 0;
    for set in subsets(&shares) {
        // Two shares with the same x coordinate cannot be combined.
        let Ok(combined) = combine(&set) else { continue };
        assert!(
            image_epochs.find_by_root(DOMAIN, &combined).is_none(),
            "the old root key came out"
        );
        assert!(matches!(Keyring::open(&combined, &image), Err(KeyringError::OtherRoot)));
        right += usize::from(combined.ct_eq(&without.root));
    }
    // Only three or four of the four current shares yield the current root key.
    assert_eq!(right, 5);
    // The old root key does not decrypt the current records.
    assert!(matches!(Keyring::open(&old_root, &fixture.store), Err(KeyringError::OtherRoot)));
}

/// The attacker has collected a majority of the shares of a replaced dealing.
#[test]
fn keys_of_yesterday_open_no_door() {
    let mut fixture = TestDomain::new(3, 1, 1);
    let (first, root) = (&fixture.init.epoch, fixture.init.keyring.root());
    let stolen = [1, 3].map(|id| first.derive_share(DOMAIN, root, RaftId(id)).unwrap());
    let second = deal(&fixture.store, &fixture.init.keyring, 2, &[1, 2, 3]);
    commit(&mut fixture.store, &second);

    let old_root = combine(&stolen).unwrap();
    assert!(old_root.ct_eq(root));
    assert!(matches!(Keyring::open(&old_root, &fixture.store), Err(KeyringError::OtherRoot)));
    assert!(second.epoch.check_share(DOMAIN, RaftId(1), &stolen[0]).is_err());
    let (mut thief, mut member) = (HeldRoots::default(), HeldRoots::default());
    thief.insert(second.epoch.number, old_root);
    member.insert(second.epoch.number, second.root.duplicate());
    let binding = Binding { exporter: &[7; 32], from_client: true, name: "n1" };
    assert!(!member.proves_open(&thief.frame(&binding), &binding, |_| true));
}

/// The identity key signs proofs for clients and for peers.
#[test]
fn a_proof_for_a_client_is_no_proof_for_a_peer() {
    let fixture = TestDomain::new(1, 1, 1);
    let identity = fixture.init.keyring.identity_key();
    let binding = Binding { exporter: &[7; 32], from_client: false, name: "n1" };
    let for_client = conclave_pki::domain::proof_message(binding.exporter);
    let (domain, proof) = (identity.keys().domain(), identity.sign(&for_client));
    assert!(domain.verify_proof(&proof, &for_client).is_ok());
    assert!(domain.verify_proof(&proof, &member_proof(&binding)).is_err());
}

/// An attacker read the memory of node 3, which is then removed as compromised, and steals all later disks.
#[test]
fn the_memory_of_a_removed_node_opens_nothing_of_later_disks() {
    let fixture = TestDomain::new(3, 2, 3);
    let (mut store, known) = (fixture.store, fixture.init.keyring);
    let entropy = &mut SeededEntropy::from_number(10);
    let two = deal(&store, &known, 2, &[1, 2]);
    let stored = [1, 2].map(|id| (RaftId(id), SealKind::Operator)).into();
    store.write(two.writes(&stored, true).unwrap());
    let keyring = Keyring::open(&two.root, &store).unwrap();
    store.write(keyring.rotate_domain_key(&store, 1_000, entropy).unwrap().writes);
    let keyring = keyring.reload_if_changed(&store).unwrap().unwrap();
    let encrypted = reencrypt_all(&mut store, &keyring);

    assert!(matches!(Keyring::open(known.root(), &store), Err(KeyringError::OtherRoot)));
    for record in &encrypted {
        assert!(known.decrypt_record(record, &store.blob(record).unwrap().unwrap()).is_err());
    }
    let record = dealing_inputs(&store).operator;
    for (what, key) in known.every_key() {
        let operator = OperatorKey { generation: record.generation, key };
        assert!(operator.unwrap_roots(DOMAIN, &record).is_empty(), "{what}");
        for id in [1, 2] {
            let share = two.epoch.derive_share(DOMAIN, &two.root, RaftId(id)).unwrap();
            let (number, own) = (two.epoch.number, (&*name(id), &share));
            let file =
                WrappedShare::wrap_for_operators(&record, DOMAIN, number, own, entropy).unwrap();
            assert!(file.unwrap(&operator, &two.epoch, (RaftId(id), &name(id))).is_err(), "{what}");
        }
    }
}

/// The attacker has the operator key from before `operator deal`, all keys under that key, and every
/// later disk.
#[test]
fn a_replaced_operator_key_opens_nothing_that_is_written_later() {
    let fixture = TestDomain::new(3, 1, 1);
    let text = fixture.init.operator_shares[0].expose().to_owned();
    let share = OperatorShare::from_text(&text).unwrap();
    let old = OperatorKey { generation: share.generation, key: share.share.y };
    let (mut store, known) = (fixture.store, fixture.init.keyring);
    assert_eq!(old.unwrap_roots(DOMAIN, &dealing_inputs(&store).operator).len(), 1);

    let entropy = &mut SeededEntropy::from_number(12);
    let split = OperatorSplit::new(1, 1).unwrap();
    let record = dealing_inputs(&store).operator;
    let operators =
        NewOperators::generate_next(&record, DOMAIN, split, RecoveryKind::Hybrid, entropy)
            .unwrap()
            .0;
    let (members, inputs) = (recipients([1, 2, 3]), dealing_inputs(&store));
    let number = EpochNumber(2);
    let two = dealing::prepare(
        &known,
        &inputs,
        &dealing::DealingParams {
            operators: Some(&operators),
            ..dealing::DealingParams::new(number, &members)
        },
        entropy,
    );
    let two = two.unwrap();
    commit(&mut store, &two);
    let record = dealing_inputs(&store).operator;
    assert!(old.unwrap_roots(DOMAIN, &record).is_empty());
    // The plan beside each share keeps the record from before the end of the dealing.
    let opened = old.unwrap_roots(DOMAIN, &two.plan().operator);
    assert!(opened.iter().all(|(epoch, _)| *epoch < number), "it opens the new root key");
    let known = known.reload_if_changed(&store).unwrap().unwrap();
    assert!(
        known.sign_plan(two.epoch.clone(), record.clone()).is_none(),
        "it signs for the operators"
    );
    let keyring = Keyring::open(&two.root, &store).unwrap();
    let plan = keyring.sign_plan(two.epoch.clone(), record).unwrap();
    assert_eq!(plan.check(DOMAIN, operators.key.domain()), Ok(()));

    assert!(dealing_inputs(&store).epochs.domain_key_due);
    store.write(keyring.rotate_domain_key(&store, 1_000, entropy).unwrap().writes);
    let keyring = keyring.reload_if_changed(&store).unwrap().unwrap();
    let id = RecordId::new(Kind::Key, [4; 16]);
    let later = keyring.encrypt_record(&id, b"later", entropy);
    assert!(known.decrypt_record(&id, &later).is_err());
    assert!(known.reload_if_changed(&store).unwrap().is_none());
}

/// The attacker runs a member until it is removed. Then honest members deal a new root key and a new domain key.
#[test]
fn what_a_stolen_member_wrote_does_not_stop_the_remedies() {
    let fixture = TestDomain::new(3, 2, 3);
    let mut node = fixture.node(1);
    let (mut store, keyring) = (fixture.store, fixture.init.keyring);
    let entropy = &mut SeededEntropy::from_number(13);
    // New root keys would be encrypted to the attacker.
    let (mut changed, members) = (dealing_inputs(&store), recipients([1, 2, 3]));
    changed.operator.recovery =
        RecoveryPublicKey::X25519(HpkePrivateKey::generate(entropy).public());
    let dealt = dealing::prepare(
        &keyring,
        &changed,
        &dealing::DealingParams::new(EpochNumber(2), &members),
        entropy,
    )
    .unwrap();
    let share = dealt.epoch.derive_holder_secrets(DOMAIN, &dealt.root, RaftId(1)).unwrap();
    let refused = fixture::store(&mut node, (&name(1), share), dealt.plan()).unwrap_err();
    assert_eq!(refused, StoreShareError::OtherOperators);

    // A planted audit key with the highest possible number.
    let planted = RecordId::numbered(Kind::AuditKey, u32::MAX.into());
    let message = record::SecretKey { key: vec![7; 32], number: u32::MAX.into() };
    let blob = keyring.encrypt_record(&planted, &message.encode_to_vec(), entropy);
    store.write(vec![Write::put(planted, blob)]);
    let keyring = keyring.reload_if_changed(&store).unwrap().unwrap();
    let writes = keyring.rotate_domain_key(&store, 1_000, entropy).unwrap().writes;
    let next = RecordId::numbered(Kind::AuditKey, 2);
    assert!(writes.iter().any(|write| write.record == next));

    // A planted audit key that would follow the next key.
    let planted = RecordId::numbered(Kind::AuditKey, 3);
    let message = record::SecretKey { key: vec![7; 32], number: 3 };
    let blob = keyring.encrypt_record(&planted, &message.encode_to_vec(), entropy);
    store.write(vec![Write::put(planted, blob)]);
    let keyring = keyring.reload_if_changed(&store).unwrap().unwrap();
    store.write(keyring.rotate_domain_key(&store, 1_000, entropy).unwrap().writes);
    let keyring = keyring.reload_if_changed(&store).unwrap().unwrap();
    assert_eq!(keyring.encrypt_entry(&Entry::default(), entropy).key, 2);
}

/// Re-encrypts all records under the newest domain key.
fn reencrypt_all(store: &mut MemoryStore, keyring: &Keyring) -> Vec<RecordId> {
    let kinds = Kind::ALL.into_iter().filter(|kind| !kind.is_public());
    let encrypted: Vec<RecordId> =
        kinds.flat_map(|kind| store.list(kind, None, usize::MAX)).collect();
    for record in &encrypted {
        let blob = store.blob(record).unwrap().unwrap();
        let content = keyring.decrypt_record(record, &blob).unwrap();
        let again =
            keyring.encrypt_record(record, content.expose(), &mut SeededEntropy::from_number(11));
        store.write(vec![Write::put(*record, again)]);
    }
    encrypted
}

/// The removed node may have a usable HSM, and get its old root key back from members that were away.
#[test]
fn a_domain_without_one_of_its_nodes_owes_a_new_domain_key() {
    let fixture = TestDomain::new(3, 2, 3);
    let (mut store, keyring) = (fixture.store, fixture.init.keyring);
    let same = deal(&store, &keyring, 2, &[1, 2, 3]);
    commit(&mut store, &same);
    assert!(!dealing_inputs(&store).epochs.domain_key_due);
    let keyring = keyring.reload_if_changed(&store).unwrap().unwrap();
    let smaller = deal(&store, &keyring, 3, &[1, 2]);
    commit(&mut store, &smaller);
    assert!(dealing_inputs(&store).epochs.domain_key_due);
}

/// The share of a single node is the root key. After growth to three nodes, a rotation and
/// re-encryption, the old keys must decrypt no current record.
#[test]
fn an_image_of_a_lone_node_decrypts_nothing_after_growth_and_rotation() {
    let fixture = TestDomain::new(1, 1, 1);
    let (mut store, lone) = (fixture.store, fixture.init.keyring);
    let id = RecordId::new(Kind::Key, [4; 16]);
    let entropy = &mut SeededEntropy::from_number(9);
    store.write(vec![Write::put(id, lone.encrypt_record(&id, b"kept", entropy))]);
    let image = store.clone();

    let three = deal(&store, &lone, 2, &[1, 2, 3]);
    commit(&mut store, &three);
    assert!(dealing_inputs(&store).epochs.domain_key_due);
    let keyring = Keyring::open(&three.root, &store).unwrap();
    let change = keyring.rotate_domain_key(&store, 1_000, entropy).unwrap();
    store.write(change.writes);
    assert!(!dealing_inputs(&store).epochs.domain_key_due);
    let keyring = keyring.reload_if_changed(&store).unwrap().unwrap();
    let encrypted = reencrypt_all(&mut store, &keyring);

    // The image reveals the old root key, and so all keys of the time.
    let stolen = Keyring::open(lone.root(), &image).unwrap();
    assert!(stolen.decrypt_record(&id, &image.blob(&id).unwrap().unwrap()).is_ok());
    assert!(matches!(Keyring::open(lone.root(), &store), Err(KeyringError::OtherRoot)));
    for record in &encrypted {
        assert!(stolen.decrypt_record(record, &store.blob(record).unwrap().unwrap()).is_err());
    }
    // The root keys are generated independently.
    assert!(!Key::ct_eq(lone.root(), &three.root));
}
