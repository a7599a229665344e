//! A healthy token.

use conclave_crypto::ec::Curve;
use conclave_crypto::{SigningInput, ecdsa, sha256};
use conclave_hsm_faults::control::Faults;
use conclave_hsm_faults::nss::{self, Nss};
use conclave_hsm_faults::swtpm::{self, SoftTpm};
use conclave_kms::key_stores::{
    DeviceCall, DeviceError, DeviceInput, FINGERPRINT_MESSAGE, SignMechanism, StoreObject,
    pair_fingerprint,
};
use futures::future::{join_all, try_join_all};

use crate::fixture::{
    Fixture, PIN, SECRET, TOKEN, ask, hmac, label, login, mac_call, open_store, wait_for,
};

#[tokio::test]
async fn one_process_answers_concurrent_calls_and_changes_no_object() {
    let Some(it) = Fixture::create() else { return };
    let login = login(PIN, 1);
    try_join_all((0..200).map(|challenge| ask(&it.store, &login, challenge))).await.unwrap();
    assert_eq!((it.started().len(), it.control.count("C_Login")), (1, 1));

    let labels = ["main.default", "main.ca", "main.absent", "other.default"].map(label);
    let examination = it.store.probe(&login, &labels).await.unwrap();
    assert!(examination.device.starts_with("store (SoftHSM") && examination.serial.is_some());
    let [Ok(secret), Ok(pair), Err(DeviceError::Missing), Err(DeviceError::Missing)] =
        &examination.objects[..]
    else {
        panic!("{examination:?}")
    };
    assert_eq!((secret.fingerprint, &secret.public_key), (hmac(FINGERPRINT_MESSAGE), &None));
    let spki = pair.public_key.as_ref().unwrap();
    assert_eq!(pair.fingerprint, pair_fingerprint(spki));

    let object = StoreObject { label: label("main.ca"), fingerprint: pair.fingerprint };
    let input = DeviceInput::Sign(SignMechanism::Ecdsa, sha256(&[b"text"]).into());
    let signature = it.store.call(&login, &DeviceCall { object, input }).await.unwrap();
    let key = ecdsa::VerifyingKey::from_spki(Curve::P256, spki).unwrap();
    key.verify(SigningInput::Message(b"text"), signature.expose()).unwrap();

    let mut wrong = mac_call("main.default", 0);
    wrong.object.fingerprint[0] ^= 1;
    assert_eq!(it.store.call(&login, &wrong).await.unwrap_err(), DeviceError::Differs);
    let foreign = it.store.call(&login, &mac_call("other.default", 0)).await;
    assert_eq!(foreign.unwrap_err(), DeviceError::Missing);
    // The probe has looked for the missing objects once more, in a process of its own.
    assert_eq!((it.started().len(), it.control.count("C_Login")), (2, 2));
    assert_eq!(it.control.changing_calls(), [""; 0]);

    let variables = std::fs::read_to_string(it.dir.path().join("variables")).unwrap();
    assert!(variables.contains("SOFTHSM2_CONF"));
    for hidden in ["SEAL_PIN", "AWS_", "CREDENTIALS_DIRECTORY"] {
        assert!(!variables.lines().any(|name| name.starts_with(hidden)), "{hidden}");
    }
}

#[tokio::test]
async fn only_a_call_or_a_probe_leaves_a_process_and_a_stop_ends_it() {
    let Some(it) = Fixture::create() else { return };
    let login = login(PIN, 1);
    it.store.try_pin(&login.pin).await.unwrap();
    let labels = it.store.list_labels(&login).await.unwrap();
    assert_eq!(labels, ["main.ca", "main.default"].map(label));
    assert!(it.store.examine(&login, &labels).await.unwrap().objects.iter().all(Result::is_ok));
    wait_for("no process", async || it.existing() == 0).await;

    it.ask().await.unwrap();
    it.store.examine(&login, &labels).await.unwrap();
    assert_eq!((it.started().len(), it.existing()), (4, 1));
    it.store.stop();
    wait_for("no process", async || it.existing() == 0).await;
    assert_eq!(it.control.count("C_Finalize"), 4);
    it.ask().await.unwrap();
}

#[tokio::test]
async fn abandoned_calls_neither_pile_up_nor_mix_their_answers() {
    let Some(it) = Fixture::create() else { return };
    let login = login(PIN, 1);
    it.ask().await.unwrap();
    let before = it.control.count("C_SignInit");
    it.control.set(&Faults { hang: true, ..Faults::on("C_Sign") });
    tokio::select! {
        _ = join_all((0..100).map(|challenge| ask(&it.store, &login, challenge))) => panic!(),
        () = wait_for("all workers", async || it.control.count("C_SignInit") == before + 4) => {}
    }
    it.control.set(&Faults::default());
    ask(&it.store, &login, 200).await.unwrap();
    assert!(it.control.count("C_SignInit") <= before + it.store.calls_max() + 1);
}

#[tokio::test]
#[ignore = "long: imports a secret into a TPM"]
async fn three_kinds_of_token_give_the_same_answers() {
    let Some(it) = Fixture::create().filter(|_| nss::ready() && swtpm::ready_to_import()) else {
        return;
    };
    let dir = it.dir.path();
    let softoken = Nss::create(&dir.join("nss"), TOKEN, PIN);
    softoken.import_secret("main.default", &SECRET);
    let tpm = SoftTpm::with_secret(&dir.join("tpm"), TOKEN, "main.default", &SECRET);
    let login = login(PIN, 1);
    let others = [
        open_store(dir, nss::module(), softoken.env()),
        open_store(dir, swtpm::module(), tpm.env()),
    ];
    for store in others.iter().chain([&it.store]) {
        store.try_pin(&login.pin).await.unwrap();
        assert!(store.list_labels(&login).await.unwrap().contains(&label("main.default")));
        let examination = store.examine(&login, &[label("main.default")]).await.unwrap();
        assert_eq!(examination.objects[0].as_ref().unwrap().fingerprint, hmac(FINGERPRINT_MESSAGE));
        try_join_all((0..64).map(|challenge| ask(store, &login, challenge))).await.unwrap();
        store.stop();
    }
    wait_for("no process", async || it.existing() == 0).await;
}
