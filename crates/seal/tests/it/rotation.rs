//! Rotation of the domain key, re-encryption and retirement: on a single node, and on several nodes
//! with stale state.

use std::collections::BTreeMap;

use conclave_crypto::Key;
use conclave_crypto::entropy::{Entropy, SeededEntropy};
use conclave_proto::audit::EncryptedEntry;
use conclave_proto::record;
use conclave_seal::keyring::reencryption::{
    NoStaleRecords, PAGE_RECORDS_MAX, RecordScan, record_epoch,
};
use conclave_seal::keyring::rotation::{
    DOMAIN_KEYS_MAX, DomainKeyChange, DomainKeyEpochs, DomainKeyError, RETIRE_AFTER_MS,
};
use conclave_seal::keyring::{IdempotencyRecordError, RecordError};
use conclave_seal::{EpochNumber, Keyring, RaftId, SealKind, dealing};
use conclave_store::{GuardDigest, Kind, MemoryStore, Outcome, RecordId, TxnBody, View, Write};
use prost::Message;

use crate::fixture::{TestDomain, dealing_inputs, recipients};

pub(crate) const NOW_MS: u64 = 1_000_000;
const SEEDS: u64 = 30;
/// The steps per simulation. Enough for several scans, at a step per record kind.
const STEPS: u64 = 600;

type Guards = BTreeMap<RecordId, Option<GuardDigest>>;

fn txn(guards: Guards, writes: Vec<Write>, now_ms: u64) -> TxnBody {
    let audit = EncryptedEntry { key: 1, commitment: vec![0; 32], ciphertext: vec![0] };
    TxnBody { guards, writes, ..TxnBody::new(now_ms, audit) }
}

pub(crate) fn commit(store: &mut MemoryStore, change: DomainKeyChange, now_ms: u64) -> bool {
    let body = txn(change.guards, change.writes, now_ms);
    matches!(store.commit(body, now_ms), Outcome::Committed(_))
}

pub(crate) fn encrypted_records(store: &MemoryStore) -> Vec<RecordId> {
    let kinds = Kind::ALL.into_iter().filter(|kind| !kind.is_public());
    kinds.flat_map(|kind| store.list(kind, None, usize::MAX)).collect()
}

fn epoch_of(store: &MemoryStore, id: &RecordId) -> u32 {
    record_epoch(&store.blob(id).unwrap().unwrap()).unwrap()
}

/// A new domain with `count` key records, and the keyring.
pub(crate) fn domain(count: u64) -> (MemoryStore, Keyring, SeededEntropy) {
    let TestDomain { init, mut store } = TestDomain::new(1, 1, 1);
    let keyring = Keyring::open(init.keyring.root(), &store).unwrap();
    let mut entropy = SeededEntropy::from_number(7);
    for number in 0..count {
        let id = RecordId::numbered(Kind::Key, number);
        let blob = keyring.encrypt_record(&id, &number.to_be_bytes(), &mut entropy);
        store.write(vec![Write::put(id, blob)]);
    }
    (store, keyring, entropy)
}

/// Runs a full scan, and returns the number of re-encrypted records.
pub(crate) fn reencrypt_all(
    store: &mut MemoryStore,
    keyring: &Keyring,
    entropy: &mut SeededEntropy,
) -> u64 {
    let mut scan = RecordScan::new(store).unwrap().unwrap();
    while !scan.is_finished() {
        let page = scan.read_page(store).unwrap();
        let mut guards: Guards = page.stale.iter().map(|it| (it.id, it.guard)).collect();
        guards.extend([keyring.domain_keys_guard()]);
        let writes = keyring.reencrypt_records(&page.stale, entropy).unwrap();
        if !writes.is_empty() {
            let body = txn(guards, writes, NOW_MS);
            body.validate().unwrap();
            assert!(matches!(store.commit(body, NOW_MS), Outcome::Committed(_)));
        }
        scan.advance(&page);
    }
    scan.stale()
}

pub(crate) fn proof(store: &MemoryStore) -> Option<NoStaleRecords> {
    let mut scan = RecordScan::new(store).unwrap().unwrap();
    while !scan.is_finished() {
        scan.advance(&scan.read_page(store).unwrap());
    }
    scan.no_stale_records()
}

