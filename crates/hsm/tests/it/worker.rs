//! The worker against SoftHSM, with a token that is removed and restored.

use conclave_crypto::Secret;
use conclave_hsm::{Hsm, HsmError, HsmState, Remedy, Timing};

use crate::sandbox::{PIN, RunningHsm, block_on, fast_timing, isolated, label, wait_status};

#[test]
fn a_handle_wraps_and_unwraps() {
    isolated("worker::a_handle_wraps_and_unwraps", |sandbox| {
        // An immediate request waits for the first connection.
        let hsm = RunningHsm::start(sandbox.settings("n1"), Timing::default());
        let label = label("conclave/d/n1/1");
        block_on(async {
            let share = Secret::copy_from(b"share");
            let wrapped = hsm.wrap(label.clone(), b"aad".to_vec(), share).await.unwrap();
            let share = hsm.unwrap(label.clone(), b"aad".to_vec(), wrapped.clone()).await.unwrap();
            assert_eq!(share.expose(), b"share");
            let labels = hsm.list("conclave/".to_owned()).await.unwrap();
            assert_eq!(labels, std::slice::from_ref(&label));
            let other = hsm.unwrap(label.clone(), b"other".to_vec(), wrapped).await.unwrap_err();
            assert_eq!(other, HsmError::NotAuthentic { label: label.clone() });
            assert!(hsm.destroy(label.clone()).await.unwrap());
            assert!(!hsm.destroy(label).await.unwrap());
        });
        let status = hsm.status();
        assert_eq!(status.state, HsmState::Ready);
        assert_eq!(status.token.unwrap().label, "n1");
    });
}

#[test]
fn a_stop_lets_go_of_the_module_and_the_next_start_takes_it() {
    isolated("worker::a_stop_lets_go_of_the_module_and_the_next_start_takes_it", |sandbox| {
        for _ in 0..20 {
            let hsm = RunningHsm::start(sandbox.settings("n1"), Timing::default());
            let clone: Hsm = hsm.clone();
            block_on(hsm.list(String::new())).unwrap();
            assert!(block_on(hsm.stop()));
            assert_eq!(block_on(clone.list(String::new())), Err(HsmError::WorkerEnded));
            assert_eq!(clone.status().state, HsmState::Waiting(HsmError::WorkerEnded));
            sandbox.connector("n1").connect().unwrap();
        }
        // A disconnected worker stops too.
        sandbox.tokens.remove_tokens();
        let hsm = RunningHsm::start(sandbox.settings("n1"), Timing::default());
        wait_status(&hsm, "the token to be missed", |s| matches!(s.state, HsmState::Waiting(_)));
        assert!(block_on(hsm.stop()));
        sandbox.tokens.restore_tokens();
        sandbox.connector("n1").connect().unwrap();
    });
}

#[test]
fn a_token_taken_out_and_put_back_is_used_again() {
    isolated("worker::a_token_taken_out_and_put_back_is_used_again", |sandbox| {
        let hsm = RunningHsm::start(sandbox.settings("n1"), fast_timing());
        let label = label("conclave/d/n1/1");
        let wrap = || hsm.wrap(label.clone(), Vec::new(), Secret::copy_from(b"share"));
        let wrapped = block_on(wrap()).unwrap();
        for _ in 0..2 {
            sandbox.tokens.remove_tokens();
            let waiting = wait_status(&hsm, "the token's absence to be noticed", |status| {
                matches!(status.state, HsmState::Waiting(HsmError::TokenAbsent { .. }))
            });
            assert!(!waiting.state.needs_operator());
            assert_eq!(waiting.token.unwrap().label, "n1", "the token last seen is still named");
            let error = block_on(wrap()).unwrap_err();
            assert!(matches!(error, HsmError::NotReady { .. }), "{error}");
            assert_eq!(error.remedy(), Remedy::RetryLater);
            sandbox.tokens.restore_tokens();
            wait_status(&hsm, "the token to be used again", |s| s.state == HsmState::Ready);
            let unwrapped = hsm.unwrap(label.clone(), Vec::new(), wrapped.clone());
            assert_eq!(block_on(unwrapped).unwrap().expose(), b"share");
        }
    });
}

