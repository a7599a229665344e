//! A token that crashes, hangs or disappears.

use conclave_hsm_faults::control::Faults;
use conclave_kms::key_stores::DeviceError;
use futures::FutureExt;

use crate::fixture::{Fixture, PIN, label, login, wait_for};

const CKR_DEVICE_REMOVED: u64 = 0x32;
const CKR_USER_NOT_LOGGED_IN: u64 = 0x101;

#[track_caller]
fn assert_failed(outcome: Result<(), DeviceError>, cause: &str) {
    let is_expected = matches!(&outcome, Err(DeviceError::Failed(text)) if text.contains(cause));
    assert!(is_expected, "{outcome:?}");
}

#[tokio::test]
async fn a_crash_or_a_lost_login_ends_only_that_process() {
    let Some(it) = Fixture::create() else { return };
    for (faults, cause) in [
        (Faults { crash: true, ..Faults::on("C_Sign") }, "has ended"),
        (Faults { fail_always: Some(CKR_DEVICE_REMOVED), ..Faults::on("C_Sign") }, "REMOVED"),
        (Faults { fail_always: Some(CKR_USER_NOT_LOGGED_IN), ..Faults::on("C_Sign") }, "LOGGED_IN"),
    ] {
        it.ask().await.unwrap();
        let started = it.started().len();
        it.control.set(&faults);
        assert_failed(it.ask().await, cause);
        it.control.set(&Faults::default());
        wait_for("a new process", async || it.ask().await.is_ok()).await;
        assert!(it.started().len() > started);
        wait_for("no zombie", async || it.existing() == 1).await;
    }
}

#[tokio::test]
async fn a_token_that_keeps_hanging_makes_only_the_first_call_wait() {
    let Some(it) = Fixture::create() else { return };
    it.ask().await.unwrap();
    it.control.set(&Faults { hang: true, ..Faults::on("C_Sign") });
    assert_failed(it.ask().await, "has not answered");
    let signs = it.control.count("C_Sign");
    wait_for("a new process that hangs too", async || {
        let has_hung = it.control.count("C_Sign") > signs;
        assert_failed(it.ask().now_or_never().expect("the call does not wait"), "");
        has_hung
    })
    .await;
    it.control.set(&Faults::default());
    wait_for("the recovery", async || it.ask().await.is_ok()).await;
    assert_eq!(it.existing(), 1);
}

#[tokio::test]
async fn a_stop_fails_a_hanging_call_and_ends_its_process() {
    let Some(it) = Fixture::create() else { return };
    it.ask().await.unwrap();
    let signs = it.control.count("C_Sign");
    it.control.set(&Faults { hang_once: true, ..Faults::on("C_Sign") });
    let stop = async {
        wait_for("the hang", async || it.control.count("C_Sign") > signs).await;
        it.store.stop();
    };
    assert_failed(tokio::join!(it.ask(), stop).0, "stopped");
    wait_for("no process", async || it.existing() == 0).await;
    assert_eq!(it.started().len(), 1);
}

#[tokio::test]
async fn an_absent_token_names_the_section_and_a_probe_sees_its_return() {
    let Some(it) = Fixture::create() else { return };
    it.tokens.remove_tokens();
    assert_failed(it.ask().await, "check key_stores.main against");
    it.tokens.restore_tokens();
    let probe = async || it.store.probe(&login(PIN, 1), &[label("main.default")]).await;
    // The first probe may join an attempt that began before the return.
    assert!(probe().await.is_ok() || probe().await.is_ok());
    it.ask().await.unwrap();
}

#[tokio::test]
async fn a_probe_replaces_a_process_that_has_seen_its_token_go() {
    let Some(it) = Fixture::create() else { return };
    let probe = async || it.store.probe(&login(PIN, 1), &[label("main.default")]).await;
    it.ask().await.unwrap();
    it.tokens.remove_tokens();
    assert!(!probe().await.is_ok_and(|found| found.objects[0].is_ok()));
    it.tokens.restore_tokens();
    wait_for("the object", async || probe().await.is_ok_and(|found| found.objects[0].is_ok()))
        .await;
    wait_for("a use", async || it.ask().await.is_ok()).await;
}
