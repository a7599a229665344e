//! An approval is for one exact request, works once, expires, and is void after a change.

use conclave_crypto::sha256;
use conclave_kms::access::{BuiltInRole, verify_approval};
use conclave_kms::{AdminAction, AdminStep, Caller};
use conclave_proto::audit::ApprovalStatement;
use conclave_store::Outcome;
use prost::Message;

use super::*;
use crate::common::approvals::{Signer, approval_id};
use crate::common::{CallResult, decrypt, encrypt};

/// A domain with three approvers and a key whose Decrypt needs two approvals, and a ciphertext.
fn with_approvers() -> (Service, String, v1::DecryptRequest) {
    let mut service = Service::with_default_settings();
    let key = service.key("");
    service.add_principal("amy", &[]);
    service.add_principal("bob", &[]);
    service.must("olga", approvers(0, &["amy", "bob", "uma"], 2));
    service.must("ada", needs_approvals(&key));
    let request = decrypt(&service.encrypt(&key, b"secret"));
    (service, key, request)
}

fn approvers(version: u64, names: &[&str], threshold: u32) -> v1::PutAccessSettingsRequest {
    settings(|it| {
        (it.version, it.approvers, it.approval_threshold) = (version, strings(names), threshold)
    })
}

fn needs_approvals(key: &str) -> v1::PutKeyPolicyRequest {
    key_policy(
        key,
        "Deny",
        "kms:Decrypt",
        json!({ "NumericLessThan": { "conclave:Approvals": 2 } }),
    )
}

impl Service {
    fn approval(&mut self, denial: CallResult) -> v1::ApprovalRequestInfo {
        self.show_approval("amy", &approval_id(denial)).unwrap()
    }

    fn approve(&mut self, approver: &str, open: &v1::ApprovalRequestInfo) -> Result<(), Refusal> {
        let signer = Signer::new(approver);
        self.call_with(&signer.certificate, signer.sign(open)).reply.map(drop)
    }

    /// Sends a request that lacks approvals, and lets amy and bob approve.
    fn get_approved(
        &mut self,
        principal: &str,
        request: impl TryInto<Request, Error = Refusal>,
    ) -> v1::ApprovalRequestInfo {
        let denial = self.call(principal, request);
        let open = self.approval(denial);
        self.approve("amy", &open).unwrap();
        self.approve("bob", &open).unwrap();
        open
    }
}

#[test]
fn a_signature_ends_with_its_certificate() {
    let (mut service, _, request) = with_approvers();
    let id = service.get_approved("uma", request.clone()).id;
    let listed = service.call("aud", v1::ListCertificatesRequest::default()).reply.unwrap();
    let v1::CertificateInfo { name, serial, .. } =
        v1::ListCertificatesResponse::try_from(listed).unwrap().certificates.remove(0);
    service.must("olga", v1::RevokeCertificateRequest { name, serial, ..Default::default() });
    let message = service.call("uma", request).reply.unwrap_err().message();
    assert!(message.contains("has 1 of 2 approvals"), "{message}");
    let shown = service.show_approval("uma", &id).unwrap();
    assert!(shown.approved_by.len() == 1 && shown.needed == 2, "{shown:?}");
}

#[test]
fn two_other_approvers_allow_the_exact_request_once() {
    let (mut service, key, request) = with_approvers();
    let denial = service.call("uma", request.clone());
    let open = service.approval(denial);
    assert_eq!(open.needed, 2);
    assert_eq!(service.approve("uma", &open).unwrap_err().name(), DENIED, "the requester");
    assert_eq!(service.approve("olga", &open).unwrap_err().name(), DENIED, "not an approver");
    service.approve("amy", &open).unwrap();
    service.approve("amy", &open).unwrap();
    let message = service.call("uma", request.clone()).reply.unwrap_err().message();
    assert!(message.contains("has 1 of 2 approvals"), "{message}");
    service.approve("bob", &open).unwrap();

    let other_ciphertext = decrypt(&service.encrypt(&key, b"secret"));
    assert_eq!(service.outcome("uma", other_ciphertext), DENIED);
    service.add_principal("ulf", &["key-user"]);
    assert_eq!(service.outcome("ulf", request.clone()), DENIED);

    let caller = service.caller("uma");
    let concurrent = service.decide(&caller, &request.clone().try_into().unwrap());
    let used = service.call("uma", request.clone());
    assert!(used.reply.is_ok() && concurrent.reply.is_ok());
    let kept = used.entry.approval.unwrap();
    assert_eq!(kept.signatures.iter().filter(|it| verify_approval(&kept.statement, it)).count(), 2);
    assert!(matches!(
        service.store.commit(concurrent.body, service.now_ms),
        Outcome::Conflict { .. }
    ));
    assert_eq!(service.outcome("uma", request), DENIED);
    assert_eq!(
        service.approve("amy", &open).unwrap_err().name(),
        "ValidationException",
        "an old statement"
    );
}

