//! Limits on uses, alerts, and the caller's reason.

use conclave_audit::alerts::alerts_of;
use conclave_audit::parameters::parameter;
use conclave_kms::Caller;
use conclave_proto::{Feature, RefusalCause};
use conclave_store::{FailedGuard, Outcome};

use super::identity::trust;
use super::*;
use crate::common::approvals::{Signer, approval_id};
use crate::common::{CallResult, decrypt, encrypt};

const MINUTE_MS: u64 = 60_000;

fn allow_all() -> Value {
    json!({ "Effect": "Allow", "Action": "kms:*", "Resource": "*" })
}

fn at_least(uses: u32) -> Value {
    json!({ "NumericGreaterThanEquals": { "conclave:UsesInHour": uses } })
}

fn limit(sid: &str, effect: &str, uses: u32) -> Value {
    json!({ "Sid": sid, "Effect": effect, "Action": "*", "Resource": "*", "Condition": at_least(uses) })
}

/// A key, and the principal `app` with a role that allows everything, and has these statements.
fn with_role(statements: &[Value]) -> (Service, String) {
    let mut service = Service::new();
    let key = service.key("");
    service.add_holder("app", json!([&[allow_all()], statements].concat()));
    (service, key)
}

fn update_role(name: &str, statements: &[Value]) -> v1::UpdateRoleRequest {
    let text = document(json!([&[allow_all()], statements].concat()));
    let attach = [("p".to_owned(), text)].into();
    v1::UpdateRoleRequest { name: name.to_owned(), attach, ..Default::default() }
}

fn re_encrypt(ciphertext: &[u8], key: &str) -> v1::ReEncryptRequest {
    let (ciphertext_blob, destination_key_id) = (ciphertext.to_vec(), key.to_owned());
    v1::ReEncryptRequest { ciphertext_blob, destination_key_id, ..Default::default() }
}

fn alerts(result: &CallResult) -> Vec<&str> {
    alerts_of(&result.entry).collect()
}

impl Service {
    /// How many of ten Encrypts succeed. The others must be denied by a limit.
    fn allowance(&mut self, principal: &str, key: &str) -> usize {
        let refusals = (0..10).filter_map(|_| self.call(principal, encrypt(key, b"a")).reply.err());
        10 - refusals.map(|it| assert_eq!(it.cause(), Some(RefusalCause::UseLimit), "{it}")).count()
    }
}

#[test]
fn a_role_counts_each_holder_and_a_key_counts_all_callers() {
    let (mut service, key) = with_role(&[limit("Bulk", "Deny", 3)]);
    service.add_principal("twin", &["app"]);
    assert_eq!(["app", "twin", "uma"].map(|name| service.allowance(name, &key)), [3, 3, 10]);

    let denied = service.call("app", encrypt(&key, b"a"));
    assert_eq!(alerts(&denied), ["role:app/p#Bulk"]);
    assert_eq!(denied.entry.decided_by, ["role:app/p#Bulk"]);
    let check = &denied.entry.checks[0];
    assert!(check.explanation.contains("allows 3 uses in an hour, and 3 count"), "{check:?}");
    assert!(check.values.iter().any(|it| it.key.ends_with("#Bulk") && it.values == ["3"]));
    assert!(!denied.reply.unwrap_err().message().contains("Bulk"));

    service.now_ms += 65 * MINUTE_MS;
    service.must("ada", key_policy(&key, "Deny", "kms:*", at_least(5)));
    assert_eq!(["app", "uma", "twin"].map(|name| service.allowance(name, &key)), [3, 2, 0]);
    service.must("ada", key_policy(&key, "Deny", "kms:*", at_least(6)));
    assert_eq!(service.allowance("twin", &key), 1);
}

#[test]
fn all_sessions_of_a_role_share_one_count() {
    let (mut service, key) = with_role(&[limit("Bulk", "Deny", 2)]);
    service.put_issuer("k8s", &[1]);
    service.add_trust("app", trust("pod:*"));
    let successes = ["pod:a", "pod:b", "pod:c"].map(|subject| {
        let token = service.log_in("app", subject);
        let caller = service.session_caller(&token).unwrap();
        service.call_as(&caller, &encrypt(&key, b"a").try_into().unwrap()).reply.is_ok()
    });
    assert_eq!(successes, [true, true, false]);
    for (name, uses) in [("role/app", 2), ("app", 0)] {
        let request =
            v1::ListPrincipalsRequest { limits_of: name.to_owned(), ..Default::default() };
        let v1::ListPrincipalsResponse { limits, .. } = service.call("aud", request).response();
        assert!(
            matches!(&limits[..], [only] if (only.uses, only.uses_max) == (uses, 2)),
            "{limits:?}"
        );
    }
}

