//! A snapshot file changes between two steps: through an attacker, or through a new disk key.

use std::fs;
use std::sync::Arc;
use std::thread;

use conclave_crypto::{Key, SystemEntropy};

use super::error::SnapshotError;
use super::store::{BUILDING, RECEIVING, SnapshotStore};
use crate::disk::DiskMac;
use crate::state_machine::tests::Fixture;

/// A store with one snapshot, and the bytes of this snapshot. The only record has this value.
fn store_with(value: &str) -> (Fixture, SnapshotStore, Vec<u8>) {
    let mut fixture = Fixture::new();
    fixture.write(&[(1, Some(value))]);
    let (store, _) =
        SnapshotStore::open(&fixture.config, Arc::new(DiskMac::disabled()), drop).unwrap();
    store.build(&fixture.applied).unwrap();
    let bytes = fs::read(&store.current().as_ref().unwrap().path).unwrap();
    (fixture, store, bytes)
}

#[test]
fn only_the_received_file_is_installed() {
    let ((fixture, store, sent), (.., forged)) = (store_with("disabled"), store_with("enabled"));
    let mut incoming = store.receive().unwrap();
    incoming.write(&sent).unwrap();
    let received = store.finish_receive(incoming).unwrap();
    let end = &received.chain_end;
    let entries = store.stage_entries(end.clone(), end.clone()).unwrap();
    let received = received.with_entries(vec![entries.finish().unwrap()]).unwrap();
    fs::write(store.dir.join(RECEIVING), forged).unwrap();
    let installed = store.install(&fixture.applied, received.snapshot);
    assert!(matches!(installed, Err(SnapshotError::Changed { .. })), "{installed:?}");
}

/// A new disk key renames the snapshot. The removal of older snapshots must spare the new name.
#[test]
fn a_new_disk_key_does_not_lose_a_new_snapshot() {
    let mut fixture = Fixture::new();
    let mac = Arc::new(DiskMac::with_key(Key::generate(&mut SystemEntropy)));
    let (store, _) = SnapshotStore::open(&fixture.config, mac.clone(), drop).unwrap();
    for round in 0..100 {
        fixture.write(&[(1, Some(&round.to_string()))]);
        thread::scope(|scope| {
            let building = scope.spawn(|| store.build(&fixture.applied).map(drop).unwrap());
            while !building.is_finished() {
                mac.set(Key::generate(&mut SystemEntropy));
                store.update_mac().unwrap();
            }
        });
        assert!(store.get().unwrap().is_some());
    }
}

#[test]
fn a_link_to_another_file_is_neither_sent_nor_overwritten() {
    let (fixture, store, _) = store_with("disabled");
    let pin = fixture.config.data_dir.join("pin");
    fs::write(&pin, "secret").unwrap();
    let snapshot = store.current().as_ref().unwrap().path.clone();
    fs::remove_file(&snapshot).unwrap();
    for link in [snapshot, store.dir.join(RECEIVING), store.dir.join(BUILDING)] {
        std::os::unix::fs::symlink(&pin, link).unwrap();
    }
    assert!(
        store.get().is_err() && store.receive().is_err() && store.build(&fixture.applied).is_err()
    );
    assert_eq!(fs::read(pin).unwrap(), b"secret");
}
