//! Trusts and sessions in several accounts.

use conclave_kms::identity::{AssumeRole, RoleQuota, SessionTerms, find_session_end};
use conclave_kms::{Caller, Response};
use serde_json::json;

use super::*;
use crate::authorization::identity::token;
use crate::common::{ACCOUNT, created, pairs};

const ROLE: BuiltInRole = BuiltInRole::KeyAdministrator;
const SUBJECT: &str = "pod:a";

fn role_arn(id: &str) -> String {
    format!("arn:aws:iam::{id}:role/{}", ROLE.name())
}

/// A domain in which only `team` trusts the subject.
fn trusting() -> Service {
    let mut service = with_teams();
    service.put_issuer("k8s", &[1]);
    let request = signed_trust(&mut service, TEAM, info_of(ROLE), SUBJECT);
    service.must("team.olga", request);
    service
}

fn assume(service: &mut Service, role_arn: &str) -> CallResult {
    let (caller, request) = service.assume_request(role_arn, &token(1, json!({})));
    service.call_as(&caller, &request)
}

fn log_in(service: &mut Service, id: &str) -> Caller {
    let token = service.log_in(&role_arn(id), SUBJECT);
    service.session_caller(&token).unwrap()
}

#[test]
fn the_signatures_of_the_share_holders_hold_for_one_account() {
    let mut service = with_teams();
    service.put_issuer("k8s", &[1]);
    let for_first = service.trust_request(ROLE.name(), trust(SUBJECT));
    let for_team = signed_trust(&mut service, TEAM, info_of(ROLE), SUBJECT);
    let unsigned = v1::AddTrustRequest { approvals: Vec::new(), ..for_team.clone() };
    for (operator, request) in [
        ("team.olga", &unsigned),
        ("team.olga", &for_first),
        ("olga", &for_team),
        ("shop.olga", &for_team),
    ] {
        assert_eq!(outcome(service.call(operator, request.clone())), DENIED, "{operator}");
    }
    service.must("team.olga", for_team);

    service.must("team.olga", v1::CreateRoleRequest { name: "app".into(), ..Default::default() });
    let role = v1::RoleInfo { name: "app".into(), ..Default::default() };
    let request = signed_trust(&mut service, TEAM, &role, SUBJECT);
    service.must("team.olga", request);
    let attach =
        pairs(&[("all", r#"{"Statement": {"Effect": "Allow", "Action": "*", "Resource": "*"}}"#)]);
    let change = IdentityChange::UpdateRole { role: role.name, policies: attach.clone() };
    let of_team = change.clone().in_account(TEAM);
    assert!(of_team.to_string().starts_with("In the account \"222222222222\":\nThe role"));
    for (signed, expected) in [(change, DENIED), (of_team, "ok")] {
        let approvals = service.approve_identity(&signed);
        let request = v1::UpdateRoleRequest {
            name: "app".into(),
            attach: attach.clone(),
            approvals,
            ..Default::default()
        };
        assert_eq!(outcome(service.call("team.olga", request)), expected);
    }
}

#[test]
fn the_arn_of_the_role_chooses_the_account_of_the_session() {
    let mut service = trusting();
    // An account that does not trust the subject answers like one that does not exist.
    for named in
        [ROLE.name().to_owned(), role_arn(ACCOUNT), role_arn(SHOP), role_arn("444444444444")]
    {
        let message = assume(&mut service, &named).reply.unwrap_err().message();
        let of_other = assume(&mut service, &role_arn("555555555555")).reply.unwrap_err().message();
        assert_eq!(message, of_other.replace(&role_arn("555555555555"), &named));
    }
    let login = assume(&mut service, &role_arn(TEAM));
    assert_eq!(parameter(&login.entry, "CallerAccount"), Some(TEAM));
    let arn = format!("arn:aws:sts::{TEAM}:assumed-role/key-administrator/test");
    assert_eq!(login.response::<v1::AssumeRoleWithWebIdentityResponse>().assumed_role_arn, arn);

    let caller = log_in(&mut service, TEAM);
    let request = v1::GetCallerIdentityRequest {}.try_into().unwrap();
    let identity: v1::GetCallerIdentityResponse = service.call_as(&caller, &request).response();
    assert_eq!([identity.account, identity.account_name, identity.arn], [TEAM, "team", &arn]);

    let name = format!("{TEAM}/oidc/k8s/{SUBJECT}");
    assert_eq!(caller.session.as_ref().unwrap().quota_name(), name);
    let request = v1::AssumeRoleWithWebIdentityRequest {
        role_arn: role_arn(TEAM),
        role_session_name: "test".into(),
        ..Default::default()
    };
    let token = service.verify_token(&token(1, json!({}))).unwrap();
    let login = AssumeRole { terms: SessionTerms::parse(&request).unwrap(), token };
    let store = service.store.clone();
    let quota = login.find_quota(&mut service.ctx(&store, &Caller::node("n"))).unwrap();
    assert_eq!(quota, RoleQuota::Trusted(name));
}

#[test]
fn one_subject_with_one_request_id_creates_a_key_in_each_of_its_accounts() {
    let mut service = trusting();
    service.add_trust(ROLE.name(), trust(SUBJECT));
    let request = signed_trust(&mut service, SHOP, info_of(ROLE), SUBJECT);
    service.must("shop.olga", request);
    let request_id = service.caller("any").request_id;
    let request = v1::CreateKeyRequest::default().try_into().unwrap();
    let mut ids = std::collections::BTreeSet::new();
    for id in [ACCOUNT, TEAM, SHOP] {
        let caller = Caller { request_id: request_id.clone(), ..log_in(&mut service, id) };
        let key = created(service.call_as(&caller, &request));
        assert_eq!(key.aws_account_id, id);
        assert_eq!(created(service.call_as(&caller, &request)).arn, key.arn);
        ids.insert(key.key_id);
    }
    assert_eq!(ids.len(), 3);
}

#[test]
fn the_removal_of_an_account_ends_its_sessions_and_its_logins() {
    let mut service = trusting();
    let caller = log_in(&mut service, TEAM);
    for person in ["ben", "ada", "ivy", "uma", "aud", "olga"] {
        service.must("team.olga", delete_principal(&format!("team.{person}")));
    }
    let has_ended = |service: &mut Service| {
        let store = service.store.clone();
        let session = caller.session.as_ref().unwrap();
        find_session_end(&mut service.ctx(&store, &Caller::node("n")), session).unwrap().is_some()
    };
    assert!(!has_ended(&mut service));
    let request = v1::CreateKeyRequest::default().try_into().unwrap();
    let late = service.decide(&caller, &request);
    assert!(matches!(late.reply, Ok(Response::CreateKey(_))));

    service.must("olga", remove_account("team"));
    assert!(matches!(service.store.commit(late.body, service.now_ms), Outcome::Conflict { .. }));
    assert!(has_ended(&mut service));
    let message = service.call_as(&caller, &request).reply.unwrap_err().message();
    assert!(message.contains("the account was removed"), "{message}");
    assert_eq!(outcome(assume(&mut service, &role_arn(TEAM))), DENIED);
}

#[test]
fn a_session_whose_role_lacks_the_action_is_not_told_of_approvals() {
    let mut service = with_teams();
    service.put_issuer("k8s", &[1]);
    service.add_trust("auditor", trust("pod:a"));
    let key = service.key("");
    let session = service.log_in("auditor", "pod:a");
    let caller = service.session_caller(&session).unwrap();
    let request = crate::common::encrypt(&key, b"x").try_into().unwrap();
    let message = service.call_as(&caller, &request).reply.unwrap_err().message();
    assert!(message.contains("a role is missing") && !message.contains("approval"), "{message}");
}
