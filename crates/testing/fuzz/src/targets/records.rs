//! Targets for encrypted records, public records and stored shares.

use conclave_audit::decode_entry;
use conclave_crypto::Key;
use conclave_crypto::{HpkePrivateKey, Secret, aead};
use conclave_kms::{Cache, Request, RequestContext, decide_blocking, replay};
use conclave_proto::audit::EncryptedEntry;
use conclave_proto::{record, v1};
use conclave_seal::delivery::decrypt_delivery;
use conclave_seal::{
    HolderSecrets, Keyring, OperatorKeyRecord, Plan, RecoveryPublicKey, ShareEpochs, StoredShare,
    WrappedShare,
};
use conclave_store::{Kind, MemoryStore, RecordId, View, Write};
use prost::Message;

use crate::Target;
use crate::fixture::{
    ACCOUNT, DOMAIN, FIXTURE, ME, NOW_MS, audit_entry, caller, enrolment, entropy,
};
use crate::input::{decode_message, split_selector, with_selector};

pub(super) const ENCRYPTED_RECORD: Target = Target {
    name: "encrypted_record",
    run: encrypted_record,
    valid: encrypted_records,
    smoke_cases: 4_000,
};

pub(super) const PUBLIC_RECORD: Target = Target {
    name: "public_record",
    run: public_record,
    valid: public_records,
    smoke_cases: 12_000,
};

const KEY_ID: [u8; 16] = [0x42; 16];

/// Decrypts arbitrary ciphertexts, and runs requests against correctly encrypted arbitrary
/// plaintexts.
fn encrypted_record(input: &[u8]) -> bool {
    let (selector, bytes) = split_selector(input);
    let keyring = &FIXTURE.init.keyring;
    let record = RecordId::new(Kind::Key, KEY_ID);
    match selector % 6 {
        0 => keyring.decrypt_record(&record, bytes).is_ok(),
        1 => keyring.decrypt_idempotency_record(&[1; 32], bytes).is_ok(),
        2 => {
            let Some(encrypted) = decode_message::<EncryptedEntry>(bytes) else { return false };
            keyring.decrypt_entry(&encrypted).is_ok()
        }
        3 => {
            let mut store = FIXTURE.store.clone();
            let blob = keyring.encrypt_record(&record, bytes, &mut entropy());
            store.write(vec![Write::put(record, blob)]);
            let key = super::text::key_id(&KEY_ID);
            for request in [
                v1::DescribeKeyRequest { key_id: key.clone(), ..Default::default() }.try_into(),
                v1::RotateKeyOnDemandRequest { key_id: key.clone() }.try_into(),
                v1::ScheduleKeyDeletionRequest {
                    key_id: key.clone(),
                    pending_window_in_days: Some(7),
                }
                .try_into(),
            ] {
                decide_and_commit(&store, "ada", &request.expect("a request"));
            }
            let encrypt =
                v1::EncryptRequest { key_id: key, plaintext: vec![1], ..Default::default() };
            decide_and_commit(&store, "uma", &encrypt.try_into().expect("a request"))
        }
        4 => {
            let mut store = FIXTURE.store.clone();
            let principal = keyring.name_id(Kind::Principal, ACCOUNT, "eve");
            let blob = keyring.encrypt_record(&principal, bytes, &mut entropy());
            store.write(vec![Write::put(principal, blob)]);
            let random =
                v1::GenerateRandomRequest { number_of_bytes: Some(16), ..Default::default() };
            decide_and_commit(&store, "eve", &random.try_into().expect("a request"))
        }
        _ => {
            let caller = caller("ada");
            let token = keyring.idempotency_key("ada", caller.request_id.as_str());
            let Ok(response) = keyring.encrypt_idempotency_record(&token, bytes, &mut entropy())
            else {
                return false;
            };
            let create = v1::CreateKeyRequest::default().try_into().expect("a request");
            let (cache, mut entropy) = (Cache::new(), entropy());
            let ctx = ctx(&FIXTURE.store, &cache, &mut entropy, &caller);
            replay(&ctx, &create, &response, None).is_ok_and(|reply| reply.is_ok())
        }
    }
}

