//! Wrong and changed PINs. The number of logins is what could lock a token.

use std::process::Command;

use conclave_hsm_faults::control::Faults;
use conclave_hsm_faults::softhsm;
use conclave_kms::key_stores::DeviceError;
use conclave_prerequisites::has_programs;
use futures::future::join_all;

use crate::fixture::{Fixture, PIN, TOKEN, ask, login, wait_for};

const CKF_USER_PIN_FINAL_TRY: u64 = 0x2_0000;

#[track_caller]
fn assert_refused(outcome: Result<(), DeviceError>, cause: &str) {
    assert!(matches!(&outcome, Err(DeviceError::Pin(text)) if text.contains(cause)), "{outcome:?}");
}

#[tokio::test]
async fn an_outdated_pin_is_tried_only_once() {
    let Some(it) = Fixture::create() else { return };
    let outdated = login("outdated", 1);
    for _ in 0..2 {
        let examine = async || it.store.examine(&outdated, &[]).await.map(drop);
        let probe = async { it.store.probe(&outdated, &[]).await.map(drop) };
        let calls = join_all((0..8).map(|challenge| ask(&it.store, &outdated, challenge)));
        let (first, second, calls, probed) = tokio::join!(examine(), examine(), calls, probe);
        for outcome in calls.into_iter().chain([first, second, probed]) {
            assert_refused(outcome, "conclave hsm connect main");
        }
        it.store.stop();
    }
    assert_eq!(it.control.count("C_Login"), 1);
    ask(&it.store, &login(PIN, 2), 0).await.unwrap();
}

#[tokio::test]
async fn a_changed_pin_replaces_the_process_and_the_old_pin_never_returns() {
    let Some(it) = Fixture::create().filter(|_| has_programs(&["pkcs11-tool"])) else { return };
    it.ask().await.unwrap();
    let changed = Command::new("pkcs11-tool")
        .args(["--token-label", TOKEN, "--change-pin", "--pin", PIN, "--new-pin", "new-pin"])
        .arg("--module")
        .arg(softhsm::module())
        .env("SOFTHSM2_CONF", it.tokens.configuration())
        .output()
        .unwrap();
    assert!(changed.status.success(), "{changed:?}");
    ask(&it.store, &login("new-pin", 2), 0).await.unwrap();
    it.ask().await.unwrap();
    wait_for("the end of the old process", async || it.existing() == 1).await;
    it.store.stop();
    it.ask().await.unwrap_err();
    assert_eq!(it.control.count("C_Login"), 2);
}

#[tokio::test]
async fn only_two_wrong_pins_reach_the_token() {
    let Some(it) = Fixture::create() else { return };
    let wrong = login("wrong", 0);
    for outcome in join_all((0..5).map(|_| it.store.try_pin(&wrong.pin))).await {
        assert_refused(outcome, "refused");
    }
    assert_refused(it.store.try_pin(&login(PIN, 0).pin).await, "try again in 15 min");
    assert_eq!(it.control.count("C_Login"), 2);
    it.ask().await.unwrap();
    it.store.try_pin(&login(PIN, 0).pin).await.unwrap();
}

#[tokio::test]
async fn the_last_try_is_never_spent() {
    let Some(it) = Fixture::create() else { return };
    it.control.set(&Faults { token_flags: CKF_USER_PIN_FINAL_TRY, ..Faults::default() });
    assert_refused(it.store.try_pin(&login(PIN, 0).pin).await, "one more wrong PIN");
    assert_refused(it.ask().await, "one more wrong PIN");
    assert_eq!(it.control.count("C_Login"), 0);
    it.control.set(&Faults::default());
    wait_for("a login after the reset", async || it.ask().await.is_ok()).await;
}
