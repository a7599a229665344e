//! A member that rewrites the record of a key cannot take the store out of it.

use conclave_kms::{DecideError, KeySpec, RecordError};
use conclave_store::Write;

use super::pairs::{sign, with_pair};
use super::*;
use crate::common::encrypt;

/// Asserts that `request` works before `forge`, and that no node decides it afterwards.
#[track_caller]
fn assert_refused_after(
    service: &mut Service,
    key: &str,
    request: impl TryInto<Request, Error = Refusal> + Clone,
    forge: impl FnOnce(&mut record::Key),
) {
    service.must("uma", request.clone());
    let mut stored = read_key(service, key);
    forge(&mut stored);
    let id = key_record(key);
    let blob = service.keyring.encrypt_record(&id, &stored.encode_to_vec(), &mut service.entropy);
    let mut forged = service.store.clone();
    forged.write(vec![Write::put(id, blob)]);
    let caller = service.caller("uma");
    let decided = decide(&mut service.ctx(&forged, &caller), &request.try_into().unwrap());
    assert!(
        matches!(decided, Err(DecideError::Record { source: RecordError::KeyStore, .. })),
        "{decided:?}"
    );
}

fn strip(key: &mut record::Key) {
    key.key_store.clear();
    key.has_own_object = false;
    key.backing_keys.iter_mut().for_each(|version| version.object = None);
}

#[test]
fn a_symmetric_key_without_its_store_or_with_a_foreign_label_is_refused() {
    let mut service = with_store();
    let key = new_key(&mut service, store_key(""));
    let forgeries: [fn(&mut record::Key); 6] = [
        strip,
        |key| key.backing_keys[0].object = None,
        |key| key.backing_keys[0].object.as_mut().unwrap().label = "pay.default".to_owned(),
        |key| {
            let added =
                record::BackingKey { version: 2, object: None, ..key.backing_keys[0].clone() };
            key.backing_keys.push(added);
        },
        |key| key.extra.push(record::BackingKey { object: None, ..key.backing_keys[0].clone() }),
        |key| key.transit = Some(record::TransitOrigin { versions: 1, ..Default::default() }),
    ];
    for forge in forgeries {
        assert_refused_after(&mut service, &key, encrypt(&key, b"x"), forge);
    }
}

#[test]
fn a_swapped_public_key_is_refused() {
    let (mut service, key) = with_pair();
    service.devices.add_pair("main.other", KeySpec::EccNistP256);
    let other = new_key(&mut service, pair_key("other", "ECC_NIST_P256"));
    let other = read_key(&service, &other).backing_keys.remove(0);
    let ordinary = v1::CreateKeyRequest {
        key_spec: "ECC_NIST_P256".to_owned(),
        key_usage: "SIGN_VERIFY".to_owned(),
        ..Default::default()
    };
    let ordinary = new_key(&mut service, ordinary);
    let private_key = read_key(&service, &ordinary).backing_keys.remove(0).material;

    let get = v1::GetPublicKeyRequest { key_id: key.clone(), ..Default::default() };
    assert_refused_after(&mut service, &key, get.clone(), |key| {
        key.backing_keys[0].material.clone_from(&other.material);
    });
    // With the fingerprint too, only the id gives the swap away.
    assert_refused_after(&mut service, &key, get.clone(), |key| {
        key.backing_keys[0] = other.clone()
    });
    assert_refused_after(&mut service, &key, get, |key| {
        key.backing_keys[0] = other.clone();
        key.has_own_object = false;
    });
    assert_refused_after(&mut service, &key, sign(&key, "ECDSA_SHA_256"), |key| {
        strip(key);
        key.backing_keys[0].material = private_key;
    });
}
