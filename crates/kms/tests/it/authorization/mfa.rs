//! A TOTP code works once, for one certificate and a limited time. Guessing locks the second factor.

use std::sync::{Arc, LazyLock};

use conclave_crypto::totp;
use conclave_pki::Identity;

use super::*;
use crate::common::certificates::client;
use crate::common::encrypt;

static LAPTOP: LazyLock<Arc<Identity>> = LazyLock::new(|| client("uma"));
static STOLEN: LazyLock<Arc<Identity>> = LazyLock::new(|| client("uma"));

/// Enrols uma, and returns a key that needs a code of the last five minutes, and the secret.
fn enrolled() -> (Service, String, Vec<u8>) {
    let mut service = Service::new();
    let key = service.key("");
    service.must(
        "ada",
        key_policy(
            &key,
            "Deny",
            "kms:Encrypt",
            json!({ "NumericGreaterThan": { "conclave:MfaAge": 300 } }),
        ),
    );
    let reply = service.call("uma", v1::EnrollMfaRequest { nonce: vec![1; 16] }).reply.unwrap();
    let text = v1::EnrollMfaResponse::try_from(reply).unwrap().secret;
    let digit = |c: &u8| u64::from(if c.is_ascii_digit() { c - b'2' + 26 } else { c - b'A' });
    let groups =
        text.as_bytes().chunks(8).map(|group| group.iter().fold(0, |bits, c| bits << 5 | digit(c)));
    (service, key, groups.flat_map(|bits| bits.to_be_bytes()[3..].to_vec()).collect())
}

impl Service {
    fn outcome_with(
        &mut self,
        certificate: &Arc<Identity>,
        request: impl TryInto<Request, Error = Refusal>,
    ) -> String {
        let caller = self.holder(certificate);
        let reply = self.call_as(&caller, &request.try_into().unwrap()).reply;
        reply.map_or_else(|refusal| refusal.message(), |_| "ok".to_owned())
    }

    fn code(&self, secret: &[u8]) -> v1::VerifyMfaRequest {
        v1::VerifyMfaRequest {
            code: format!("{:06}", totp::code(secret, self.now_ms / totp::STEP_MS)),
        }
    }
}

#[test]
fn a_code_works_once_for_one_certificate_and_ages() {
    let (mut service, key, secret) = enrolled();
    assert_ne!(service.outcome_with(&LAPTOP, encrypt(&key, b"x")), "ok");
    let code = service.code(&secret);
    assert_eq!(service.outcome_with(&LAPTOP, code.clone()), "ok");
    assert_eq!(service.outcome_with(&LAPTOP, encrypt(&key, b"x")), "ok");
    assert!(service.outcome_with(&STOLEN, code).contains("used already"));
    assert_ne!(service.outcome_with(&STOLEN, encrypt(&key, b"x")), "ok");
    assert_eq!(service.outcome("uma", encrypt(&key, b"x")), DENIED, "without a certificate");
    assert_eq!(
        service.outcome("uma", v1::EnrollMfaRequest { nonce: vec![2; 16] }),
        "AlreadyExistsException"
    );
    service.now_ms += 301_000;
    assert_ne!(service.outcome_with(&LAPTOP, encrypt(&key, b"x")), "ok");
}

#[test]
fn wrong_codes_lock_the_second_factor_for_doubling_times() {
    let (mut service, _, secret) = enrolled();
    for (guesses, seconds) in [(5, 30), (1, 60), (1, 120)] {
        for _ in 0..guesses {
            assert!(service.outcome_with(&STOLEN, service.code(b"guess")).contains("is wrong"));
        }
        let locked = service.outcome_with(&STOLEN, service.code(&secret));
        assert!(locked.contains(&format!("wait {seconds} s")), "{locked}");
        service.now_ms += seconds * 1000;
    }
    assert_eq!(service.outcome_with(&LAPTOP, service.code(&secret)), "ok");
}

#[test]
fn the_age_of_a_code_counts_whole_seconds_and_the_second_factor_ends_after_an_hour() {
    let too_old = json!({ "NumericGreaterThan": { "conclave:MfaAge": 300 } });
    let absent = json!({ "Bool": { "aws:MultiFactorAuthPresent": false } });
    for (condition, last_ms) in [(too_old, 300_999), (absent, 3_599_999)] {
        let (mut service, key, secret) = enrolled();
        service.must("ada", key_policy(&key, "Deny", "kms:Encrypt", condition));
        assert_eq!(service.outcome_with(&LAPTOP, service.code(&secret)), "ok");
        service.now_ms += last_ms;
        assert_eq!(service.outcome_with(&LAPTOP, encrypt(&key, b"x")), "ok");
        service.now_ms += 1;
        assert!(service.outcome_with(&LAPTOP, encrypt(&key, b"x")).contains("explicit deny"));
    }
}