#[test]
fn an_approval_is_void_after_a_change_and_expires() {
    let changes: [fn(&mut Service, &str); 9] = [
        |it, _| it.now_ms += DAY_MS,
        |it, _| it.mark_recovery(),
        |it, _| {
            it.add_holder(
                "mute",
                json!({ "Effect": "Deny", "Action": "conclave:Approve", "Resource": "*" }),
            );
            it.must(
                "olga",
                v1::SetPrincipalRolesRequest { name: "bob".to_owned(), roles: strings(&["mute"]) },
            );
        },
        |it, _| {
            for roles in [strings(&[]), strings(&["key-user"])] {
                it.must("olga", v1::SetPrincipalRolesRequest { name: "uma".to_owned(), roles });
            }
        },
        |it, key| it.must("ada", needs_approvals(key)),
        |it, _| it.must("olga", v1::DeletePrincipalRequest { name: "bob".to_owned() }),
        |it, _| {
            it.must(
                "olga",
                v1::SetPrincipalRolesRequest {
                    name: "uma".to_owned(),
                    roles: strings(&["key-user", "auditor"]),
                },
            )
        },
        |it, _| {
            it.get_approved("olga", approvers(1, &["amy", "bob"], 2));
            it.must("olga", approvers(1, &["amy", "bob"], 2));
        },
        |it, _| {
            it.get_approved("olga", approvers(1, &["amy", "bob", "uma"], 1));
            it.must("olga", approvers(1, &["amy", "bob", "uma"], 1));
        },
    ];
    for change in changes {
        let (mut service, key, request) = with_approvers();
        service.get_approved("uma", request.clone());
        change(&mut service, &key);
        assert_eq!(service.outcome("uma", request), DENIED);
    }
}

/// Otherwise a requester could present the id for a secret as the id for a harmless ciphertext.
#[test]
fn an_approver_sees_the_hash_of_the_ciphertext() {
    let (mut service, _, request) = with_approvers();
    let open = service.get_approved("uma", request.clone());
    let shown = ApprovalStatement::decode(open.statement.as_slice()).unwrap().parameters;
    let hash = hex::encode(sha256(&[&request.ciphertext_blob]));
    assert!(shown.iter().any(|pair| pair.name == "PayloadSha256" && pair.value == hash));
}

/// The first step of a node command does not name the node, so an approval would fit every node.
#[test]
fn a_step_of_a_node_command_opens_no_approval_request() {
    let (mut service, ..) = with_approvers();
    let condition = json!({ "NumericGreaterThan": { "conclave:Approvals": 1 } });
    service.add_holder(
        "drainer",
        json!({ "Effect": "Allow", "Action": "*", "Resource": "*", "Condition": condition }),
    );
    let (resources, parameters, guards, writes) = Default::default();
    let step = AdminStep { action: AdminAction::DrainNode, resources, parameters, guards, writes };
    let caller = service.caller("drainer");
    let plan = service.decide(&caller, &step.into());
    assert!(plan.reply.is_err() && plan.body.writes.is_empty());
}

#[test]
fn open_requests_are_limited_private_and_cleaned_up() {
    let (mut service, key, _) = with_approvers();
    let open_one = |service: &mut Service| {
        let request = decrypt(&service.encrypt(&key, b"x"));
        service.call("uma", request).reply.unwrap_err().message()
    };
    assert!((0..16).all(|_| open_one(&mut service).contains("approval approve")));
    assert!(open_one(&mut service).contains("too many open approval requests"));
    let listed = service.call("ada", v1::ListApprovalsRequest::default()).reply.unwrap();
    assert_eq!(v1::ListApprovalsResponse::try_from(listed).unwrap().requests, []);
    service.now_ms += DAY_MS;
    assert!(open_one(&mut service).contains("approval approve"));
}

#[test]
fn nobody_is_asked_for_a_role_or_for_settings_that_would_be_refused() {
    let (mut service, ..) = with_approvers();
    let (role, reason) = ("key-usr".to_owned(), "outage".to_owned());
    let denials = [
        service.call("aud", v1::RequestRoleRequest { role, duration_seconds: 60, reason }),
        service.call("olga", approvers(0, &["amy", "bob"], 2)),
        service.call("olga", approvers(1, &["amy", "nobody"], 2)),
        service.call("olga", approvers(1, &["amy", "olga"], 2)),
    ];
    for denial in denials {
        let message = denial.reply.unwrap_err().message();
        assert!(message.contains("Nobody is asked"), "{message}");
    }
    let listed = service.call("amy", v1::ListApprovalsRequest::default()).reply.unwrap();
    assert_eq!(v1::ListApprovalsResponse::try_from(listed).unwrap().requests, []);
}

