//! A denial names its cause and the next step, and reveals nothing that the caller has not named.

use conclave_store::Kind;

use super::*;
use crate::common::{caller, encrypt, tags};

fn always() -> Value {
    json!({ "Null": { "aws:username": false } })
}

impl Service {
    #[track_caller]
    fn denial(&mut self, name: &str, request: impl TryInto<Request, Error = Refusal>) -> String {
        let refusal = self.call(name, request).reply.unwrap_err();
        assert_eq!(refusal.name(), DENIED);
        refusal.message()
    }
}

#[test]
fn each_cause_has_its_own_advice() {
    let mut service = Service::new();
    let key = service.key("");
    service.add_holder("banned", json!({ "Effect": "Deny", "Action": "*", "Resource": "*" }));
    service.must("olga", v1::DeletePrincipalRequest { name: "ivy".into() });
    let emergency = v1::RequestRoleRequest {
        role: "auditor".into(),
        duration_seconds: 60,
        reason: "why".into(),
    };
    let tagging = v1::TagResourceRequest { key_id: key.clone(), tags: tags(&[("a", "b")]) };
    for (message, advice) in [
        (service.denial("uma", tagging), "because a role is missing"),
        (service.denial("nobody", encrypt(&key, b"x")), "`conclave principal create nobody "),
        (service.denial("ivy", encrypt(&key, b"x")), "was removed. The name stays taken"),
        (service.denial("banned", encrypt(&key, b"x")), "an explicit deny in an identity policy"),
        (service.denial("uma", v1::CreateKeyRequest::default()), "because a role is missing"),
        (service.denial("uma", emergency), "because the domain has too few approvers"),
    ] {
        assert!(message.contains(advice), "{message}");
    }
}

/// An auditor may paste the command into a shell.
#[test]
fn the_command_for_the_auditor_repeats_only_a_plain_request_id() {
    let mut service = Service::new();
    service.add_principal("idle", &[]);
    let request = v1::CreateKeyRequest::default().try_into().unwrap();
    for (id, shown) in [("a-1", "a-1"), ("--all", "REQUEST-ID"), ("a;b", "REQUEST-ID")] {
        let message = service.call_as(&caller("idle", id), &request).reply.unwrap_err().message();
        assert!(message.contains(&format!("`conclave policy explain {shown}`")), "{message}");
    }
}

#[test]
fn a_denial_does_not_reveal_the_key_of_an_alias() {
    let mut service = Service::new();
    let key = service.key("alias/a");
    service.must("ada", key_policy(&key, "Deny", "kms:DeleteAlias", always()));
    let message = service.denial("ada", v1::DeleteAliasRequest { alias_name: "alias/a".into() });
    assert!(message.contains("the key of alias/a") && !message.contains(&key), "{message}");
}

#[test]
fn a_denial_does_not_reveal_the_owner_of_an_access_key() {
    let mut service = Service::new();
    let request = v1::CreateAccessKeyRequest { nonce: vec![1; 16], for_xks: false };
    let created: v1::CreateAccessKeyResponse = service.call("uma", request).response();
    let id = created.access_key_id;
    let message = service.denial("ada", v1::DeleteAccessKeyRequest { access_key_id: id.clone() });
    assert!(message.contains(&id) && !message.contains("uma"), "{message}");
}

#[test]
fn beside_a_deny_the_auditor_sees_a_missing_allow_unless_a_grant_replaces_it() {
    let mut service = Service::new();
    let key = service.key("");
    service.must("ada", key_policy(&key, "Deny", "kms:Encrypt", always()));
    let grant = v1::CreateGrantRequest {
        key_id: key.clone(),
        grantee_principal: "ivy".into(),
        operations: strings(&["Encrypt"]),
        ..Default::default()
    };
    service.must("ada", grant);
    for (name, lacks_allow) in [("aud", true), ("ivy", false)] {
        let text = service.call(name, encrypt(&key, b"x")).entry.checks.remove(0).explanation;
        assert!(text.contains("The key policy denies"), "{text}");
        assert_eq!(text.contains("No identity policy allows"), lacks_allow, "{text}");
    }
}

/// Otherwise every denial would pay for a statement, and for a search for the number of approvals.
#[test]
fn a_denial_reads_an_approval_request_only_if_a_policy_counts_approvals() {
    let mut service = Service::new();
    let key = service.key("");
    let counting = json!({ "NumericLessThan": { "conclave:Approvals": 1 } });
    for (condition, expected) in [(always(), false), (counting, true)] {
        service.must("ada", key_policy(&key, "Deny", "kms:Encrypt", condition));
        let caller = service.caller("uma");
        let plan = service.decide(&caller, &encrypt(&key, b"x").try_into().unwrap());
        assert_eq!(plan.reply.unwrap_err().name(), DENIED);
        assert_eq!(plan.body.guards.keys().any(|it| it.kind() == Kind::Approval), expected);
    }
}