#[test]
fn after_rotation_reencryption_and_retirement_nothing_needs_the_old_key() {
    let count = 3 * PAGE_RECORDS_MAX as u64 + 1;
    let (mut store, keyring, mut entropy) = domain(count);
    let image = store.clone();
    let token = keyring.idempotency_key("alice", "r1");
    let response = keyring.encrypt_idempotency_record(&token, b"done", &mut entropy).unwrap();
    assert_eq!(
        DomainKeyEpochs::read(&store).unwrap().unwrap(),
        DomainKeyEpochs { current: 1, older: vec![], since_ms: 0 }
    );

    let encrypted = encrypted_records(&store);
    let change = keyring.rotate_domain_key(&store, NOW_MS, &mut entropy).unwrap();
    assert!(commit(&mut store, change, NOW_MS));
    assert!(!keyring.knows_domain_keys_of(&store));
    let rotated = keyring.reload_if_changed(&store).unwrap().unwrap();
    assert!(rotated.knows_domain_keys_of(&store));
    assert_eq!(
        DomainKeyEpochs::read(&store).unwrap().unwrap(),
        DomainKeyEpochs { current: 2, older: vec![1], since_ms: NOW_MS }
    );
    // Both domain keys decrypt, and the newest key encrypts.
    let id = RecordId::numbered(Kind::Key, 0);
    let blob = store.blob(&id).unwrap().unwrap();
    assert!(rotated.decrypt_record(&id, &blob).unwrap().ct_eq(&0_u64.to_be_bytes()));
    assert_eq!(record_epoch(&rotated.encrypt_record(&id, b"", &mut entropy)), Some(2));
    assert!(rotated.decrypt_idempotency_record(&token, &response).unwrap().ct_eq(b"done"));

    assert_eq!(proof(&store), None, "all is still under the first");
    assert_eq!(reencrypt_all(&mut store, &rotated, &mut entropy), encrypted.len() as u64);
    assert_eq!(reencrypt_all(&mut store, &rotated, &mut entropy), 0);
    assert!(encrypted.iter().all(|id| epoch_of(&store, id) == 2));
    let nothing_older = proof(&store).unwrap();
    // The keyring's own records were re-encrypted too.
    let rotated = rotated.reload_if_changed(&store).unwrap().unwrap();

    let early = NOW_MS + RETIRE_AFTER_MS - 1;
    let refused = rotated.retire_domain_keys(&store, early, nothing_older).unwrap_err();
    assert!(matches!(refused, DomainKeyError::TooSoon { left_ms: 1 }));
    let late = early + 1;
    let change = rotated.retire_domain_keys(&store, late, nothing_older).unwrap();
    assert!(commit(&mut store, change, late));
    let after = rotated.reload_if_changed(&store).unwrap().unwrap();
    assert!(DomainKeyEpochs::read(&store).unwrap().unwrap().older.is_empty());
    for number in 0..count {
        let id = RecordId::numbered(Kind::Key, number);
        let opened = after.decrypt_record(&id, &store.blob(&id).unwrap().unwrap()).unwrap();
        assert!(opened.ct_eq(&number.to_be_bytes()));
    }
    // A late retry gets an error, never a wrong result.
    let unknown = after.decrypt_idempotency_record(&token, &response).unwrap_err();
    assert_eq!(unknown, IdempotencyRecordError::UnknownEpoch { epoch: 1 });

    // The old disk image and the root key decrypt no current record. The current keys decrypt no
    // record of the image.
    let stolen = Keyring::open(keyring.root(), &image).unwrap();
    for record in &encrypted_records(&image) {
        let now = store.blob(record).unwrap().unwrap();
        let then = image.blob(record).unwrap().unwrap();
        assert!(stolen.decrypt_record(record, &then).is_ok());
        let unknown = |epoch| RecordError::UnknownEpoch { record: *record, epoch };
        assert_eq!(stolen.decrypt_record(record, &now).unwrap_err(), unknown(2));
        assert_eq!(after.decrypt_record(record, &then).unwrap_err(), unknown(1));
    }
}