fn ctx<'a>(
    view: &'a dyn View,
    cache: &'a Cache,
    entropy: &'a mut dyn conclave_crypto::Entropy,
    caller: &'a conclave_kms::Caller,
) -> RequestContext<'a> {
    RequestContext {
        view,
        keyring: &FIXTURE.init.keyring,
        cache,
        entropy,
        now_ms: NOW_MS,
        node: "n1",
        region: "eu",
        member_region: None,
        domain: &FIXTURE.domain,
        keys_max: 1_000,
        caller,
    }
}

/// Decides a request and asserts that the txn commits. Returns whether the request succeeded.
fn decide_and_commit(store: &MemoryStore, principal: &str, request: &Request) -> bool {
    let (cache, mut entropy, caller) = (Cache::new(), entropy(), caller(principal));
    let plan = decide_blocking(&mut ctx(store, &cache, &mut entropy, &caller), request);
    let Ok(plan) = plan else { return false };
    let outcome = store.clone().commit(plan.body, NOW_MS);
    assert!(matches!(outcome, conclave_store::Outcome::Committed(_)), "{outcome:?}");
    plan.reply.is_ok()
}

fn encrypted_records() -> Vec<Vec<u8>> {
    let keyring = &FIXTURE.init.keyring;
    let id = RecordId::new(Kind::Key, KEY_ID);
    let key = record::Key {
        id: KEY_ID.to_vec(),
        description: "a key".to_owned(),
        tags: vec![record::Tag { key: "team".to_owned(), value: "blue".to_owned() }],
        state: record::KeyState::Enabled.into(),
        created_ms: NOW_MS,
        spec: record::KeySpec::SymmetricDefault.into(),
        usage: record::KeyUsage::EncryptDecrypt.into(),
        backing_keys: (1..=2)
            .map(|version| record::BackingKey {
                version,
                material: vec![version as u8; 32],
                created_ms: NOW_MS,
                id: vec![version as u8; 32],
                ..Default::default()
            })
            .collect(),
        ..Default::default()
    };
    let principal = record::Principal {
        name: "eve".to_owned(),
        roles: vec!["key-user".to_owned()],
        created_ms: NOW_MS,
        access_keys: vec![record::AccessKey {
            id: vec![1; 24],
            secret: vec![2; 40],
            certificate_serial: "0a".to_owned(),
            created_ms: NOW_MS,
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = keyring.encrypt_idempotency_record(&[1; 32], b"answer", &mut entropy());
    let entry = keyring.encrypt_entry(&audit_entry(), &mut entropy());
    let create: Request = v1::CreateKeyRequest::default().try_into().expect("a request");
    let (cache, mut rng, requester) = (Cache::new(), entropy(), caller("ada"));
    let plan = decide_blocking(&mut ctx(&FIXTURE.store, &cache, &mut rng, &requester), &create);
    let token = keyring.idempotency_key("ada", requester.request_id.as_str());
    let stored = plan
        .ok()
        .and_then(|plan| keyring.decrypt_idempotency_record(&token, &plan.body.response).ok());
    vec![
        with_selector(0, &keyring.encrypt_record(&id, &key.encode_to_vec(), &mut entropy())),
        with_selector(1, &response.unwrap_or_default()),
        with_selector(2, &entry.encode_to_vec()),
        with_selector(3, &key.encode_to_vec()),
        with_selector(4, &principal.encode_to_vec()),
        with_selector(5, stored.as_ref().map(Secret::expose).unwrap_or_default()),
    ]
}

/// Parses public records, and shares as stored on disk or sent to members.
fn public_record(input: &[u8]) -> bool {
    let (selector, bytes) = split_selector(input);
    let _ = aead::decrypt(&conclave_crypto::Key::generate(&mut entropy()), b"", bytes);
    match selector % 7 {
        0 => {
            let Ok(epochs) = ShareEpochs::parse(bytes) else { return false };
            assert_eq!(ShareEpochs::parse(&epochs.encode()).as_ref(), Ok(&epochs));
            true
        }
        1 => {
            let Ok(record) = OperatorKeyRecord::parse(bytes) else { return false };
            assert_eq!(OperatorKeyRecord::parse(&record.encode()).as_ref(), Ok(&record));
            true
        }
        2 => {
            let Ok(stored) = StoredShare::parse(bytes) else { return false };
            assert_eq!(StoredShare::parse(&stored.encode()).as_ref(), Ok(&stored));
            true
        }
        3 => opened_delivery(bytes).is_some(),
        4 => {
            let Ok(entry) = decode_entry(bytes) else { return false };
            let keyring = &FIXTURE.init.keyring;
            let encrypted = keyring.encrypt_entry(&entry, &mut entropy());
            assert_eq!(keyring.decrypt_entry(&encrypted).map(|opened| opened.entry), Ok(entry));
            true
        }
        // Opens a keyring after replacing a record that the keyring depends on.
        kind => {
            let kind = if kind == 5 { Kind::DomainKeys } else { Kind::Domain };
            let mut store = FIXTURE.store.clone();
            store.write(vec![Write::put(RecordId::singleton(kind), bytes.to_vec())]);
            let root = conclave_crypto::Key::generate(&mut entropy());
            Keyring::open(&root, &store).is_ok()
        }
    }
}

/// The encrypted share dealt to the fixture's first node, as sent over the wire.
fn delivered() -> Vec<u8> {
    let init = &FIXTURE.init;
    let delivery = init.deliveries.iter().find(|delivery| delivery.to == ME);
    delivery.map(|delivery| delivery.to_request(&init.plan()).encrypted).unwrap_or_default()
}

fn opened_delivery(bytes: &[u8]) -> Option<HolderSecrets> {
    decrypt_delivery(&enrolment(ME.0), DOMAIN, &FIXTURE.init.plan(), ME, bytes).ok()
}

/// The share of the fixture's first node, as stored on disk.
pub(super) fn stored_share() -> Option<StoredShare> {
    stored(&opened_delivery(&delivered())?, FIXTURE.init.plan())
}

/// Wraps a share under the operator key for storage.
pub(super) fn stored(own: &HolderSecrets, plan: Plan) -> Option<StoredShare> {
    let (number, share, entropy) = (plan.dealing.number, ("n1", &own.share), &mut entropy());
    let wrapped =
        WrappedShare::wrap_for_operators(&plan.operator, DOMAIN, number, share, entropy).ok()?;
    let disk_key = Key::generate(entropy);
    Some(StoredShare::new((wrapped, own), plan, ME, &disk_key, entropy))
}

/// The record of a domain from before the hybrid recovery key.
fn x25519_operator_key() -> OperatorKeyRecord {
    let recovery = RecoveryPublicKey::X25519(HpkePrivateKey::generate(&mut entropy()).public());
    OperatorKeyRecord { recovery, ..FIXTURE.init.operator.clone() }
}

fn public_records() -> Vec<Vec<u8>> {
    let blob = |kind| {
        let blob = FIXTURE.store.blob(&RecordId::singleton(kind)).ok().flatten();
        blob.map(|blob| blob.to_vec()).unwrap_or_default()
    };
    vec![
        with_selector(0, &blob(Kind::ShareEpoch)),
        with_selector(1, &blob(Kind::OperatorKey)),
        with_selector(1, &x25519_operator_key().encode()),
        with_selector(2, &stored_share().map(|stored| stored.encode()).unwrap_or_default()),
        with_selector(3, &delivered()),
        with_selector(4, &conclave_audit::encode_entry(&audit_entry())),
        with_selector(5, &blob(Kind::DomainKeys)),
        with_selector(6, &blob(Kind::Domain)),
    ]
}
