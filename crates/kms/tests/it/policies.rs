//! Validating, storing and returning key policies. `authorization/` tests their effect.

use crate::common::{ACCOUNT, CallResult, Service, created};
use conclave_kms::{KeyId, Request};
use conclave_proto::v1;
use conclave_store::{ChildSet, Kind, Outcome, RecordId, View};

const DENY_ALL: &str =
    r#"{"Statement": {"Effect": "Deny", "Principal": "*", "Action": "*", "Resource": "*"}}"#;

/// A policy that allows a principal every action, and lets auditors read the policy.
fn allow_all(principal: &str) -> String {
    format!(
        r#"{{"Version": "2012-10-17", "Statement": [{{"Effect": "Allow", "Action": "kms:*", "Resource": "*",
            "Principal": {{"AWS": ["arn:aws:iam::{ACCOUNT}:user/{principal}", "arn:aws:iam::{ACCOUNT}:role/auditor"]}}}}]}}"#
    )
}

fn put(key: &str, policy: &str) -> v1::PutKeyPolicyRequest {
    v1::PutKeyPolicyRequest {
        key_id: key.to_owned(),
        policy: policy.to_owned(),
        ..Default::default()
    }
}

fn bypassing(request: v1::PutKeyPolicyRequest) -> v1::PutKeyPolicyRequest {
    v1::PutKeyPolicyRequest { bypass_policy_lockout_safety_check: true, ..request }
}

fn get(service: &mut Service, key: &str) -> String {
    let request = v1::GetKeyPolicyRequest { key_id: key.to_owned(), ..Default::default() };
    let shown: v1::GetKeyPolicyResponse =
        service.call("aud", request).reply.unwrap().try_into().unwrap();
    assert_eq!(shown.policy_name, "default");
    shown.policy
}

fn record(kind: Kind, key: &str) -> RecordId {
    RecordId::new(kind, *KeyId::parse(key).unwrap().bytes())
}

/// Returns "ok" or the refusal, including refusals from parsing.
fn reason(service: &mut Service, request: v1::PutKeyPolicyRequest) -> String {
    match Request::try_from(request) {
        Err(refusal) => refusal.name().to_owned() + ": " + &refusal.message(),
        Ok(request) => {
            let caller = service.caller("ada");
            let result = service.call_as(&caller, &request).reply;
            result
                .map_or_else(|no| no.name().to_owned() + ": " + &no.message(), |_| "ok".to_owned())
        }
    }
}