#[test]
fn a_temporary_role_needs_approvals_stands_out_and_ends() {
    let (mut service, key, _) = with_approvers();
    let (role, reason) = ("key-user".to_owned(), "outage".to_owned());
    let request = v1::RequestRoleRequest { role, duration_seconds: 3600, reason };
    service.get_approved("aud", request.clone());
    assert_eq!(service.outcome("aud", encrypt(&key, b"x")), DENIED);
    service.must("aud", request);
    service.now_ms += 3_599_999;
    let used = service.call("aud", encrypt(&key, b"x"));
    assert!(used.reply.is_ok());
    assert_eq!(used.entry.temporary_roles[0].value, "outage");
    service.now_ms += 1;
    assert_eq!(service.outcome("aud", encrypt(&key, b"x")), DENIED);
}

/// The operators' signatures work once, even after the role has ended early.
#[test]
fn operators_repair_missing_approvers_and_a_locked_key() {
    let (mut service, key, _) = with_approvers();
    let lock = key_policy(&key, "Deny", "*", json!({ "Null": { "aws:username": false } }));
    service
        .must("ada", v1::PutKeyPolicyRequest { bypass_policy_lockout_safety_check: true, ..lock });
    assert_eq!(service.outcome("ada", needs_approvals(&key)), DENIED);
    assert_eq!(service.outcome("olga", approvers(1, &[], 0)), DENIED);

    let caller = service.caller("olga");
    let signed = from_operators(&service, "key-administrator");
    service.call_as(&caller, &signed).reply.unwrap();
    service.must("olga", needs_approvals(&key));
    let role = "key-administrator".to_owned();
    service.must("olga", v1::EndRoleRequest { principal: String::new(), role });
    assert_eq!(service.call_as(&caller, &signed).reply.unwrap_err().name(), DENIED);
    assert_eq!(service.outcome("olga", needs_approvals(&key)), DENIED);

    service.call_as(&caller, &from_operators(&service, "operator")).reply.unwrap();
    service.must("olga", approvers(1, &[], 0));
}

#[test]
fn the_lockout_check_says_that_a_temporary_role_does_not_count() {
    let (mut service, key, _) = with_approvers();
    let caller = service.caller("olga");
    service.call_as(&caller, &from_operators(&service, "key-administrator")).reply.unwrap();
    let only_for = |role: &str| {
        let principal = json!({ "AWS": format!("arn:aws:iam::{ACCOUNT}:role/{role}") });
        let statement = json!({ "Effect": "Allow", "Principal": principal, "Action": "kms:*", "Resource": "*" });
        let policy = json!({ "Statement": statement }).to_string();
        v1::PutKeyPolicyRequest { key_id: key.clone(), policy, ..Default::default() }
    };
    for (role, has_advice) in [("key-administrator", true), ("auditor", false)] {
        let refusal = service.call("olga", only_for(role)).reply.unwrap_err().to_string();
        assert!(refusal.starts_with("The new key policy will not allow you"), "{refusal}");
        assert_eq!(refusal.contains("--bypass-lockout-check"), has_advice, "{refusal}");
    }
    let request = only_for("key-administrator");
    service.must(
        "olga",
        v1::PutKeyPolicyRequest { bypass_policy_lockout_safety_check: true, ..request },
    );
}

fn from_operators(service: &Service, role: &str) -> Request {
    let until_ms = service.now_ms + 60_000;
    Request::role_from_operators(role.to_owned(), "repair".to_owned(), until_ms, "1".to_owned())
        .unwrap()
}

#[test]
fn a_role_from_operators_lifts_only_the_rules_about_its_own_duty() {
    for role in BuiltInRole::ALL {
        let (mut service, key, _) = with_approvers();
        let condition = json!({ "NumericLessThan": { "conclave:Approvals": 2 } });
        service.must("ada", key_policy(&key, "Deny", "kms:PutKeyPolicy", condition));
        service.add_principal("both", &["operator", "key-administrator"]);
        let caller = service.caller("both");
        service.call_as(&caller, &from_operators(&service, role.name())).reply.unwrap();
        let replaces_policy = service.outcome("both", needs_approvals(&key)) == "ok";
        let removes_approvers = service.outcome("both", approvers(1, &[], 0)) == "ok";
        assert_eq!(replaces_policy, role == BuiltInRole::KeyAdministrator, "{role:?}");
        assert_eq!(removes_approvers, role == BuiltInRole::Operator, "{role:?}");
    }
}