#[test]
fn an_hsm_that_went_away_and_came_back_is_used_again() {
    isolated("worker::an_hsm_that_went_away_and_came_back_is_used_again", |sandbox| {
        let hsm = RunningHsm::start(sandbox.settings("n1"), fast_timing());
        let label = label("conclave/d/n1/1");
        let wrapped = hsm.wrap(label.clone(), Vec::new(), Secret::copy_from(b"share"));
        let wrapped = block_on(wrapped).unwrap();
        for _ in 0..2 {
            sandbox.tokens.disconnect();
            let status = wait_status(&hsm, "the HSM to be missed", |status| {
                matches!(status.state, HsmState::Waiting(_))
            });
            assert!(!status.state.needs_operator(), "{status}");
            sandbox.tokens.reconnect();
            wait_status(&hsm, "the HSM to be used again", |s| s.state == HsmState::Ready);
            let unwrapped = hsm.unwrap(label.clone(), Vec::new(), wrapped.clone());
            assert_eq!(block_on(unwrapped).unwrap().expose(), b"share");
        }
    });
}

#[test]
fn a_request_notices_the_token_s_absence_by_itself() {
    isolated("worker::a_request_notices_the_token_s_absence_by_itself", |sandbox| {
        let mut timing = fast_timing();
        timing.probe_interval = crate::sandbox::TIMEOUT * 10;
        let hsm = RunningHsm::start(sandbox.settings("n1"), timing);
        let label = label("conclave/d/n1/1");
        let wrap = || hsm.wrap(label.clone(), Vec::new(), Secret::copy_from(b"share"));
        let wrapped = block_on(wrap()).unwrap();
        sandbox.tokens.remove_tokens();
        // The error must not be `KeyAbsent`, which tells the operator to replace the node. And
        // `wrap` must not generate a second key.
        let unwrapped = hsm.unwrap(label.clone(), Vec::new(), wrapped.clone());
        let error = block_on(unwrapped).unwrap_err();
        assert_eq!(error.remedy(), Remedy::RetryLater, "{error}");
        let error = block_on(wrap()).unwrap_err();
        assert_eq!(error.remedy(), Remedy::RetryLater, "{error}");
        sandbox.tokens.restore_tokens();
        wait_status(&hsm, "the token to be used again", |s| s.state == HsmState::Ready);
        let unwrapped = hsm.unwrap(label.clone(), Vec::new(), wrapped);
        assert_eq!(block_on(unwrapped).unwrap().expose(), b"share");
        block_on(wrap()).unwrap();
    });
}

/// A false success would leave the key of an old share in the token.
#[test]
fn a_removed_token_does_not_pass_for_an_empty_token() {
    isolated("worker::a_removed_token_does_not_pass_for_an_empty_token", |sandbox| {
        let session = sandbox.connector("n1").connect().unwrap();
        sandbox.tokens.remove_tokens();
        session.list("conclave/").unwrap_err();
        session.destroy(&label("conclave/d/n1/1")).unwrap_err();
    });
}

#[test]
fn a_token_absent_at_the_start_is_waited_for() {
    isolated("worker::a_token_absent_at_the_start_is_waited_for", |sandbox| {
        sandbox.tokens.remove_tokens();
        let hsm = RunningHsm::start(sandbox.settings("n1"), fast_timing());
        wait_status(&hsm, "the token to be missed", |status| {
            matches!(status.state, HsmState::Waiting(_)) && !status.state.needs_operator()
        });
        sandbox.tokens.restore_tokens();
        wait_status(&hsm, "the token to be found", |status| status.state == HsmState::Ready);
    });
}

#[test]
fn a_corrected_pin_is_noticed_without_a_restart() {
    isolated("worker::a_corrected_pin_is_noticed_without_a_restart", |sandbox| {
        std::fs::write(sandbox.path("pin"), "wrong").unwrap();
        let hsm = RunningHsm::start(sandbox.faulty("n1"), fast_timing());
        let status = wait_status(&hsm, "the PIN to be refused", |s| s.state.needs_operator());
        assert!(status.to_string().contains("refused the PIN"), "{status}");
        // Long enough for several more login attempts, if the worker made any.
        let calls = || sandbox.control.calls().len();
        let before = calls();
        std::thread::sleep(fast_timing().backoff_max * 3);
        assert_eq!((calls(), sandbox.control.count("C_Login")), (before, 1));
        std::fs::write(sandbox.path("pin"), PIN).unwrap();
        wait_status(&hsm, "the corrected PIN to be used", |s| s.state == HsmState::Ready);
        assert_eq!(sandbox.control.count("C_Login"), 2);
    });
}
