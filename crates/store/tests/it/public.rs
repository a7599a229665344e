//! The table of the public records with a fixed id.

use std::collections::BTreeSet;

use conclave_store::{MemoryStore, ReadError, Write, public};

#[test]
fn a_malformed_record_is_an_error_and_only_a_missing_one_is_absent() {
    // The state machine itself refuses a malformed level.
    for record in public::ALL.iter().filter(|it| it.id != public::FEATURE_LEVEL.id) {
        let mut store = MemoryStore::new([1; 16]);
        assert_eq!(record.read(&store).unwrap(), None);
        store.write(vec![Write::put(record.id, vec![0xff])]);
        assert!(matches!(record.read(&store), Err(ReadError::Malformed { .. })), "{}", record.id);
    }
}

#[test]
fn the_manual_lists_exactly_these_records() {
    let mut listed = BTreeSet::new();
    for row in include_str!("../../../../docs/formats.md").lines() {
        let cells: Vec<&str> = row.split('|').map(str::trim).collect();
        let ["", kind, byte, ids, ""] = cells[..] else { continue };
        let (Ok(byte @ ..32), true) = (byte.parse::<u8>(), ids.starts_with("zeros")) else {
            continue;
        };
        let numbers = ids.split("; ").filter_map(|id| id.split_once(" for ")?.0.parse().ok());
        listed.extend(numbers.chain([0]).map(|number: u64| (kind.to_owned(), byte, number)));
    }
    let ids = public::ALL.iter().map(|record| record.id);
    let table = ids.map(|id| (format!("{:?}", id.kind()), id.kind().byte(), id.number().unwrap()));
    assert_eq!(listed, table.collect());
}
