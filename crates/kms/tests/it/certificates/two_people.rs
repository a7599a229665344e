//! Under the two-person rule, nobody gets a new credential alone.

use conclave_kms::access::BuiltInRole;
use serde_json::json;

use super::*;
use crate::common::approvals::{Signer, approval_id};
use crate::common::{ACCOUNT, created};

fn with_rule() -> Service {
    let mut service = with_ca();
    service.call("olga", set_approvers(&[], 0)).reply.unwrap();
    service.choose_enrolment("two-person").reply.unwrap();
    service
}

fn change_settings(
    service: &mut Service,
    change: impl FnOnce(&mut v1::AccessSettings),
) -> v1::PutAccessSettingsRequest {
    let read: v1::GetAccessSettingsResponse =
        service.call("aud", v1::GetAccessSettingsRequest {}).response();
    let mut settings = read.settings.unwrap();
    change(&mut settings);
    v1::PutAccessSettingsRequest { settings: Some(settings) }
}

#[test]
fn a_token_needs_another_operator_or_key_administrator() {
    for role in BuiltInRole::ALL {
        let mut service = with_rule();
        service.set_principal("second", role.name());
        let [olga, second] = ["olga", "second"].map(Signer::new);
        let id = approval_id(service.call_with(&olga.certificate, token_request("shop")));
        let open = service.show_approval("olga", &id).unwrap();
        assert!(open.needs_second_person);
        assert_denied(
            service.call_with(&olga.certificate, olga.sign(&open)),
            "requester never counts",
        );

        let is_administrator =
            matches!(role, BuiltInRole::Operator | BuiltInRole::KeyAdministrator);
        assert_eq!(service.show_approval("second", &id).is_some(), is_administrator);
        let approved = service.call_with(&second.certificate, second.sign(&open));
        assert_eq!(approved.reply.is_ok(), is_administrator);
        let repeated = service.call_with(&olga.certificate, token_request("shop"));
        if !is_administrator {
            assert_denied(repeated, "needs a second person");
            continue;
        }
        assert_eq!(repeated.entry.approval.as_ref().unwrap().signatures[0].approver, "second");
        let token = identity(&repeated.response::<v1::CreateEnrolmentTokenResponse>().chain_pem);
        assert_denied(service.call_with(&olga.certificate, token_request("shop")), "second person");
        let enrolled = service.call_with(&token, enrolment());
        assert_eq!(parameter(&enrolled.entry, "TokenApprovers"), "second");
        enrolled.reply.unwrap();
    }
}

#[test]
fn approvers_and_the_second_person_do_not_replace_each_other() {
    let olga = client("olga");
    let orders: [&[&str]; 3] = [&["aud", "ada"], &["ada", "aud"], &["otto"]];
    for signers in orders {
        let mut service = with_rule();
        service.set_principal("otto", "operator");
        let settings = change_settings(&mut service, |it| {
            it.approvers = vec!["aud".to_owned(), "otto".to_owned()];
            it.approval_threshold = 1;
        });
        service.call("olga", settings).reply.unwrap();
        for name in signers {
            let id = approval_id(service.call_with(&olga, token_request("shop")));
            service.sign_approval(&Signer::new(name), &id);
        }
        let token = new_token(&mut service, &olga, "shop");
        service.call_with(&token, enrolment()).reply.unwrap();
    }
}

#[test]
fn the_second_person_is_checked_again_at_the_creation_and_at_the_enrolment() {
    let changes: [fn(&mut Service, &Identity); 3] = [
        |it, _| drop(it.call("olga", set_roles("ada", &["auditor"]))),
        |it, _| drop(it.call("olga", v1::DeletePrincipalRequest { name: "ada".to_owned() })),
        |it, certificate| drop(it.revoke(certificate)),
    ];
    for change in changes {
        let mut service = with_rule();
        let olga = client("olga");
        let ada = Signer::new("ada");
        for name in ["made", "approved"] {
            let id = approval_id(service.call_with(&olga, token_request(name)));
            service.sign_approval(&ada, &id);
        }
        let token = new_token(&mut service, &olga, "made");
        change(&mut service, &ada.certificate);
        assert_denied(service.call_with(&token, enrolment()), "second person no longer counts");
        assert_denied(service.call_with(&olga, token_request("approved")), "needs a second person");
    }
}

