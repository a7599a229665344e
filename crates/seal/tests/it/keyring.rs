//! The keyring: loading, encryption of records and audit entries, and derived ids.

use std::cell::Cell;
use std::sync::Arc;

use conclave_audit::VerifierKey;
use conclave_crypto::entropy::SeededEntropy;
use conclave_crypto::secret::Key;
use conclave_proto::audit::{Entry, Outcome};
use conclave_proto::record;
use conclave_seal::keyring::{
    EntryError, IDEMPOTENCY_RECORD_LEN_MAX, IdempotencyRecordError, KeyringError, RecordError,
};
use conclave_seal::{Keyring, init_domain};
use conclave_store::limits::MAX_RESPONSE_BYTES;
use conclave_store::{
    BlobDigest, ChildSet, GuardDigest, Kind, LastUse, LogIndex, MemoryStore, ReadError, RecordId,
    View, Write,
};
use prost::Message;

use crate::fixture::{ACCOUNT, DOMAIN, TestDomain, entropy, input};

fn entry() -> Entry {
    Entry {
        action: "Init".to_owned(),
        principal: "alice".to_owned(),
        outcome: Outcome::Success.into(),
        ..Entry::default()
    }
}

#[test]
fn the_keyring_read_from_the_records_is_the_initial_keyring() {
    let fixture = TestDomain::new(3, 2, 3);
    let initial = &fixture.init.keyring;
    let opened = Keyring::open(initial.root(), &fixture.store).unwrap();
    assert!(opened.reload_if_changed(&fixture.store).unwrap().is_none());
    assert!(initial.reload_if_changed(&fixture.store).unwrap().is_some());

    let alice = opened.name_id(Kind::Principal, ACCOUNT, "alice");
    assert_eq!(alice, initial.name_id(Kind::Principal, ACCOUNT, "alice"));
    let blob = fixture.store.blob(&alice).unwrap().expect("the first operator is a principal");
    let principal =
        record::Principal::decode(opened.decrypt_record(&alice, &blob).unwrap().expose()).unwrap();
    assert_eq!(principal.roles, ["operator"]);

    let encrypted = initial.encrypt_entry(&entry(), &mut entropy());
    assert_eq!(opened.decrypt_entry(&encrypted).unwrap().entry, entry());
    let key: VerifierKey = fixture.init.verifier_key.parse().unwrap();
    assert_eq!(*key.key(), opened.audit_signing_key().verifying_key());
    assert_eq!(key.name(), "conclave/example.org/eu-1");

    let wrong = Key::from_slice(&[1; 32]).unwrap();
    assert!(matches!(Keyring::open(&wrong, &fixture.store), Err(KeyringError::OtherRoot)));
}

#[test]
fn a_record_opens_under_its_own_id_and_in_its_own_domain_only() {
    let keyring = TestDomain::new(1, 1, 1).init.keyring;
    let id = RecordId::new(Kind::Key, [4; 16]);
    let blob = keyring.encrypt_record(&id, b"content", &mut entropy());
    assert!(keyring.decrypt_record(&id, &blob).unwrap().ct_eq(b"content"));

    for other in [RecordId::new(Kind::Alias, [4; 16]), RecordId::new(Kind::Key, [5; 16])] {
        let refused = keyring.decrypt_record(&other, &blob).unwrap_err();
        assert_eq!(refused, RecordError::NotAuthentic { record: other });
    }
    let elsewhere =
        init_domain(&input(1, 1, 1), &mut SeededEntropy::from_number(9)).unwrap().keyring;
    assert!(elsewhere.decrypt_record(&id, &blob).is_err());
}

#[test]
fn a_cached_name_id_is_the_derived_id_and_only_names_in_use_are_kept() {
    let keyring = TestDomain::new(1, 1, 1).init.keyring;
    let names = [(Kind::Alias, "1", "2x"), (Kind::Alias, "12", "x"), (Kind::Role, "12", "x")];
    for (kind, account, name) in names {
        let derived = keyring.name_id(kind, account, name);
        let is_hit = |is_in_use: bool| {
            let mut is_hit = true;
            let id = keyring.cached_name_id(kind, account, name, |id| {
                assert_eq!(id, derived);
                is_hit = false;
                is_in_use
            });
            assert_eq!(id, derived);
            is_hit
        };
        assert_eq!([false, false, true, false].map(is_hit), [false, false, false, true]);
    }
}

