//! The texts of policies and the results in audit entries, and the events that follow from them.

use std::collections::BTreeSet;

use conclave_audit::ChainFields;
use conclave_audit::annotation::{find_policy_text, is_annotation, policy_digest};
use conclave_audit::event::{EventSource, Shape};
use conclave_audit::export::DecryptedEntry;
use conclave_kms::{Action, Caller, Request};
use conclave_proto::audit::Entry;
use conclave_proto::v1;
use serde_json::{Value, json};

use crate::common::{ACCOUNT, NOW_MS, Service, created, encrypt, pairs, tags};

const REPLACED: &str = "Result.ReplacedPolicySha256";

/// A policy of about `padding` bytes that allows everything.
fn key_policy(sid: &str, padding: usize) -> String {
    let statement = json!({ "Sid": sid, "Effect": "Allow", "Principal": "*", "Action": "kms:*", "Resource": "*" });
    json!({ "Statement": statement }).to_string() + &" ".repeat(padding)
}

fn role_policy(action: &str) -> String {
    json!({ "Statement": { "Effect": "Allow", "Action": action, "Resource": "*" } }).to_string()
}

fn put(key: &str, policy: &str) -> v1::PutKeyPolicyRequest {
    v1::PutKeyPolicyRequest { key_id: key.into(), policy: policy.into(), ..Default::default() }
}

/// The text of the policy whose digest is the parameter `name`.
pub(crate) fn policy_text(entry: &Entry, name: &str) -> Option<String> {
    let digest = &entry.parameters.iter().find(|pair| pair.name == name).unwrap().value;
    let text = find_policy_text(entry, digest)?;
    assert_eq!(policy_digest(text), *digest);
    Some(text.to_owned())
}

pub(crate) fn event(entry: Entry) -> Value {
    let (origin, account) = ("conclave/test/eu".to_owned(), ACCOUNT.to_owned());
    let source = EventSource { origin, account, shape: Shape::CloudTrail };
    let data = ChainFields {
        time_ms: entry.time_ms,
        session: 1,
        sequence: 1,
        log_index: 1,
        position: 0,
        key: 1,
        commitment: [0; 32],
        ciphertext_sha256: [0; 32],
    };
    let decrypted = DecryptedEntry { index: 0, data, entry, salt: [0; 32], hash: [0; 32] };
    serde_json::from_str(&source.encode(&decrypted, &[0; 32])).unwrap()
}

#[test]
fn each_key_policy_is_in_the_entries_that_begin_and_end_its_use() {
    let mut service = Service::new();
    let creation = service.call("ada", v1::CreateKeyRequest::default());
    let default = policy_text(&creation.entry, "Result.PolicySha256").unwrap();
    let key = created(creation).key_id;
    let request = v1::GetKeyPolicyRequest { key_id: key.clone(), ..Default::default() };
    let shown = v1::GetKeyPolicyResponse::try_from(service.call("aud", request).reply.unwrap());
    assert_eq!(shown.unwrap().policy, default);

    let mut in_force = default;
    for policy in [key_policy("A", 0), key_policy("A", 0), key_policy("B", 32_000)] {
        let entry = service.call("ada", put(&key, &policy)).entry;
        assert_eq!(policy_text(&entry, REPLACED), Some(in_force));
        assert_eq!(policy_text(&entry, "PolicySha256").as_ref(), Some(&policy));
        assert_eq!(event(entry)["requestParameters"]["policy"], policy);
        in_force = policy;
    }

    let request = v1::ScheduleKeyDeletionRequest { key_id: key, pending_window_in_days: Some(7) };
    let scheduled = event(service.call("ada", request).entry);
    let expected = json!({
        "keyId": scheduled["resources"][0]["ARN"],
        "keyState": "PendingDeletion",
        "deletionDate": "Nov 21, 2023 10:13:20 PM",
        "pendingWindowInDays": 7,
    });
    assert_eq!(scheduled["responseElements"], expected);
    service.now_ms = NOW_MS + 8 * 86_400_000;
    let destruction = service.run_due_actions(service.now_ms).remove(0).entry;
    assert_eq!(policy_text(&destruction, REPLACED), Some(in_force));
    assert_eq!(event(destruction)["eventName"], "DeleteKey");
}

#[test]
fn each_policy_of_a_role_is_in_the_entries_that_begin_and_end_its_use() {
    let mut service = Service::new();
    let [a, b, c, new_a] =
        ["kms:Sign", "kms:Verify", "kms:Encrypt", "kms:Decrypt"].map(role_policy);
    let policies = pairs(&[("a", &a), ("b", &b), ("c", &c)]);
    let request = v1::CreateRoleRequest { name: "r".into(), policies, ..Default::default() };
    assert_eq!(
        policy_text(&service.call("olga", request).entry, "PolicySha256.b").as_ref(),
        Some(&b)
    );

    let (attach, detach) = (pairs(&[("a", &new_a)]), vec!["b".to_owned()]);
    let request = v1::UpdateRoleRequest { name: "r".into(), attach, detach, ..Default::default() };
    let update = service.call("olga", request).entry;
    assert_eq!(policy_text(&update, "PolicySha256.a").as_ref(), Some(&new_a));
    assert_eq!(policy_text(&update, &format!("{REPLACED}.a")), Some(a));
    assert_eq!(policy_text(&update, &format!("{REPLACED}.b")), Some(b));
    assert_eq!(find_policy_text(&update, &policy_digest(&c)), None);

    let deletion = service.call("olga", v1::DeleteRoleRequest { name: "r".into() }).entry;
    assert_eq!(policy_text(&deletion, &format!("{REPLACED}.a")), Some(new_a));
    assert_eq!(policy_text(&deletion, &format!("{REPLACED}.c")), Some(c));
}