#[test]
fn a_request_counts_once_and_only_if_it_succeeds() {
    let (mut service, key) = with_role(&[limit("Bulk", "Deny", 5)]);
    let (other, ciphertext) = (service.key(""), service.encrypt(&key, b"a"));
    let dry_run = v1::EncryptRequest { dry_run: true, ..encrypt(&key, b"a") };
    assert_eq!(service.outcome("app", dry_run), "DryRunOperationException");
    let damaged = [&ciphertext[..], &[0]].concat();
    assert_eq!(service.outcome("app", decrypt(&damaged)), "InvalidCiphertextException");
    service.must("app", v1::DescribeKeyRequest { key_id: key.clone(), ..Default::default() });
    service.must("app", re_encrypt(&ciphertext, &other));
    assert_eq!(service.allowance("app", &key), 4);
}

#[test]
fn a_count_survives_a_new_number_and_a_new_neighbour_but_not_a_new_sid() {
    let (mut service, key) = with_role(&[limit("Bulk", "Deny", 3)]);
    assert_eq!(service.allowance("app", &key), 3);
    service.must("olga", update_role("app", &[limit("New", "Alert", 1), limit("Bulk", "Deny", 5)]));
    assert_eq!(service.allowance("app", &key), 2);
    for number in 0..20 {
        service.must("olga", update_role("app", &[limit(&format!("L{number}"), "Deny", 1)]));
        assert_eq!(service.allowance("app", &key), 1);
    }
    assert_eq!(service.store.state().counters(), 1);

    let mut second = update_role("app", &["a", "b", "c", "d"].map(|sid| limit(sid, "Deny", 1)));
    second.attach = second.attach.into_values().map(|it| ("q".to_owned(), it)).collect();
    assert_eq!(service.outcome("olga", second), "MalformedPolicyDocumentException");
}

#[test]
fn a_stale_decision_conflicts_at_the_number_of_a_limit_or_an_alert() {
    for effect in ["Deny", "Alert"] {
        let (mut service, key) = with_role(&[limit("Bulk", effect, 1)]);
        let (caller, request) = (service.caller("app"), encrypt(&key, b"a").try_into().unwrap());
        let stale = service.decide(&caller, &request);
        assert!(stale.reply.is_ok() && stale.alerted_accounts.is_empty());
        service.must("app", encrypt(&key, b"a"));
        let outcome = service.store.commit(stale.body, service.now_ms);
        assert!(matches!(outcome, Outcome::Conflict { on: Some(FailedGuard::UsesBelow(_)), .. }));
        let again = service.decide(&caller, &request);
        assert_eq!(again.reply.is_ok(), effect == "Alert");
        assert_eq!(again.alerted_accounts, [ACCOUNT]);
    }
}

#[test]
fn a_request_without_a_limit_has_no_counter() {
    let (mut service, key) = with_role(&[limit("Bulk", "Deny", 1)]);
    let caller = service.caller("uma");
    let plan = service.decide(&caller, &encrypt(&key, b"a").try_into().unwrap());
    assert!(plan.body.use_limits.is_empty() && plan.body.counted.is_empty());
}

#[test]
fn a_limit_binds_a_grant() {
    let mut service = Service::new();
    let key = service.key("");
    service.add_holder("app", limit("Bulk", "Deny", 2));
    let (key_id, grantee_principal) = (key.clone(), user("app"));
    let operations = strings(&["Encrypt"]);
    service.must(
        "ada",
        v1::CreateGrantRequest { key_id, grantee_principal, operations, ..Default::default() },
    );
    assert_eq!(service.allowance("app", &key), 2);
}

#[test]
fn with_approvals_in_its_condition_a_limit_asks_a_colleague() {
    let mut statement = limit("Bulk", "Deny", 1);
    statement["Condition"]["NumericLessThan"] = json!({ "conclave:Approvals": 1 });
    let (mut service, key) = with_role(&[statement]);
    service.must(
        "olga",
        settings(|it| (it.approvers, it.approval_threshold) = (strings(&["aud"]), 1)),
    );
    service.must("app", encrypt(&key, b"a"));
    let id = approval_id(service.call("app", encrypt(&key, b"a")));
    service.sign_approval(&Signer::new("aud"), &id);
    assert_eq!(service.allowance("app", &key), 1);
}

