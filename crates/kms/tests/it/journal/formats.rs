//! Golden bytes of the journal's records. A failure means that a node misreads the records of
//! another version, or of a backup.

use conclave_kms::journal::{EntryError, SavedKey};

use super::*;

#[track_caller]
fn check<M: Message + Default + PartialEq + std::fmt::Debug>(message: &M, golden: &str) {
    assert_eq!(hex::encode(message.encode_to_vec()), golden);
    assert_eq!(&M::decode(&*hex::decode(golden).unwrap()).unwrap(), message);
}

#[test]
fn golden_journal_records() {
    let settings = record::JournalSettings { mode: record::JournalMode::Require as i32, starts: 3 };
    check(&record::Backups { journal: Some(settings), ..Default::default() }, "1a0408021003");
    let object = record::ConfirmedObject { name: "k".to_owned(), confirmed_ms: 4, chain: None };
    check(
        &record::Backups { journal_object: Some(object), ..Default::default() },
        "22050a016b1004",
    );
    let repository =
        record::JournalRepository { id: vec![7], location: "l".to_owned(), adopt_until_ms: 4 };
    check(
        &record::Backups { repository: Some(repository), ..Default::default() },
        "32080a010712016c1804",
    );
    let marker = record::Unsaved { nonce: 1, since_ms: 2, kind: 64, blocks_use: true };
    check(&marker, "090100000000000000100218402001");
    check(&record::BackingKey { unsaved: true, restored: true, ..Default::default() }, "50015801");
    let records = vec![record::JournalRecord { id: vec![64], blob: vec![5] }];
    check(&JournalEntry { records }, "0a060a0140120105");
}

#[test]
fn an_entry_has_the_blobs_of_the_disk_and_opens_only_unchanged() {
    let mut service = Service::at_level(KEYS_ONLY_LEVEL).with_journal("follow");
    service.key("alias/a");
    service.key("alias/b");
    let [entry, other] = service.save_keys().try_into().unwrap();
    for stored in &entry.records {
        let on_disk = service.store.blob(&RecordId::parse(&stored.id).unwrap()).unwrap().unwrap();
        assert_eq!(stored.blob, *on_disk);
    }
    let saved = SavedKey::decrypt(&entry, &service.keyring).unwrap();
    let again = saved.encrypt(&service.keyring, &mut service.entropy);
    assert_eq!(SavedKey::decrypt(&again, &service.keyring).unwrap().id(), saved.id());

    let open =
        |records| SavedKey::decrypt(&JournalEntry { records }, &service.keyring).unwrap_err();
    let [key, alias] = entry.records.clone().try_into().unwrap();
    assert!(matches!(open(Vec::new()), EntryError::NoKey));
    assert!(matches!(open(vec![alias.clone(), key.clone()]), EntryError::NoKey));
    let moved = record::JournalRecord { id: other.records[0].id.clone(), ..key.clone() };
    assert!(matches!(open(vec![moved]), EntryError::Decrypt(_)));
    for foreign in &other.records {
        assert!(matches!(open(vec![key.clone(), foreign.clone()]), EntryError::Record { .. }));
    }
    assert!(matches!(open(vec![key, alias.clone(), alias]), EntryError::Record { .. }));
    let other_domain = Service::of_domain("us", 2).keyring;
    assert!(matches!(SavedKey::decrypt(&entry, &other_domain), Err(EntryError::Decrypt(_))));
}
