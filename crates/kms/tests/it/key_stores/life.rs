//! The keys of a store through destruction, erasure and a restore.

use conclave_audit::erasure::{OUTSIDE, STORE_OBJECTS};
use conclave_audit::parameters::parameter;
use conclave_kms::{ALIASES_MAX, KeySpec};

use super::*;
use crate::common::{create_alias, decrypt};
use crate::erasure::{destroy, read_tombstone, sweep_and_erase, watchful};

#[test]
fn the_tombstone_and_the_erasure_name_the_objects_that_remain() {
    let mut service = add_store(watchful(Service::new()));
    service.devices.add_secret("main.next", [1; 32]);
    service.devices.add_pair("main.ca", KeySpec::EccNistP256);
    let symmetric = new_key(&mut service, store_key(""));
    let pair = new_key(&mut service, pair_key("ca", "ECC_NIST_P256"));
    service.must("ada", update_store("", "next"));
    service.must("ada", rotate(&symmetric));
    service.devices.set_failing(true);

    for (key, objects, outside, left) in [
        (&pair, "main.ca", "key-store", &["main.default", "main.next"][..]),
        (&symmetric, "main.next,main.default", "none", &["main.next"]),
    ] {
        destroy(&mut service, key);
        let tombstone = read_tombstone(&mut service, key);
        assert_eq!(labels(&tombstone.key_store_objects).last().copied(), objects.split(',').next());
        let entry = sweep_and_erase(&mut service, key).entry;
        assert_eq!(
            [STORE_OBJECTS, OUTSIDE].map(|it| parameter(&entry, it)),
            [objects, outside].map(Some)
        );
        assert_eq!(labels(&stores(&mut service, "aud")[0].objects), left);
    }
}

/// The aliases take most of a transaction's guards and writes.
#[test]
fn a_salvaged_key_brings_its_store_back_disconnected_and_without_a_pin() {
    let mut service = Service::new().with_journal("follow");
    let backup = service.store.clone();
    service = add_store(service);
    service.devices.add_secret("main.next", [1; 32]);
    service.must("ada", update_store("", "next"));
    let key = new_key(&mut service, store_key(""));
    for number in 0..ALIASES_MAX {
        service.must("ada", create_alias(&format!("alias/a{number}"), &key));
    }
    let ciphertext = service.encrypt(&key, b"saved");
    let entries = service.save_keys();

    service.devices.set_failing(true);
    let [restored] = service.restore_keys(&backup, &entries).try_into().unwrap();
    assert_eq!(restored.unwrap().objects[0].object.label.as_str(), "main.next");
    let [store] = stores(&mut service, "aud").try_into().unwrap();
    assert_eq!([store.connection_state, store.hsm_key], ["DISCONNECTED", "main.next"]);
    assert_eq!(store.key_count, 1);
    service.must("ada", v1::EnableKeyRequest { key_id: key.clone() });
    refused(&mut service, "uma", decrypt(&ciphertext), "KMSInvalidStateException", "hsm connect");

    service.devices.set_failing(false);
    refused(&mut service, "ada", connect("main"), "ValidationException", "PIN");
    service.must("ada", update_store(PIN, ""));
    service.must("ada", connect("main"));
    assert!(service.call("uma", decrypt(&ciphertext)).line().starts_with("plaintext \"saved\""));
    destroy(&mut service, &key);
}

#[test]
fn a_salvaged_key_keeps_its_secret_although_the_backup_has_an_older_default() {
    let mut service = add_store(Service::new().with_journal("follow"));
    let backup = service.store.clone();
    service.devices.add_secret("main.next", [1; 32]);
    service.must("ada", update_store("", "next"));
    let key = new_key(&mut service, store_key(""));
    let entries = service.save_keys();
    service.devices.remove("main.default");

    let [restored] = service.restore_keys(&backup, &entries).try_into().unwrap();
    restored.unwrap();
    let stored = read_key(&service, &key);
    let versions = stored.backing_keys.iter().chain(&stored.pending);
    let used = Vec::from_iter(versions.map(|it| it.object.as_ref().unwrap().label.as_str()));
    assert_eq!(used, ["main.next"; 2]);
}