#[test]
fn a_key_has_the_default_policy_until_it_has_another() {
    let mut service = Service::new();
    let key = service.key("");
    let default = get(&mut service, &key);
    assert!(default.contains(r#""Id" : "key-default-1""#));
    assert!(default.contains(&format!(r#""AWS" : "arn:aws:iam::{ACCOUNT}:root""#)));
    // The default policy is valid input, and GetKeyPolicy returns the exact text.
    for policy in [default, allow_all("ada")] {
        let result = service.call("ada", put(&key, &policy));
        assert_eq!(result.line(), "ok | PutKeyPolicy Success role:key-administrator");
        assert!(result.entry.parameters.iter().any(|it| it.name == "PolicySha256"));
        assert_eq!(get(&mut service, &key), policy);
    }
    let listed = v1::ListKeyPoliciesRequest { key_id: key.clone(), ..Default::default() };
    let listed: v1::ListKeyPoliciesResponse =
        service.call("ada", listed).reply.unwrap().try_into().unwrap();
    assert_eq!((listed.policy_names, listed.truncated), (vec!["default".to_owned()], false));
    // The policy is a single child record of the key.
    let child_set = ChildSet::new(record(Kind::Key, &key), Kind::KeyPolicy);
    assert_eq!(service.store.children(&child_set, None, 9), [record(Kind::KeyPolicy, &key)]);
}

#[test]
fn invalid_policies_are_refused() {
    let mut service = Service::new();
    let key = service.key("");
    let named = |policy_name: &str| v1::PutKeyPolicyRequest {
        policy_name: policy_name.to_owned(),
        ..put(&key, &allow_all("ada"))
    };
    let lockout = "MalformedPolicyDocumentException: The new key policy will not allow you to update \
                   the key policy in the future.";
    let foreign = allow_all("ada").replace(ACCOUNT, "000000000002");
    let of_other_key = allow_all("ada").replace(
        r#""Resource": "*""#,
        r#""Resource": "arn:aws:kms:eu:000000000001:key/01234567-89ab-4def-8123-456789abcdef""#,
    );
    for (request, expected) in [
        (put(&key, ""), "ValidationException: 1 validation error detected: Value null at 'policy'"),
        (put(&key, "{}"), "MalformedPolicyDocumentException: The policy: Statement is missing"),
        (put(&key, "no"), "MalformedPolicyDocumentException: This policy contains invalid Json"),
        (put(&key, &" ".repeat(32769)), "LimitExceededException: The policy has 32769 bytes"),
        (
            put(&key, &foreign),
            "MalformedPolicyDocumentException: Policy contains a statement with one or more invalid \
             principals. Statement[0].Principal.AWS names 'arn:aws:iam::000000000002:user/ada'",
        ),
        // Bypassing the lockout check does not bypass the account check.
        (bypassing(put(&key, &foreign)), "MalformedPolicyDocumentException: Policy contains"),
        (put(&key, &allow_all("uma")), lockout),
        (put(&key, DENY_ALL), lockout),
        (put(&key, &of_other_key), lockout),
        (named("other"), "NotFoundException: No such policy exists"),
        (named(&"n".repeat(129)), "ValidationException: 1 validation error detected"),
        (put("alias/a", &allow_all("ada")), "NotFoundException: Invalid keyId 'alias/a'"),
        (
            put("01234567-89ab-4def-8123-456789abcdef", &allow_all("ada")),
            "NotFoundException: Key 'arn:",
        ),
        (named("default"), "ok"),
        (bypassing(put(&key, DENY_ALL)), "ok"),
    ] {
        let result = reason(&mut service, request);
        assert!(result.starts_with(expected), "{result}\n{expected}");
    }
    let other = v1::GetKeyPolicyRequest { key_id: key, policy_name: "other".to_owned() };
    assert_eq!(Request::try_from(other).unwrap_err().name(), "NotFoundException");
}

/// The longest policy fits into a record and a transaction.
#[test]
fn the_longest_policy_is_kept() {
    let mut service = Service::new();
    let key = service.key("");
    let short = allow_all("ada");
    let long = short.replacen('{', &format!("{{{}", " ".repeat((32 << 10) - short.len())), 1);
    assert_eq!(long.len(), 32 << 10);
    assert!(service.call("ada", put(&key, &long)).reply.is_ok());
    assert_eq!(get(&mut service, &key), long);
}

#[test]
fn the_state_of_the_key_does_not_matter() {
    let mut service = Service::new();
    let key = service.key("");
    let mut states = Vec::new();
    states.push(service.call("ada", v1::DisableKeyRequest { key_id: key.clone() }));
    states.push(service.call("ada", put(&key, &allow_all("ada"))));
    let deletion =
        v1::ScheduleKeyDeletionRequest { key_id: key.clone(), pending_window_in_days: Some(7) };
    states.push(service.call("ada", deletion));
    states.push(service.call("ada", put(&key, &allow_all("ada"))));
    assert_eq!(
        states.iter().map(CallResult::line).collect::<Vec<_>>(),
        [
            "key Disabled v1 | DisableKey Success role:key-administrator",
            "ok | PutKeyPolicy Success role:key-administrator",
            "key PendingDeletion v1 | ScheduleKeyDeletion Success key-policy#1,role:key-administrator",
            "ok | PutKeyPolicy Success key-policy#1,role:key-administrator",
        ]
    );
    assert_eq!(get(&mut service, &key), allow_all("ada"));
}

#[test]
fn a_key_can_be_created_with_its_policy() {
    let mut service = Service::new();
    let create = |policy: &str| v1::CreateKeyRequest {
        policy: policy.to_owned(),
        description: "with a policy".to_owned(),
        ..Default::default()
    };
    let result = service.call("ada", create(&allow_all("uma")));
    assert_eq!(result.reply.unwrap_err().name(), "MalformedPolicyDocumentException");
    assert_eq!(service.store.list(Kind::Key, None, 9), []);
    assert_eq!(service.store.list(Kind::KeyPolicy, None, 9), []);
    let caller = service.caller("ada");
    let request = create(&allow_all("ada")).try_into().unwrap();
    let output = created(service.call_as(&caller, &request));
    assert_eq!(get(&mut service, &output.key_id), allow_all("ada"));
    // A retry returns the first key.
    assert_eq!(created(service.call_as(&caller, &request)), output);
    let unlocked = v1::CreateKeyRequest {
        bypass_policy_lockout_safety_check: true,
        ..create(&allow_all("uma"))
    };
    let output = created(service.call("ada", unlocked));
    assert_eq!(get(&mut service, &output.key_id), allow_all("uma"));
}

#[test]
fn of_two_policies_at_once_one_is_decided_again() {
    let mut service = Service::new();
    let key = service.key("");
    let mut plan = |policy: &str| {
        let caller = service.caller("ada");
        service.decide(&caller, &put(&key, policy).try_into().unwrap())
    };
    let (one, other) = (plan(&allow_all("ada")), plan(&allow_all("ada")));
    assert!(matches!(service.store.commit(one.body, service.now_ms), Outcome::Committed(_)));
    assert!(matches!(service.store.commit(other.body, service.now_ms), Outcome::Conflict { .. }));
}