#[test]
fn a_new_name_does_not_displace_a_cached_one() {
    let keyring = TestDomain::new(1, 1, 1).init.keyring;
    let alice = keyring.cached_name_id(Kind::Principal, ACCOUNT, "alice", |_| true);
    keyring.cached_name_id(Kind::Principal, ACCOUNT, "bob", |_| true);
    let again = keyring.cached_name_id(Kind::Principal, ACCOUNT, "alice", |_| panic!("a miss"));
    assert_eq!(again, alice);
}

#[test]
fn name_ids_and_idempotency_keys_are_unambiguous() {
    let keyring = TestDomain::new(1, 1, 1).init.keyring;
    let id = |kind, account, name| keyring.name_id(kind, account, name);
    assert_ne!(id(Kind::Alias, "1", "2x"), id(Kind::Alias, "12", "x"));
    assert_ne!(id(Kind::Alias, "1", "x").id(), id(Kind::Principal, "1", "x").id());

    let token = keyring.idempotency_key("alice", "r1");
    assert_ne!(token, keyring.idempotency_key("alicer", "1"));
    let key_id = keyring.derived_key_id(&token);
    assert_eq!((key_id[6] >> 4, key_id[8] >> 6), (4, 2));
    assert_eq!(key_id, keyring.derived_key_id(&token));

    let response = [7; IDEMPOTENCY_RECORD_LEN_MAX];
    let encrypted = keyring.encrypt_idempotency_record(&token, &response, &mut entropy()).unwrap();
    assert_eq!(encrypted.len(), 256);
    assert!(keyring.decrypt_idempotency_record(&token, &encrypted).unwrap().ct_eq(&response));
    let other = keyring.idempotency_key("alice", "r2");
    assert_eq!(
        keyring.decrypt_idempotency_record(&other, &encrypted).unwrap_err(),
        IdempotencyRecordError::NotAuthentic
    );
    assert!(
        keyring
            .encrypt_idempotency_record(
                &token,
                &[0; IDEMPOTENCY_RECORD_LEN_MAX + 1],
                &mut entropy()
            )
            .is_err()
    );
}

#[test]
fn the_longest_idempotency_record_fills_the_stores_limit_exactly() {
    let keyring = TestDomain::new(1, 1, 1).init.keyring;
    let encrypt = |len| keyring.encrypt_idempotency_record(&[1; 32], &vec![7; len], &mut entropy());
    assert_eq!((IDEMPOTENCY_RECORD_LEN_MAX, MAX_RESPONSE_BYTES), (212, 256));
    assert_eq!(encrypt(212).unwrap().len(), 256);
    assert_eq!(encrypt(213), Err(IdempotencyRecordError::TooLong { found: 213 }));
}

#[test]
fn a_part_of_the_audit_index_opens_only_unaltered_and_in_its_own_context() {
    let keyring = TestDomain::new(1, 1, 1).init.keyring;
    // The keyring has no entry key 9, which must not stop the index.
    for number in [1, 9] {
        let mut part = keyring.encrypt_index_part(number, b"run 1", b"terms", &mut entropy());
        assert!(keyring.decrypt_index_part(number, b"run 1", &part).unwrap().ct_eq(b"terms"));
        assert!(keyring.decrypt_index_part(number, b"run 2", &part).is_none());
        part[30] ^= 1;
        assert!(keyring.decrypt_index_part(number, b"run 1", &part).is_none());
    }
}

#[test]
fn the_debug_output_of_a_keyring_names_the_domain_and_no_key() {
    let keyring = TestDomain::new(1, 1, 1).init.keyring;
    assert_eq!(format!("{keyring:?}"), format!("Keyring {{ domain: {DOMAIN:?}, .. }}"));
}

