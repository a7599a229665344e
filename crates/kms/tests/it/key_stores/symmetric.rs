//! Symmetric keys: both halves are needed, and the device is asked only for a permitted use.

use conclave_crypto::{Key, Secret, hmac_sha256};
use conclave_kms::Response;
use conclave_kms::ciphertext::{self, Envelope, Header};
use conclave_kms::params::EncryptionContext;
use conclave_kms::xks::XksCaller;
use conclave_planted_bugs::{Bug, with_bug};
use conclave_proto::RefusalCause;
use conclave_store::Outcome;

use super::*;
use crate::common::{decrypt, encrypt, pairs};
use crate::import_helpers::describe;
use crate::stored_keys::fixtures::{self, KEEPER};

const UNAVAILABLE: &str = "KeyUnavailableException";
const INVALID: &str = "InvalidCiphertextException";

fn plaintext_of(service: &mut Service, ciphertext: &[u8]) -> Vec<u8> {
    send::<v1::DecryptResponse>(service, "uma", decrypt(ciphertext)).unwrap().plaintext
}

fn re_encrypt(ciphertext: &[u8], to: &str) -> v1::ReEncryptRequest {
    v1::ReEncryptRequest {
        ciphertext_blob: ciphertext.to_vec(),
        destination_key_id: to.to_owned(),
        ..Default::default()
    }
}

#[test]
fn neither_all_records_nor_the_secret_open_a_ciphertext_alone() {
    let mut service = with_store();
    let key = new_key(&mut service, store_key(""));
    let ciphertext = service.encrypt(&key, b"ledger");
    let envelope = Envelope::parse(&ciphertext).unwrap();
    let context = EncryptionContext::parse([]).unwrap();
    let open = |material: &[u8], secret: &[u8]| {
        let material = Key::from_slice(material).unwrap();
        let secret = Key::from_slice(secret).unwrap();
        let ask = |challenge: [u8; 32]| Key::from_slice(&hmac_sha256(&secret, &[&challenge]));
        let opened = envelope.decrypt_with_store(&material, &context, ask).unwrap();
        opened.or_else(|| envelope.decrypt(&material, &context)).is_some()
    };
    let material = read_key(&service, &key).backing_keys[0].material.clone();
    assert!(open(&material, &SECRET));
    assert!(!open(&SECRET, &SECRET));

    let mut tried = 0;
    for kind in Kind::ALL.into_iter().filter(|kind| kind.byte() >= Kind::Key.byte()) {
        for id in service.store.list(kind, None, usize::MAX) {
            let blob = service.store.blob(&id).unwrap().unwrap();
            let record = service.keyring.decrypt_record(&id, &blob).unwrap();
            for window in record.expose().windows(32) {
                assert!(!open(&material, window));
                tried += 1;
            }
        }
    }
    assert!(tried > 100);
    service.devices.remove("main.default");
    refused(&mut service, "uma", decrypt(&ciphertext), UNAVAILABLE, "no object with this label");
    service.devices.add_secret("main.default", [1; 32]);
    refused(&mut service, "uma", encrypt(&key, b"x"), UNAVAILABLE, "another fingerprint");
}

#[test]
fn stolen_material_forges_no_ciphertext() {
    let mut service = with_store();
    let key = new_key(&mut service, store_key(""));
    let material = Key::from_slice(&read_key(&service, &key).backing_keys[0].material).unwrap();
    let header = Header { key: KeyId::parse(&key).unwrap(), version: 1 };
    let context = EncryptionContext::parse([]).unwrap();
    let text = Secret::copy_from(b"forged");
    let forged = ciphertext::encrypt(header, &material, &context, &text, &mut service.entropy);
    refused(&mut service, "uma", decrypt(&forged), INVALID, "");
    let of_vault = v1::DecryptRequest { key_id: key.clone(), ..decrypt(b"vault:v1:AAAA") };
    assert!(service.call("uma", of_vault).reply.is_err());
    assert_eq!(service.devices.uses(), 0);

    let genuine = service.encrypt(&key, b"x");
    for position in 0..genuine.len() {
        let mut changed = genuine.clone();
        changed[position] ^= 1;
        refused(&mut service, "uma", decrypt(&changed), INVALID, "");
    }
    let other =
        v1::DecryptRequest { encryption_context: pairs(&[("a", "b")]), ..decrypt(&genuine) };
    refused(&mut service, "uma", other, INVALID, "");
}

