//! Who sees and who decides the approval requests of an account.

use serde_json::json;

use super::*;
use crate::certificates::{set_roles, token_request};
use crate::common::approvals::{Signer, approval_id};
use crate::common::certificates::client;
use crate::common::{ACCOUNT, created};

fn with_two_person_ca() -> Service {
    let mut service = with_teams();
    service.enable_new_ca();
    service.choose_enrolment("two-person").reply.unwrap();
    service
}

fn role_request(reason: &str) -> v1::RequestRoleRequest {
    v1::RequestRoleRequest { role: "auditor".into(), duration_seconds: 60, reason: reason.into() }
}

fn list_approvals(service: &mut Service, viewer: &str) -> v1::ListApprovalsResponse {
    service.call(viewer, v1::ListApprovalsRequest::default()).response()
}

#[test]
fn the_second_person_of_a_token_is_of_the_requesters_own_account() {
    let mut service = with_two_person_ca();
    for (prefix, outsiders) in
        [("team.", ["olga", "ada", "shop.olga"]), ("", ["team.olga", "team.ada", "shop.ben"])]
    {
        let creator = client(&format!("{prefix}olga"));
        let request = token_request(&format!("{prefix}app"));
        let id = approval_id(service.call_with(&creator, request.clone()));
        let open = service.show_approval(creator.name(), &id).unwrap();
        for outsider in outsiders {
            assert_eq!(service.show_approval(outsider, &id), None, "{outsider}");
            assert_eq!(list_approvals(&mut service, outsider).requests, [], "{outsider}");
            let signer = Signer::new(outsider);
            let signed = service.call_with(&signer.certificate, signer.sign(&open));
            assert_eq!(parameter(&signed.entry, "Requester"), None);
            let rejected = service.call(outsider, v1::DeleteApprovalRequest { id: id.clone() });
            for result in [signed, rejected] {
                assert_eq!(result.reply.unwrap_err(), Refusal::UnknownApproval { id: id.clone() });
            }
        }
        assert_eq!(outcome(service.call_with(&creator, request.clone())), DENIED);
        service.sign_approval(&Signer::new(&format!("{prefix}ada")), &id);
        service.call_with(&creator, request).reply.unwrap();
    }
}

#[test]
fn an_approver_of_the_domain_counts_in_every_account_but_never_as_its_second_person() {
    let mut service = with_two_person_ca();
    service.must("olga", set_approvers(&["ada"]));
    let denied = service.call("team.uma", role_request("why"));
    assert!(!denied.entry.reason.contains("ada"), "{}", denied.entry.reason);
    let id = approval_id(denied);
    assert_eq!(service.show_approval("team.olga", &id), None);
    let open = list_approvals(&mut service, "ada").requests.remove(0);
    let approver = Signer::new("ada");
    let approved = service.call_with(&approver.certificate, approver.sign(&open));
    assert_eq!(parameter(&approved.entry, "Account"), Some(TEAM));
    service.must("team.uma", role_request("why"));

    let creator = client("team.olga");
    let id = approval_id(service.call_with(&creator, token_request("team.app")));
    service.sign_approval(&approver, &id);
    let denial =
        service.call_with(&creator, token_request("team.app")).reply.unwrap_err().message();
    assert!(denial.contains("needs a second person"), "{denial}");
    service.sign_approval(&Signer::new("team.ben"), &id);
    service.call_with(&creator, token_request("team.app")).reply.unwrap();
}

#[test]
fn the_requests_of_one_account_fill_no_page_of_another() {
    let mut service = with_teams();
    service.must("olga", set_approvers(&["ada"]));
    for name in ["uma", "shop.uma"] {
        approval_id(service.call(name, role_request("why")));
    }
    let before = ["uma", "shop.uma"].map(|name| list_approvals(&mut service, name));
    for name in ["team.uma", "team.ivy", "team.aud"] {
        for number in 0..12 {
            approval_id(service.call(name, role_request(&number.to_string())));
        }
    }
    assert_eq!(["uma", "shop.uma"].map(|name| list_approvals(&mut service, name)), before);
    assert!(before.iter().all(|page| page.requests.len() == 1 && !page.truncated));

    let first = list_approvals(&mut service, "team.uma");
    let request =
        v1::ListApprovalsRequest { marker: first.next_marker.unwrap(), ..Default::default() };
    let second: v1::ListApprovalsResponse = service.call("team.uma", request).response();
    assert_eq!((first.requests.len() + second.requests.len(), second.truncated), (12, false));
}