#[test]
fn an_audit_entry_opens_under_its_own_key_and_fits_its_commitment() {
    let keyring = TestDomain::new(1, 1, 1).init.keyring;
    let mut encrypted = keyring.encrypt_entry(&entry(), &mut entropy());
    assert_eq!(keyring.decrypt_entry(&encrypted).unwrap().entry, entry());

    encrypted.commitment[0] ^= 1;
    assert_eq!(keyring.decrypt_entry(&encrypted).unwrap_err(), EntryError::Commitment);
    encrypted.key = 2;
    assert_eq!(keyring.decrypt_entry(&encrypted).unwrap_err(), EntryError::UnknownKey { key: 2 });
    encrypted.key = 1;
    encrypted.ciphertext[30] ^= 1;
    assert_eq!(keyring.decrypt_entry(&encrypted).unwrap_err(), EntryError::NotAuthentic { key: 1 });
}

/// A view that counts its lookups and allows no listing, with a fixed count of audit key writes.
struct CountingView<'a> {
    store: &'a MemoryStore,
    audit_key_writes: u64,
    lookups: Cell<usize>,
}

impl View for CountingView<'_> {
    fn digest(&self, id: &RecordId) -> Option<BlobDigest> {
        self.lookups.set(self.lookups.get() + 1);
        self.store.digest(id)
    }
    fn blob(&self, id: &RecordId) -> Result<Option<Arc<[u8]>>, ReadError> {
        self.lookups.set(self.lookups.get() + 1);
        self.store.blob(id)
    }
    fn audit_key_writes(&self) -> u64 {
        self.audit_key_writes
    }
    fn list(&self, _: Kind, _: Option<&RecordId>, _: usize) -> Vec<RecordId> {
        unreachable!()
    }
    fn children(&self, _: &ChildSet, _: Option<&RecordId>, _: usize) -> Vec<RecordId> {
        unreachable!()
    }
    fn parent(&self, _: &RecordId) -> Option<RecordId> {
        unreachable!()
    }
    fn count(&self, _: &ChildSet) -> u32 {
        unreachable!()
    }
    fn set_digest(&self, _: &ChildSet) -> Option<GuardDigest> {
        unreachable!()
    }
    fn last_use(&self, _: &RecordId) -> Option<LastUse> {
        unreachable!()
    }
    fn counted_uses(&self, _: &conclave_store::CounterId, _: u64) -> u32 {
        unreachable!()
    }
    fn applied(&self) -> LogIndex {
        unreachable!()
    }
    fn feature_level(&self) -> u32 {
        unreachable!()
    }
}

#[test]
fn the_check_for_changes_costs_the_same_with_any_number_of_audit_keys() {
    let TestDomain { mut store, init, .. } = TestDomain::new(3, 2, 3);
    let add_key = |store: &mut MemoryStore, number| {
        let id = RecordId::numbered(Kind::AuditKey, number);
        let key = record::SecretKey { key: vec![7; 32], number }.encode_to_vec();
        store.write(vec![Write::put(id, init.keyring.encrypt_record(&id, &key, &mut entropy()))]);
    };
    let lookups = |store: &MemoryStore| {
        let keyring = Keyring::open(init.keyring.root(), store).unwrap();
        let view = CountingView {
            store,
            audit_key_writes: store.audit_key_writes(),
            lookups: Cell::new(0),
        };
        assert!(keyring.reload_if_changed(&view).unwrap().is_none());
        view.lookups.get()
    };
    let with_one_key = lookups(&store);
    (2..=1_000).for_each(|number| add_key(&mut store, number));
    assert_eq!(lookups(&store), with_one_key);

    // A snapshot brings a new key, and by chance the old count.
    let keyring = Keyring::open(init.keyring.root(), &store).unwrap();
    let audit_key_writes = store.audit_key_writes();
    add_key(&mut store, 1_001);
    let view = CountingView { store: &store, audit_key_writes, lookups: Cell::new(0) };
    assert_eq!(keyring.reload_if_changed(&view).unwrap().unwrap().newest_audit_key_number(), 1_001);
}