#[test]
fn a_failed_request_adds_no_text_to_the_log() {
    let mut service = Service::new();
    let key = service.key("");
    let lockout = key_policy("A", 30_000).replace("Allow", "Deny");
    for principal in ["nobody", "uma", "ada"] {
        let result = service.call(principal, put(&key, &lockout));
        assert!(result.reply.is_err() && !result.entry.parameters.iter().any(is_annotation));
        assert_eq!(policy_text(&result.entry, "PolicySha256"), None);
    }
}

#[test]
fn a_policy_without_room_in_its_first_entry_is_in_its_last_entry() {
    let mut service = Service::new();
    let (names, value): (Vec<_>, _) = ((0..50).map(|n| n.to_string()).collect(), "é".repeat(256));
    let many: Vec<_> = names.iter().map(|name| (name.as_str(), value.as_str())).collect();
    let policy = key_policy("A", 32_000);
    let request = v1::CreateKeyRequest {
        description: "d".repeat(8192),
        tags: tags(&many),
        policy: policy.clone(),
        ..Default::default()
    };
    let creation = service.call("ada", request);
    assert_eq!(policy_text(&creation.entry, "PolicySha256"), None);
    let key = created(creation).key_id;
    let replacement = service.call("ada", put(&key, &key_policy("B", 0))).entry;
    assert_eq!(policy_text(&replacement, REPLACED), Some(policy));
}

#[test]
fn only_a_change_records_the_user_agent() {
    let mut service = Service::new();
    let key = service.key("");
    let mut call = |principal, request: Request| {
        let caller = Caller { user_agent: Some("Boto3/1.34".into()), ..service.caller(principal) };
        service.call_as(&caller, &request).entry
    };
    let encryption = call("uma", encrypt(&key, b"x").try_into().unwrap());
    assert!(!encryption.parameters.iter().any(is_annotation));
    assert_eq!(event(encryption)["userAgent"], "unknown");
    for principal in ["uma", "ada"] {
        let disable = v1::DisableKeyRequest { key_id: key.clone() };
        assert_eq!(event(call(principal, disable.try_into().unwrap()))["userAgent"], "Boto3/1.34");
    }
}

#[test]
fn the_event_of_a_grant_has_its_id_and_its_constraints() {
    let mut service = Service::new();
    let encryption_context_equals = pairs(&[("Tenant", "7")]);
    let request = v1::CreateGrantRequest {
        key_id: service.key(""),
        grantee_principal: "uma".into(),
        operations: vec!["Encrypt".into(), "Decrypt".into()],
        constraints: Some(v1::GrantConstraints { encryption_context_equals, ..Default::default() }),
        ..Default::default()
    };
    let result = service.call("ada", request);
    let grant = v1::CreateGrantResponse::try_from(result.reply.unwrap()).unwrap();
    let event = event(result.entry);
    assert_eq!(event["responseElements"]["grantId"], grant.grant_id);
    let expected = json!({
        "keyId": event["resources"][0]["ARN"],
        "granteePrincipal": "uma",
        "operations": ["Decrypt", "Encrypt"],
        "constraints": { "encryptionContextEquals": { "Tenant": "7" } },
    });
    assert_eq!(event["requestParameters"], expected);
}

/// The audit crate lies below the table of operations, and so knows the reads by their names.
#[test]
fn no_mutation_is_read_only_and_every_use_of_a_key_is() {
    macro_rules! rows {
        (procedures $steps:tt operations { $(
            $(#[$doc:meta])* $prefix:ident $name:ident: $kind:ident $(($parser:path))?,
            scope $scope:ident, roles $roles:tt $(, $flag:ident $($value:literal)? $($feature:ident)?)*;
        )* }) => { [$((Action::$name, stringify!($kind), stringify!($($flag)*))),*] };
    }
    let mut changing_reads = BTreeSet::new();
    for (action, kind, flags) in conclave_kms::operation_table!(rows) {
        let entry = Entry { action: action.name().to_owned(), ..Entry::default() };
        let is_read_only = event(entry)["readOnly"] == true;
        assert!(!(kind == "write" && is_read_only), "{action:?}");
        // The only mutation that also uses a key.
        let is_mere_use = flags.contains("key_use") && action != Action::CreateStoredKey;
        assert!(is_read_only || !is_mere_use, "{action:?}");
        changing_reads
            .extend((matches!(kind, "read" | "list") && !is_read_only).then(|| action.name()));
    }
    let about_credentials = [
        "CreateEnrolmentToken",
        "CreateIssuingCa",
        "EnrolClient",
        "IssueCertificate",
        "RenewCertificate",
        "RequestTrustPlan",
        "RevokeCertificate",
    ];
    assert_eq!(changing_reads, about_credentials.into());
}