#[test]
fn nobody_is_asked_for_a_token_that_cannot_be_made() {
    let mut service = with_rule();
    let olga = client("olga");
    let mistyped = v1::CreateEnrolmentTokenRequest {
        roles: vec!["key-usr".to_owned()],
        ..token_request("shop")
    };
    assert_denied(service.call_with(&olga, mistyped), "'key-usr' does not exist");
    assert_denied(service.call_with(&olga, token_request("uma")), "needs a new name");
    let open: v1::ListApprovalsResponse =
        service.call("ada", v1::ListApprovalsRequest::default()).response();
    assert_eq!(open.requests, []);
}

#[test]
fn nobody_is_asked_for_a_token_without_an_issuing_ca_or_a_certificate() {
    let mut retired = with_rule();
    retired.call("olga", v1::RetireIssuingCaRequest {}).reply.unwrap();
    for (mut service, request) in
        [(Service::new(), replacement_request("uma")), (retired, token_request("shop"))]
    {
        assert_denied(service.call_with(&client("olga"), request.clone()), "no active issuing CA");
        service.enable_new_ca();
        let caller = Caller { certificate: None, ..service.caller("olga") };
        assert_denied(service.call_as(&caller, &request.try_into().unwrap()), "Nobody is asked");
        let open: v1::ListApprovalsResponse =
            service.call("ada", v1::ListApprovalsRequest::default()).response();
        assert_eq!(open.requests, []);
    }
}

#[test]
fn a_retry_needs_no_second_approval() {
    let mut service = with_rule();
    let olga = client("olga");
    let id = approval_id(service.call_with(&olga, token_request("shop")));
    service.sign_approval(&Signer::new("ada"), &id);
    let caller = service.holder(&olga);
    let request = token_request("shop").try_into().unwrap();
    let [first, second]: [v1::CreateEnrolmentTokenResponse; 2] =
        [(); 2].map(|()| service.call_as(&caller, &request).response());
    assert_eq!(first.serial, second.serial);
    assert_denied(
        service.call_as(&caller, &token_request("other").try_into().unwrap()),
        "second person",
    );
}

#[test]
fn the_mode_aws_needs_a_second_person_but_other_settings_do_not() {
    let mut service = with_rule();
    let other = change_settings(&mut service, |it| it.deletion_protection_days = 3);
    service.call("olga", other).reply.unwrap();
    let to_aws = change_settings(&mut service, |it| it.mode = "aws".to_owned());
    let id = approval_id(service.call("olga", to_aws.clone()));
    service.sign_approval(&Signer::new("ada"), &id);
    service.call("olga", to_aws).reply.unwrap();
    let back = change_settings(&mut service, |it| it.mode = "strict".to_owned());
    service.call("olga", back).reply.unwrap();
}

#[test]
fn only_terms_that_name_a_rule_change_the_rule() {
    let mut service = with_rule();
    let olga = client("olga");
    service.choose_enrolment("").reply.unwrap();
    service.call("olga", v1::RetireIssuingCaRequest {}).reply.unwrap();
    service.enable_new_ca();
    assert_denied(service.call_with(&olga, token_request("shop")), "needs a second person");

    service.now_ms += 1_000;
    let chain = service.new_ca_certificate(true);
    for (signed, sent) in [("two-person", "one-person"), ("", "one-person"), ("two-person", "")] {
        let approved = service.enabling_with_rule(&chain, 0, signed);
        let changed = v1::EnableIssuingCaRequest { enrolment: sent.to_owned(), ..approved };
        assert_denied(service.call("olga", changed), "approvals of k operators");
    }
    service.choose_enrolment("one-person").reply.unwrap();
    new_token(&mut service, &olga, "shop");
}