/// A stored format. A record without a time predates all rotations.
#[test]
fn golden_domain_keys() {
    let wrap = |epoch| record::DomainKeyWrap { epoch, wrapped: vec![0xaa], ..Default::default() };
    let mut keys = record::DomainKeys {
        current: 2,
        wraps: vec![wrap(1), wrap(2)],
        since_ms: 300,
        pending: None,
    };
    let bytes = "0802120508011a01aa120508021a01aa18ac02";
    assert_eq!(hex::encode(keys.encode_to_vec()), bytes);
    let read = |keys: &record::DomainKeys| {
        let mut store = MemoryStore::new([1; 16]);
        store.write(vec![Write::put(RecordId::singleton(Kind::DomainKeys), keys.encode_to_vec())]);
        DomainKeyEpochs::read(&store).unwrap().unwrap()
    };
    let epochs = DomainKeyEpochs { current: 2, older: vec![1], since_ms: 300 };
    assert_eq!(read(&keys), epochs);
    keys.since_ms = 0;
    assert_eq!(read(&keys), DomainKeyEpochs { since_ms: 0, ..epochs });
}

#[test]
fn rotations_may_outpace_reencryption_up_to_a_limit() {
    let (mut store, mut keyring, mut entropy) = domain(3);
    for _ in 1..DOMAIN_KEYS_MAX {
        let change = keyring.rotate_domain_key(&store, NOW_MS, &mut entropy).unwrap();
        assert!(commit(&mut store, change, NOW_MS));
        keyring = keyring.reload_if_changed(&store).unwrap().unwrap();
        let number = u64::from(keyring.domain_key_epoch());
        let id = RecordId::numbered(Kind::Key, number);
        let blob = keyring.encrypt_record(&id, b"of its time", &mut entropy);
        store.write(vec![Write::put(id, blob)]);
    }
    let refused = keyring.rotate_domain_key(&store, NOW_MS, &mut entropy).unwrap_err();
    assert!(matches!(refused, DomainKeyError::TooMany { older } if older == DOMAIN_KEYS_MAX - 1));

    reencrypt_all(&mut store, &keyring, &mut entropy);
    let keyring = keyring.reload_if_changed(&store).unwrap().unwrap();
    let late = NOW_MS + RETIRE_AFTER_MS;
    let change = keyring.retire_domain_keys(&store, late, proof(&store).unwrap()).unwrap();
    assert_eq!((change.epochs.current as usize, change.epochs.older.len()), (DOMAIN_KEYS_MAX, 0));
    assert!(commit(&mut store, change, late));
    let keyring = keyring.reload_if_changed(&store).unwrap().unwrap();
    let opens = |id| keyring.decrypt_record(id, &store.blob(id).unwrap().unwrap()).is_ok();
    assert!(encrypted_records(&store).iter().all(opens));
}

/// A page of records with the maximum size must still fit into a txn.
#[test]
fn pages_fit_into_txns_and_miss_nothing() {
    let (mut store, keyring, mut entropy) = domain(0);
    let large = vec![1; (64 << 10) - 100];
    for number in 0..2 * PAGE_RECORDS_MAX as u64 {
        let id = RecordId::numbered(Kind::Alias, number);
        let blob = keyring.encrypt_record(&id, &large, &mut entropy);
        store.write(vec![Write::put(id, blob)]);
    }
    let encrypted = encrypted_records(&store);
    let change = keyring.rotate_domain_key(&store, NOW_MS, &mut entropy).unwrap();
    assert!(commit(&mut store, change, NOW_MS));
    let keyring = keyring.reload_if_changed(&store).unwrap().unwrap();
    assert_eq!(reencrypt_all(&mut store, &keyring, &mut entropy), encrypted.len() as u64);
    assert!(encrypted.iter().all(|id| epoch_of(&store, id) == 2));
}

/// Several nodes write, reload, rotate, re-encrypt and retire at random, with stale state. Txns
/// commit in any order, or never. After a clean scan, no stale record may appear, and every record
/// must stay readable.
#[test]
fn however_stale_the_nodes_are_nothing_comes_back_under_a_retired_key() {
    let (store, keyring, _) = domain(PAGE_RECORDS_MAX as u64);
    let mut retirements = 0;
    for seed in 0..SEEDS {
        retirements += simulate(&store, keyring.root(), seed, true).unwrap();
    }
    assert!(retirements > SEEDS / 4, "{retirements}");
    // Without the guard, the simulation must fail.
    assert!((0..SEEDS).any(|seed| simulate(&store, keyring.root(), seed, false).is_err()));
}