#[test]
fn the_second_person_sees_the_uses_of_a_name_only_on_the_accounts_own_keys() {
    let mut service = with_two_person_ca();
    service.must("olga", set_approvers(&["aud"]));
    let named = format!("arn:aws:iam::{TEAM}:user/team.app");
    let [own_key, _] = [("team.ada", TEAM), ("shop.ada", SHOP)].map(|(administrator, id)| {
        let statement = json!({ "Effect": "Allow", "Principal": { "AWS": [id, named] }, "Action": "kms:*", "Resource": "*" });
        let policy = json!({ "Statement": statement }).to_string();
        let key = created(service.call(administrator, v1::CreateKeyRequest { policy, ..Default::default() })).arn;
        let grant = v1::CreateGrantRequest {
            key_id: key.clone(),
            grantee_principal: named.clone(),
            operations: strings(&["Decrypt"]),
            ..Default::default()
        };
        service.must(administrator, grant);
        key
    });
    let id = approval_id(service.call_with(&client("team.olga"), token_request("team.app")));
    let request = v1::ListApprovalsRequest { id, with_name_uses: true, ..Default::default() };
    let page: v1::ListApprovalsResponse = service.call("team.ben", request.clone()).response();
    let keys: Vec<_> = page.name_uses.unwrap().uses.into_iter().map(|it| it.key_arn).collect();
    assert_eq!(keys, [own_key.as_str(); 2]);
    let page: v1::ListApprovalsResponse = service.call("aud", request).response();
    assert_eq!((page.requests.len(), page.name_uses), (1, None));
}

#[test]
fn a_denial_says_who_can_be_the_second_person() {
    let mut service = with_two_person_ca();
    let assert_names = |service: &mut Service, prefix: &str, who: &str| {
        let creator = client(&format!("{prefix}olga"));
        let denial = service.call_with(&creator, token_request(&format!("{prefix}app")));
        let message = denial.reply.unwrap_err().message();
        assert!(message.contains(&format!(". Another {who} can run")), "{message}");
    };
    assert_names(&mut service, "", "operator or key administrator");
    assert_names(&mut service, "team.", "operator or key administrator of your account");
    let terms = service.terms_with_people(&["aud", "olga"]);
    service.must("olga", terms);
    assert_names(&mut service, "", "marked person");
}

/// The use is a later request of somebody else, from another account and another address.
#[test]
fn a_new_deny_for_the_approver_sees_the_facts_of_the_approval() {
    let mut service = with_teams();
    service.must("olga", set_approvers(&["ada"]));
    let id = approval_id(service.call("team.uma", role_request("why")));
    service.sign_approval(&Signer::new("ada"), &id);
    let approved_seconds = (service.now_ms / 1000).to_string();
    service.now_ms += 3_600_000;
    let approved = service.store.clone();
    let strings = ["StringEquals", "StringNotEquals"];
    for (key, value, operators) in [
        ("aws:username", "ada", strings),
        ("aws:PrincipalAccount", ACCOUNT, strings),
        ("conclave:NodeRegion", "eu-west", strings),
        ("aws:EpochTime", approved_seconds.as_str(), ["DateEquals", "DateNotEquals"]),
        ("aws:SourceIp", "192.0.2.1", ["IpAddress", "NotIpAddress"]),
    ] {
        for (operator, expected) in operators.into_iter().zip([DENIED, "ok"]) {
            service.store = approved.clone();
            let statement = json!({ "Effect": "Deny", "Action": "conclave:Approve", "Resource": "*", "Condition": { operator: { key: value } } });
            let policies = [("p".to_owned(), json!({ "Statement": statement }).to_string())].into();
            let role =
                v1::CreateRoleRequest { name: "limit".into(), policies, ..Default::default() };
            service.must("olga", role);
            service.must("olga", set_roles("ada", &["limit"]));
            let mut caller = service.caller("team.uma");
            caller.source_address = "198.51.100.7:1".to_owned();
            let used = service.call_as(&caller, &role_request("why").try_into().unwrap());
            assert_eq!(outcome(used), expected, "{operator} {key}");
        }
    }
}