#[test]
fn every_use_asks_the_device_once_for_each_key() {
    let mut service = with_store();
    service.devices.add_secret("main.own", [1; 32]);
    let shared = new_key(&mut service, store_key(""));
    let own = new_key(&mut service, store_key("own"));
    let ordinary = service.key("");

    let mut ciphertext = service.encrypt(&ordinary, &[7; 4096]);
    for (to, uses) in [(&shared, 1), (&own, 3), (&own, 5), (&ordinary, 6)] {
        let moved: v1::ReEncryptResponse =
            send(&mut service, "uma", re_encrypt(&ciphertext, to)).unwrap();
        ciphertext = moved.ciphertext_blob;
        assert_eq!(service.devices.uses(), uses);
    }
    assert_eq!(plaintext_of(&mut service, &ciphertext), [7; 4096]);

    let request = v1::GenerateDataKeyRequest {
        key_id: shared.clone(),
        number_of_bytes: Some(32),
        ..Default::default()
    };
    let data_key: v1::GenerateDataKeyResponse = send(&mut service, "uma", request).unwrap();
    // No answer outlives its request.
    for uses in [8, 9] {
        assert_eq!(plaintext_of(&mut service, &data_key.ciphertext_blob), data_key.plaintext);
        assert_eq!(service.devices.uses(), uses);
    }

    let request = Request::xks_encrypt(&own, XksCaller::default(), vec![1], vec![2]).unwrap();
    let caller = service.caller("uma");
    let Ok(Response::XksEncrypt { parts, .. }) = service.call_as(&caller, &request).reply else {
        panic!()
    };
    let request = Request::xks_decrypt(&own, XksCaller::default(), vec![1], parts).unwrap();
    assert!(service.call_as(&caller, &request).line().starts_with("plaintext \"\\u{2}\""));
    assert_eq!(service.devices.uses(), 11);
}

#[test]
fn a_denied_request_and_a_dry_run_never_reach_the_device() {
    let mut service = with_store();
    let key = new_key(&mut service, store_key(""));
    let disabled = service.key("");
    service.must("ada", v1::DisableKeyRequest { key_id: disabled.clone() });
    let ciphertext = service.encrypt(&key, b"x");
    let dry = "DryRunOperationException";

    refused(&mut service, "aud", encrypt(&key, b"x"), "AccessDeniedException", "");
    refused(&mut service, "nobody", decrypt(&ciphertext), "AccessDeniedException", "");
    refused(
        &mut service,
        "uma",
        v1::EncryptRequest { dry_run: true, ..encrypt(&key, b"x") },
        dry,
        "",
    );
    refused(
        &mut service,
        "uma",
        v1::DecryptRequest { dry_run: true, ..decrypt(&ciphertext) },
        dry,
        "",
    );
    for dry_run in [false, true] {
        let request = v1::ReEncryptRequest { dry_run, ..re_encrypt(&ciphertext, &disabled) };
        refused(&mut service, "uma", request, "DisabledException", "");
    }
    assert_eq!(service.devices.uses(), 1);
}

/// Whether an Encrypt succeeds although `change` commits while the device is working: before the
/// second decision, or after it on a lagging node.
fn outlasts(change: impl Fn(&mut Service, &str)) -> [bool; 2] {
    [false, true].map(|is_lagging| {
        let mut service = with_store();
        let key = new_key(&mut service, store_key(""));
        let caller = service.caller("uma");
        let request = encrypt(&key, b"x").try_into().unwrap();
        let asked = question(&mut service, &caller, &request);
        let old = service.store.clone();
        change(&mut service, &key);
        service.devices.answer(asked);
        let view = if is_lagging { old } else { service.store.clone() };
        let plan = service.decide_over(&view, &caller, &request);
        let outcome = service.store.commit(plan.body, service.now_ms);
        plan.reply.is_ok() && matches!(outcome, Outcome::Committed(_))
    })
}

#[test]
fn a_disable_or_a_disconnect_during_the_call_wins() {
    assert_eq!(outlasts(|_, _| ()), [true; 2]);
    assert_eq!(outlasts(|service, _| service.must("ada", disconnect("main"))), [false; 2]);
    let disable = |key: &str| v1::DisableKeyRequest { key_id: key.to_owned() };
    assert_eq!(outlasts(|service, key| service.must("ada", disable(key))), [false; 2]);
}

#[test]
fn the_planted_bug_lets_a_use_outlast_a_disconnect() {
    let race = || outlasts(|service, _| service.must("ada", disconnect("main")));
    assert_eq!(with_bug(Bug::StoreCheckSkipped, race), [true; 2]);
}

#[test]
fn a_second_decision_keeps_the_salt_and_never_the_nonce() {
    let mut service = with_store();
    let key_id = new_key(&mut service, store_key(""));
    let caller = service.caller("uma");
    let request =
        v1::GenerateDataKeyRequest { key_id, number_of_bytes: Some(32), ..Default::default() };
    let request = request.try_into().unwrap();
    let [first, second] = [(); 2].map(|()| {
        let reply = service.decide(&caller, &request).reply.unwrap();
        v1::GenerateDataKeyResponse::try_from(reply).unwrap().ciphertext_blob
    });
    assert_eq!(first[..48], second[..48]);
    assert_ne!(first[48..72], second[48..72]);
    assert_eq!(service.devices.uses(), 1);
}