struct Node {
    keyring: Keyring,
    scan: Option<RecordScan>,
    proof: Option<NoStaleRecords>,
    /// Txns that are decided but not yet proposed.
    decided: Vec<PendingTxn>,
}

struct PendingTxn {
    body: TxnBody,
    /// The expected content of the record after the commit.
    expected: Option<(RecordId, u64)>,
    retires: bool,
}

/// Returns the number of retirements, or the violated property.
fn simulate(initial: &MemoryStore, root: &Key, seed: u64, guarded: bool) -> Result<u64, String> {
    let mut store = initial.clone();
    let mut contents: BTreeMap<RecordId, u64> =
        store.list(Kind::Key, None, usize::MAX).into_iter().zip(0..).collect();
    let mut entropy = SeededEntropy::from_number(1_000 + seed);
    let new_node = |store: &MemoryStore| Node {
        keyring: Keyring::open(root, store).unwrap(),
        scan: None,
        proof: None,
        decided: Vec::new(),
    };
    let mut nodes = [new_node(&store), new_node(&store), new_node(&store)];
    let (mut floor, mut now_ms, mut retirements) = (0, NOW_MS, 0);
    for _ in 0..STEPS {
        let mut dice = [0; 4];
        entropy.fill(&mut dice);
        let mut committed = false;
        let [who, what, which, content] = dice.map(u64::from);
        let node = &mut nodes[who as usize % 3];
        let mut guards = Guards::from([node.keyring.domain_keys_guard()]);
        if !guarded {
            guards.clear();
        }
        match what % 16 {
            // A client writes an existing or a new key.
            0..=2 => {
                let id = RecordId::numbered(Kind::Key, which);
                guards.insert(id, store.guard(&id));
                let plaintext = content.to_be_bytes();
                let blob = node.keyring.encrypt_record(&id, &plaintext, &mut entropy);
                let body = txn(guards, vec![Write::put(id, blob)], now_ms);
                node.decided.push(PendingTxn {
                    body,
                    expected: Some((id, content)),
                    retires: false,
                });
            }
            3 => {
                if let Some(next) = node.keyring.reload_if_changed(&store).unwrap() {
                    node.keyring = next;
                }
            }
            // Rotations are rare, or no scan would ever be clean.
            4 if which < 24 => {
                let change = node.keyring.rotate_domain_key(&store, now_ms, &mut entropy);
                if let Ok(DomainKeyChange { guards, writes, .. }) = change {
                    let body = txn(guards, writes, now_ms);
                    node.decided.push(PendingTxn { body, expected: None, retires: false });
                }
            }
            // Scan a page, and re-encrypt the stale records.
            4..=8 => {
                // Re-encryption commits immediately, while client txns may be delayed.
                let scan = match &mut node.scan {
                    Some(scan) if !scan.is_finished() => scan,
                    scan => scan.insert(RecordScan::new(&store).unwrap().unwrap()),
                };
                let mut page = scan.read_page(&store).unwrap();
                let before = scan.scanned();
                scan.advance(&page);
                // Skip the kinds without records, so the number of kinds does not thin out the races.
                while scan.scanned() == before && !scan.is_finished() {
                    page = scan.read_page(&store).unwrap();
                    scan.advance(&page);
                }
                node.proof = scan.no_stale_records().or(node.proof);
                guards.extend(page.stale.iter().map(|it| (it.id, it.guard)));
                // A stale keyring may fail to decrypt newer records, and then proposes no txn.
                if let Ok(writes) = node.keyring.reencrypt_records(&page.stale, &mut entropy) {
                    let outcome = store.commit(txn(guards, writes, now_ms), now_ms);
                    committed = matches!(outcome, Outcome::Committed(_));
                }
            }
            9 => now_ms += RETIRE_AFTER_MS / 4,
            10 => {
                let Some(proof) = node.proof else { continue };
                let change = node.keyring.retire_domain_keys(&store, now_ms, proof);
                if let Ok(DomainKeyChange { guards, writes, epochs }) = change {
                    let retires = DomainKeyEpochs::read(&store).unwrap().as_ref() != Some(&epochs);
                    let body = txn(guards, writes, now_ms);
                    node.decided.push(PendingTxn { body, expected: None, retires });
                }
            }
            _ if node.decided.is_empty() => {}
            _ => {
                let decided = node.decided.remove(which as usize % node.decided.len());
                // Update the timestamp, because the test is not about expired txns.
                let mut body = decided.body;
                body.now_ms = now_ms;
                if matches!(store.commit(body, now_ms), Outcome::Committed(_)) {
                    contents.extend(decided.expected);
                    retirements += u64::from(decided.retires);
                    committed = true;
                }
            }
        }
        floor = nodes
            .iter()
            .filter_map(|node| node.proof)
            .map(NoStaleRecords::epoch_min)
            .fold(floor, u32::max);
        if !committed || floor == 0 {
            continue;
        }
        let back = encrypted_records(&store).into_iter().find(|id| epoch_of(&store, id) < floor);
        if let Some(id) = back {
            return Err(format!("seed {seed}: {id} is under an epoch below {floor}"));
        }
    }
    let keyring = Keyring::open(root, &store).map_err(|error| error.to_string())?;
    for (id, content) in contents {
        let blob = store.blob(&id).unwrap().unwrap();
        let opened = keyring.decrypt_record(&id, &blob).map_err(|error| error.to_string())?;
        if !opened.ct_eq(&content.to_be_bytes()) {
            return Err(format!("seed {seed}: {id} holds something else"));
        }
    }
    Ok(retirements)
}

