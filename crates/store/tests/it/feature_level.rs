//! The record with the feature level. `scripts/soak upgrade` raises the level with a second build.

use conclave_store::{FEATURE_LEVEL, Fatal, MemoryStore, Write, feature_level};

use crate::common::*;

fn writing(sequence: u64, write: Write) -> TestTxn {
    let mut txn = txn(sequence);
    txn.body.writes.push(write);
    txn
}

#[test]
fn a_level_above_this_version_is_neither_appended_nor_applied() {
    let needed = FEATURE_LEVEL + 1;
    let raise = batch(&[writing(1, feature_level::raise_to(needed))]);
    assert_eq!(check_command(&raise), Err(Fatal::FeatureLevel { needed }));
    assert_eq!(store().apply(&raise), Err(Fatal::FeatureLevel { needed }));
}

#[test]
fn a_new_domain_starts_at_the_highest_level_that_all_members_support() {
    assert_eq!(feature_level::initial_write([4, 4, 4]), Some(feature_level::raise_to(4)));
    assert_eq!(feature_level::initial_write([5, 3, 4]), Some(feature_level::raise_to(3)));
    assert_eq!(feature_level::initial_write([3, 1, 3]), None);
}

#[test]
fn no_write_lowers_the_level() {
    let mut store = MemoryStore::new(DOMAIN);
    let writes = [
        feature_level::raise_to(FEATURE_LEVEL),
        feature_level::raise_to(0),
        Write::put(feature_level::RECORD, vec![0xff]),
        Write::delete(feature_level::RECORD),
    ];
    for (sequence, write) in (1..).zip(writes) {
        store.apply(&batch(&[writing(sequence, write)])).unwrap();
        assert_eq!(store.state().feature_level(), FEATURE_LEVEL);
        assert_eq!(feature_level::read(&store).unwrap(), FEATURE_LEVEL);
    }
}