#[test]
fn more_limits_than_guards_are_refused_but_alerts_never_are() {
    for (effect, is_allowed) in [("Deny", false), ("Alert", true)] {
        let mut service = Service::new();
        let key = service.key("");
        let names: Vec<_> = (0..16).map(|number| format!("r{number}")).collect();
        for name in &names {
            let limits = ["a", "b", "c", "d"].map(|sid| limit(sid, effect, 1));
            service.add_holder(name, json!([&[allow_all()], &limits[..]].concat()));
        }
        service.add_principal("app", &Vec::from_iter(names.iter().map(String::as_str)));
        let reply = service.call("app", encrypt(&key, b"a")).reply;
        assert_eq!(reply.is_ok(), is_allowed);
        assert!(reply.err().is_none_or(|it| it.message().contains("limits on uses match")));
        assert_eq!(service.store.state().counters(), if is_allowed { 64 } else { 0 });
    }
}

#[test]
fn the_largest_request_cannot_push_its_alert_out_of_the_entry() {
    let mut service = Service::new();
    let key = service.key("");
    let ciphertext = service.encrypt(&key, b"a");
    service.must(
        "ada",
        key_policy(
            &key,
            "Alert",
            "kms:ReEncrypt*",
            json!({ "Bool": { "aws:SecureTransport": true } }),
        ),
    );
    let request = v1::ReEncryptRequest {
        source_key_id: key.clone(),
        destination_encryption_context: (0..250).map(|n| (n.to_string(), String::new())).collect(),
        ..re_encrypt(&ciphertext, &key)
    };
    let proxy_address = Some("192.0.2.7:4711".parse().unwrap());
    let caller = Caller { proxy_address, reason: "why".parse().ok(), ..service.caller("uma") };
    let result = service.call_as(&caller, &request.try_into().unwrap());
    assert!(result.reply.is_ok());
    assert_eq!(alerts(&result), ["key-policy#Rule"]);
}

#[test]
fn the_reason_is_in_the_entry_of_a_use_and_of_a_denial() {
    let mut service = Service::new();
    let key = service.key("");
    for name in ["uma", "aud"] {
        let caller = Caller { reason: "INC-7".parse().ok(), ..service.caller(name) };
        let result = service.call_as(&caller, &encrypt(&key, b"a").try_into().unwrap());
        assert_eq!(parameter(&result.entry, "CallerReason"), Some("INC-7"));
    }
}

#[test]
fn limits_alerts_and_suspensions_need_their_feature_level() {
    let mut service = Service::before(Feature::UseLimits);
    let key = service.key("");
    service.add_holder("app", allow_all());
    let always = json!({ "Bool": { "aws:SecureTransport": true } });
    let mut requests: Vec<(&str, Request)> = Vec::new();
    for (effect, condition) in [("Deny", at_least(1)), ("Alert", always)] {
        let put = key_policy(&key, effect, "kms:Decrypt", condition.clone());
        let create = v1::CreateKeyRequest { policy: put.policy.clone(), ..Default::default() };
        let mut statement = limit("L", effect, 1);
        statement["Condition"] = condition;
        let update = update_role("app", &[statement]);
        let policies = update.attach.clone();
        let role =
            v1::CreateRoleRequest { name: effect.to_lowercase(), policies, ..Default::default() };
        requests.extend([("ada", put.try_into().unwrap()), ("ada", create.try_into().unwrap())]);
        requests.extend([("olga", update.try_into().unwrap()), ("olga", role.try_into().unwrap())]);
    }
    requests.push(("olga", super::suspension::suspend("uma").try_into().unwrap()));
    for (name, request) in &requests {
        let caller = service.caller(name);
        let plan = service.decide(&caller, request);
        let message = plan.reply.unwrap_err().message();
        assert!(
            message.contains("needs feature level 26") && plan.body.writes.is_empty(),
            "{message}"
        );
    }
    service.raise_to(Feature::UseLimits.level());
    for (name, request) in &requests {
        let caller = service.caller(name);
        service.call_as(&caller, request).reply.unwrap();
    }
}