/// A new domain key is wrapped under a single root key, so a rotation waits while two are active. A
/// node with an old root key must detect new domain keys.
#[test]
fn a_rotation_waits_for_a_pending_root_key_and_leaves_no_old_one_behind() {
    let TestDomain { init, mut store } = TestDomain::new(2, 1, 1);
    let mut entropy = SeededEntropy::from_number(7);
    let old = Keyring::open(init.keyring.root(), &store).unwrap();
    let members = recipients([1, 2]);
    let number = EpochNumber(2);
    let dealing = dealing::prepare(
        &old,
        &dealing_inputs(&store),
        &dealing::DealingParams::new(number, &members),
        &mut entropy,
    )
    .unwrap();
    let both = [1, 2].map(|id| (RaftId(id), SealKind::Operator));

    let mut pending = store.clone();
    let mut epochs = dealing_inputs(&store).epochs;
    epochs.pending = Some(dealing.epoch.clone());
    pending.write(vec![Write::put(RecordId::singleton(Kind::ShareEpoch), epochs.encode())]);
    let refused = old.rotate_domain_key(&pending, NOW_MS, &mut entropy).unwrap_err();
    assert!(matches!(refused, DomainKeyError::Pending));

    store.write(dealing.writes(&both.into(), false).unwrap());
    // The old keyring still has all domain keys, but a rotation needs the new root key.
    let old = old.reload_if_changed(&store).unwrap().unwrap();
    assert!(old.knows_domain_keys_of(&store));
    let refused = old.rotate_domain_key(&store, NOW_MS, &mut entropy).unwrap_err();
    assert!(matches!(refused, DomainKeyError::Stale));
    let new = Keyring::open(&dealing.root, &store).unwrap();
    let change = new.rotate_domain_key(&store, NOW_MS, &mut entropy).unwrap();
    assert!(commit(&mut store, change, NOW_MS));

    // The old keyring keeps the outdated guard, so its ciphertexts cannot commit.
    assert!(old.reload_if_changed(&store).unwrap().is_none());
    assert!(!old.knows_domain_keys_of(&store));
    assert_ne!(old.domain_keys_guard().1, store.guard(&RecordId::singleton(Kind::DomainKeys)));
    // The old keyring must not deal, because the dealing would omit the new domain key.
    let third = EpochNumber(3);
    assert!(
        dealing::prepare(
            &old,
            &dealing_inputs(&store),
            &dealing::DealingParams::new(third, &members),
            &mut entropy
        )
        .is_err()
    );
    assert_eq!(new.reload_if_changed(&store).unwrap().unwrap().domain_key_epoch(), 2);
}
