//! The cost of deciding a request, without a cluster. Run `cargo bench -p conclave-kms`.
#![allow(missing_docs, reason = "criterion's macro makes a public function")]
#![allow(clippy::unwrap_used, unreachable_pub, reason = "a benchmark may end")]
#![expect(clippy::disallowed_methods, reason = "shares the helpers of the tests")]

use std::hint::black_box;

use conclave_kms::Request;
use conclave_proto::record::SecretKey;
use conclave_store::{Kind, RecordId, Write};
use criterion::{Criterion, criterion_group, criterion_main};
use prost::Message;

#[path = "../tests/it/common/mod.rs"]
#[allow(dead_code, reason = "the tests need more of the helpers")]
mod common;

use common::{Service, decrypt, encrypt};

fn decide(c: &mut Criterion) {
    let mut service = Service::new();
    let key = service.key("alias/bench");
    let ciphertext = service.encrypt(&key, &[b'x'; 1024]);
    let create = conclave_proto::v1::CreateKeyRequest::default();
    let requests: [(&str, &str, Request); 4] = [
        ("encrypt 1 KiB", "uma", encrypt(&key, &[b'x'; 1024]).try_into().unwrap()),
        ("decrypt 1 KiB", "uma", decrypt(&ciphertext).try_into().unwrap()),
        ("create key", "ada", create.try_into().unwrap()),
        ("a denial", "nobody", encrypt(&key, b"x").try_into().unwrap()),
    ];
    let store = service.store.clone();
    for (name, principal, request) in &requests {
        let caller = service.caller(principal);
        c.bench_function(name, |b| {
            b.iter(|| service.decide_over(&store, &caller, black_box(request)));
        });
    }
}

/// Encrypting the audit entry is the most expensive part of a decision.
fn entry(c: &mut Criterion) {
    let mut service = Service::new();
    let key = service.key("alias/bench");
    let entry = service.call("uma", encrypt(&key, b"x")).entry;
    let (keyring, entropy) = (&service.keyring, &mut service.entropy);
    c.bench_function("seal an audit entry", |b| {
        b.iter(|| keyring.encrypt_entry(black_box(&entry), entropy));
    });
    let encrypted = keyring.encrypt_entry(&entry, entropy);
    c.bench_function("open an audit entry", |b| {
        b.iter(|| keyring.decrypt_entry(black_box(&encrypted)))
    });
}

/// Older versions have left an entry key for each segment. A node checks its keyring for changes
/// after each applied entry, so that check counts as a part of the Encrypt.
fn many_entry_keys(c: &mut Criterion) {
    for count in [2, 200_000] {
        let mut service = Service::new();
        let request: Request = encrypt(&service.key("alias/bench"), b"x").try_into().unwrap();
        for number in 2..=count {
            let id = RecordId::numbered(Kind::AuditKey, number);
            let key = SecretKey { key: vec![7; 32], number }.encode_to_vec();
            let blob = service.keyring.encrypt_record(&id, &key, &mut service.entropy);
            service.store.write(vec![Write::put(id, blob)]);
        }
        service.keyring = service.keyring.reload_if_changed(&service.store).unwrap().unwrap();
        assert_eq!(service.keyring.newest_audit_key_number(), count);
        let store = service.store.clone();
        let caller = service.caller("uma");
        c.bench_function(&format!("encrypt with {count} entry keys"), |b| {
            b.iter(|| {
                assert!(service.keyring.reload_if_changed(&store).unwrap().is_none());
                service.decide_over(&store, &caller, black_box(&request))
            });
        });
    }
}

criterion_group!(benches, decide, entry, many_entry_keys);
criterion_main!(benches);