#[test]
fn a_removed_role_also_ends_as_a_temporary_role() {
    let (mut service, key, _) = with_approvers();
    for role in ["key-user", "auditor"] {
        let caller = service.caller("uma");
        service.call_as(&caller, &from_operators(&service, role)).reply.unwrap();
    }
    let removal = v1::SetPrincipalRolesRequest { name: "uma".to_owned(), roles: Vec::new() };
    let removed = service.call("olga", removal).reply.unwrap();
    assert_eq!(v1::SetPrincipalRolesResponse::try_from(removed).unwrap().temporary_roles_left, 1);
    assert_eq!(service.outcome("uma", encrypt(&key, b"x")), DENIED);
    service.must("uma", v1::ListPrincipalsRequest::default());
}

#[test]
fn the_requester_of_a_role_learns_nothing_about_its_policies() {
    let (mut service, ..) = with_approvers();
    service.add_holder(
        "hidden",
        json!({ "Effect": "Allow", "Action": "kms:ListKeys", "Resource": "*" }),
    );
    let role = "hidden".to_owned();
    let request = v1::RequestRoleRequest { role, duration_seconds: 60, reason: "why".to_owned() };
    // uma is an approver too.
    let id = approval_id(service.call("uma", request));
    for (viewer, count) in [("amy", 1), ("uma", 0)] {
        let shown = service.show_approval(viewer, &id).unwrap();
        let parameters = ApprovalStatement::decode(shown.statement.as_slice()).unwrap().parameters;
        assert_eq!(parameters.iter().filter(|it| it.name.contains("Policy")).count(), count);
        assert_eq!(shown.documents.len(), count);
    }
}

/// The use of an approval is a request of somebody else, from another address.
#[test]
fn an_approval_is_checked_again_with_the_address_of_its_approver() {
    let (mut service, _, request) = with_approvers();
    let elsewhere = json!({ "NotIpAddress": { "aws:SourceIp": "192.0.2.1" } });
    service.add_holder(
        "office",
        json!({ "Effect": "Deny", "Action": "*", "Resource": "*", "Condition": elsewhere }),
    );
    service.must(
        "olga",
        v1::SetPrincipalRolesRequest { name: "bob".to_owned(), roles: strings(&["office"]) },
    );
    service.get_approved("uma", request.clone());
    let caller = Caller { source_address: "198.51.100.7:1".to_owned(), ..service.caller("uma") };
    service.call_as(&caller, &request.try_into().unwrap()).reply.unwrap();
}

/// The receiver could rewrite a stored role after the operators have signed its name.
#[test]
fn operators_give_only_built_in_roles() {
    let name = || "rescue".to_owned();
    assert!(Request::role_from_operators(name(), name(), u64::MAX, "1".to_owned()).is_err());
}

#[test]
fn approvers_see_the_policies_of_a_role_and_a_change_of_the_role_voids_the_approvals() {
    let (mut service, ..) = with_approvers();
    let harmless = json!({ "Effect": "Allow", "Action": "kms:ListKeys", "Resource": "*" });
    service.add_holder("lister", harmless.clone());
    let condition = json!({ "NumericGreaterThan": { "conclave:Approvals": 1 } });
    service.add_holder(
        "giver",
        json!({ "Effect": "Allow", "Action": "*", "Resource": "*", "Condition": condition }),
    );
    let role = || "lister".to_owned();
    let temporary = v1::RequestRoleRequest { role: role(), duration_seconds: 60, reason: role() };
    let permanent = v1::SetPrincipalRolesRequest { name: "aud".to_owned(), roles: vec![role()] };
    assert_eq!(service.get_approved("aud", temporary.clone()).documents, [document(harmless)]);
    service.get_approved("giver", permanent.clone());

    let attach =
        [("p".to_owned(), document(json!({ "Effect": "Allow", "Action": "*", "Resource": "*" })))]
            .into();
    service.must("olga", v1::UpdateRoleRequest { name: role(), attach, ..Default::default() });
    assert_eq!(service.outcome("aud", temporary), DENIED);
    assert_eq!(service.outcome("giver", permanent), DENIED);
    let twin = v1::CreateRoleRequest { name: "Auditor".to_owned(), ..Default::default() };
    assert_eq!(service.outcome("olga", twin), "AlreadyExistsException");
}