#[test]
fn an_answer_of_another_length_makes_no_ciphertext() {
    let mut service = with_store();
    let key = new_key(&mut service, store_key(""));
    for len in [0, 31, 33] {
        let caller = service.caller("uma");
        let request = encrypt(&key, b"x").try_into().unwrap();
        let StoreQuestion::Use(asked) = question(&mut service, &caller, &request) else { panic!() };
        asked.answer(Ok(Secret::zeroed(len)));
        let refusal = service.call_as(&caller, &request).reply.unwrap_err();
        assert_eq!(refusal.cause(), Some(RefusalCause::KeyStoreFailing));
    }
}

#[test]
fn a_failure_is_audited_and_does_not_bind_the_retry_at_another_node() {
    let mut service = with_store().with_keeper();
    let key_id = new_key(&mut service, store_key(""));
    let create = fixtures::create(&key_id, "name");
    let caller = service.caller(KEEPER);
    service.devices.set_failing(true);
    let failed = service.call_as(&caller, &create.clone().try_into().unwrap());
    assert!(failed.entry.reason.starts_with(UNAVAILABLE), "{}", failed.entry.reason);

    service.devices.set_failing(false);
    let reply = service.call_as(&caller, &create.try_into().unwrap()).reply.unwrap();
    let stored_key_id = v1::CreateStoredKeyResponse::try_from(reply).unwrap().stored_key_id;
    let get = v1::GetStoredKeyRequest { key_id, stored_key_id };
    let got: v1::GetStoredKeyResponse = send(&mut service, KEEPER, get.clone()).unwrap();
    assert_eq!(got.value.len(), 32);
    service.devices.set_failing(true);
    refused(&mut service, KEEPER, get, UNAVAILABLE, "unplugged");
}

#[test]
fn a_rotation_takes_the_present_default_secret_or_keeps_the_keys_own() {
    let mut service = with_store();
    service.devices.add_secret("main.own", [1; 32]);
    service.devices.add_secret("main.next", [2; 32]);
    let shared = new_key(&mut service, store_key(""));
    let own = new_key(&mut service, store_key("main.own"));
    let old = service.encrypt(&shared, b"old");
    let unfit = "CustomKeyStoreInvalidStateException";
    refused(&mut service, "ada", update_store("", "own"), unfit, "belongs to arn:");
    service.must("ada", update_store("", "next"));

    service.must("ada", rotate(&own));
    let automatic =
        v1::EnableKeyRotationRequest { key_id: shared.clone(), rotation_period_in_days: Some(90) };
    service.must("ada", automatic);
    service.now_ms += 91 * conclave_input::time::DAY_MS;
    assert_eq!(service.run_due_actions(service.now_ms).len(), 1);
    assert_eq!(labels(&describe(&mut service, &own).key_store_objects), ["main.own"]);
    let objects = describe(&mut service, &shared).key_store_objects;
    assert_eq!(labels(&objects), ["main.default", "main.next"]);

    let new = service.encrypt(&shared, b"new");
    assert_eq!(plaintext_of(&mut service, &old), b"old");
    service.devices.remove("main.default");
    assert_eq!(plaintext_of(&mut service, &new), b"new");
    refused(&mut service, "uma", decrypt(&old), UNAVAILABLE, "main.default");

    let retire = |name: &str| v1::UpdateCustomKeyStoreRequest {
        retired_hsm_key: name.to_owned(),
        ..update_store("", "")
    };
    for needed in ["next", "own", "unknown"] {
        refused(
            &mut service,
            "ada",
            retire(needed),
            "ValidationException",
            "only a former default",
        );
    }
    service.must("ada", retire("default"));
    assert_eq!(labels(&stores(&mut service, "aud")[0].objects), ["main.own", "main.next"]);
    service.devices.add_secret("main.default", SECRET);
    assert_eq!(plaintext_of(&mut service, &old), b"old");
}

#[test]
fn a_description_spells_the_own_object_as_the_creation_did() {
    let mut service = with_store();
    for (byte, label, given) in
        [(1, "main.a", "a"), (2, "main.b", "main.b"), (3, "main.c.d", "main.c.d")]
    {
        service.devices.add_secret(label, [byte; 32]);
        let made = created(service.call("ada", store_key(given)));
        service.must("ada", rotate(&made.key_id));
        let described = describe(&mut service, &made.key_id);
        assert_eq!(described.xks_key_configuration, made.xks_key_configuration);
        assert_eq!(described.xks_key_configuration.unwrap().id, given);
    }
}

#[test]
fn no_key_gets_the_default_secret_of_another_store_to_itself() {
    let mut service = with_store();
    service.devices.configure("two", Account::First);
    service.devices.add_secret("two.default", [1; 32]);
    service.devices.add_secret("main.same", [1; 32]);
    service.must("ada", create_store("two", PIN));
    service.must("ada", connect("two"));
    refused(
        &mut service,
        "ada",
        store_key("same"),
        "XksKeyAlreadyInUseException",
        "default secret of two",
    );
}