#[test]
fn the_rule_waits_for_its_feature_level() {
    let mut service = Service::before(Feature::EnrolmentRule);
    service.enable_new_ca();
    assert_refused(service.choose_enrolment("two-person"), "needs feature level 8");
    let ca: v1::GetIssuingCaResponse = service.call("aud", v1::GetIssuingCaRequest {}).response();
    assert!(ca.enrolment.is_empty() && !ca.offers_enrolment_rule);
}

#[test]
fn the_approver_sees_every_grant_and_key_policy_that_has_the_name() {
    let mut service = with_rule();
    let allow = |principal: &str, condition: serde_json::Value| {
        let mut statement = json!({ "Sid": "It", "Effect": "Allow", "Principal": { "AWS": principal }, "Action": "kms:Decrypt", "Resource": "*" });
        if !condition.is_null() {
            statement["Condition"] = condition;
        }
        let root = json!({ "Effect": "Allow", "Principal": { "AWS": ACCOUNT }, "Action": "kms:*", "Resource": "*" });
        json!({ "Version": "2012-10-17", "Statement": [root, statement] }).to_string()
    };
    let user = |name: &str| format!("arn:aws:iam::{ACCOUNT}:user/{name}");
    let mut policies = vec![
        (allow(&user("pay"), json!(null)), true),
        (allow(&user("pay"), json!(null)).replace("/pay", r"/\u0070ay"), true),
        (allow("*", json!({ "StringLike": { "aws:username": "p*" } })), true),
        (allow("*", json!({ "ArnNotEquals": { "aws:PrincipalArn": user("pay") } })), true),
        (
            allow("*", json!({ "StringEquals": { "aws:ResourceTag/owner": "${aws:username}" } })),
            true,
        ),
        (allow("*", json!({ "StringLike": { "aws:username": "q*" } })), false),
    ];
    // More than a page.
    policies.extend((0..100).map(|_| (allow(&user("payroll"), json!(null)), false)));
    let mut expected = Vec::new();
    for (policy, has_name) in policies {
        let key =
            created(service.call("ada", v1::CreateKeyRequest { policy, ..Default::default() }));
        expected.extend(has_name.then(|| format!("{} Allow kms:Decrypt", key.arn)));
    }
    let key = created(service.call("ada", v1::CreateKeyRequest::default()));
    for grantee in ["pay", "payroll"] {
        let grant = v1::CreateGrantRequest {
            key_id: key.key_id.clone(),
            grantee_principal: grantee.to_owned(),
            operations: vec!["Encrypt".to_owned()],
            ..Default::default()
        };
        service.call("ada", grant).reply.unwrap();
    }
    expected.push(format!("{} Encrypt", key.arn));

    let id = approval_id(service.call_with(&client("olga"), token_request("pay")));
    let mut found = Vec::new();
    let mut next = Some(String::new());
    while let Some(marker) = next {
        let request = v1::ListApprovalsRequest { id: id.clone(), marker, with_name_uses: true };
        for viewer in ["olga", "uma"] {
            let page: v1::ListApprovalsResponse = service.call(viewer, request.clone()).response();
            assert_eq!(page.name_uses, None, "{viewer}");
        }
        let page: v1::ListApprovalsResponse = service.call("ada", request).response();
        found.extend(
            page.name_uses.unwrap().uses.iter().map(|it| format!("{} {}", it.key_arn, it.detail)),
        );
        next = page.next_marker;
    }
    found.sort();
    expected.sort();
    assert_eq!(found, expected);
}

#[test]
fn an_operator_whom_the_share_holders_have_appointed_changes_the_mode_alone_but_enrols_nobody() {
    let mut service = with_rule();
    let aws_mode = change_settings(&mut service, |it| it.mode = "aws".to_owned());
    assert_denied(service.call("olga", aws_mode.clone()), "needs a second person");
    let (role, until_ms) = ("operator".to_owned(), service.now_ms + 60_000);
    let lent = Request::role_from_operators(role, "repair".into(), until_ms, "1".into()).unwrap();
    let caller = service.caller("olga");
    service.call_as(&caller, &lent).reply.unwrap();
    assert_denied(
        service.call_with(&client("olga"), token_request("shop")),
        "needs a second person",
    );
    service.must("olga", aws_mode);
}
