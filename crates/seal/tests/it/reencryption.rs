//! The time between a rotation and a retirement: the pages of a scan, and the domain keys that
//! must stay.

use conclave_crypto::entropy::SeededEntropy;
use conclave_proto::record;
use conclave_seal::dealing::{self, DealingError, DealingParams};
use conclave_seal::keyring::reencryption::RecordScan;
use conclave_seal::keyring::rotation::{DomainKeyError, RETIRE_AFTER_MS};
use conclave_seal::{EpochNumber, Keyring};
use conclave_store::{Kind, MemoryStore, RecordId, Write};
use prost::Message;

use crate::fixture::{dealing_inputs, recipients};
use crate::rotation::{NOW_MS, commit, domain, encrypted_records, proof, reencrypt_all};

/// Commits a rotation, and returns the new keyring.
fn rotate(store: &mut MemoryStore, keyring: &Keyring, entropy: &mut SeededEntropy) -> Keyring {
    let change = keyring.rotate_domain_key(store, NOW_MS, entropy).unwrap();
    assert!(commit(store, change, NOW_MS));
    keyring.reload_if_changed(store).unwrap().unwrap()
}

#[test]
fn a_page_takes_stale_records_up_to_exactly_256_kib() {
    let (mut store, keyring, mut entropy) = domain(0);
    rotate(&mut store, &keyring, &mut entropy);
    // A scan reads only the epoch, so the ciphertexts need not be authentic.
    for (number, bytes) in (0..).zip([65_528, 65_528, 65_528, 65_528, 0, 0]) {
        let blob = record::EncryptedRecord { format: 1, epoch: 1, ciphertext: vec![0; bytes] };
        let id = RecordId::numbered(Kind::Alias, number);
        store.write(vec![Write::put(id, blob.encode_to_vec())]);
    }
    let mut scan = RecordScan::new(&store).unwrap().unwrap();
    let mut page_bytes = Vec::new();
    while !scan.is_finished() {
        let page = scan.read_page(&store).unwrap();
        if page.stale.iter().any(|stale| stale.id.kind() == Kind::Alias) {
            page_bytes.push(page.stale.iter().map(|stale| stale.blob.len()).sum::<usize>());
        }
        scan.advance(&page);
    }
    assert_eq!(page_bytes, [262_144, 8]);
}

#[test]
fn a_scan_reports_its_epoch_and_its_progress() {
    let (mut store, keyring, mut entropy) = domain(3);
    let old_records = encrypted_records(&store).len() as u64;
    rotate(&mut store, &keyring, &mut entropy);
    let mut scan = RecordScan::new(&store).unwrap().unwrap();
    assert_eq!((scan.newest(), scan.scanned(), scan.stale()), (2, 0, 0));
    while !scan.is_finished() {
        scan.advance(&scan.read_page(&store).unwrap());
    }
    // The rotation has added an entry key under the new domain key.
    assert_eq!((scan.scanned(), scan.stale()), (old_records + 1, old_records));
}

#[test]
fn a_retirement_waits_and_keeps_every_key_that_its_proof_does_not_rule_out() {
    let (mut store, keyring, mut entropy) = domain(1);
    let second = rotate(&mut store, &keyring, &mut entropy);
    reencrypt_all(&mut store, &second, &mut entropy);
    let none_under_first = proof(&store).unwrap();
    let third = rotate(&mut store, &second, &mut entropy);

    let refused = third.retire_domain_keys(&store, NOW_MS + 5_000, none_under_first).unwrap_err();
    assert!(matches!(refused, DomainKeyError::TooSoon { left_ms: 40_000 }), "{refused}");
    let change = third.retire_domain_keys(&store, NOW_MS + RETIRE_AFTER_MS, none_under_first);
    let epochs = change.unwrap().epochs;
    assert_eq!((epochs.current, epochs.older), (3, vec![2]));
}

/// A dealing wraps the keyring's domain keys, so it would lose any other key.
#[test]
fn a_dealing_needs_a_keyring_with_the_current_and_all_other_domain_keys() {
    let (mut store, keyring, mut entropy) = domain(0);
    let keyring = rotate(&mut store, &keyring, &mut entropy);
    let members = recipients([1]);
    let params = DealingParams::new(EpochNumber(2), &members);
    let mut refusal = |change: fn(&mut record::DomainKeys)| {
        let mut inputs = dealing_inputs(&store);
        change(&mut inputs.domain_keys);
        dealing::prepare(&keyring, &inputs, &params, &mut entropy).err()
    };
    assert_eq!(refusal(|_| {}), None);
    assert_eq!(refusal(|keys| keys.current = 1), Some(DealingError::StaleKeyring));
    let add_key = |keys: &mut record::DomainKeys| {
        keys.wraps.push(record::DomainKeyWrap { epoch: 3, ..Default::default() });
    };
    assert_eq!(refusal(add_key), Some(DealingError::StaleKeyring));
}
