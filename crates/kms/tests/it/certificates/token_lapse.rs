//! The use of a token asks again whether its creator could make it.

use conclave_proto::record;
use conclave_store::{Kind, RecordId, View, Write};
use prost::Message;
use serde_json::json;

use super::*;

type Event = fn(&mut Service);

/// A domain in which otto holds `operator`, and the stored role `limits` without a policy.
fn with_otto() -> Service {
    let mut service = with_ca();
    let role = v1::CreateRoleRequest { name: "limits".to_owned(), ..Default::default() };
    service.call("olga", role).reply.unwrap();
    service.set_principal("otto", "operator");
    service.call("olga", set_roles("otto", &["operator", "limits"])).reply.unwrap();
    service
}

fn deny(service: &mut Service, action: &str, condition: serde_json::Value) {
    let statement =
        json!({ "Effect": "Deny", "Action": action, "Resource": "*", "Condition": condition });
    let attach = [("p".to_owned(), json!({ "Statement": statement }).to_string())].into();
    let update = v1::UpdateRoleRequest { name: "limits".to_owned(), attach, ..Default::default() };
    service.call("olga", update).reply.unwrap();
}

fn deny_key_users(service: &mut Service, action: &str) {
    deny(service, action, json!({ "ForAnyValue:StringEquals": { "conclave:Roles": "key-user" } }));
}

/// Rewrites a token as version 0.3 has stored it.
fn remove_circumstances(service: &mut Service, token: &Identity) {
    let id = RecordId::new(Kind::CertificateEntry, token.lineage().entry_id());
    let stored = service.keyring.decrypt_record(&id, &service.store.blob(&id).unwrap().unwrap());
    let mut entry = record::CertificateEntry::decode(stored.unwrap().expose()).unwrap();
    entry.token.as_mut().unwrap().circumstances = None;
    let blob = service.keyring.encrypt_record(&id, &entry.encode_to_vec(), &mut service.entropy);
    service.store.write(vec![Write::put(id, blob)]);
}

#[test]
fn a_token_ends_with_the_authority_behind_it() {
    let rights = "rights of its creator";
    let changes: [(Event, &str); 6] = [
        (|it| drop(it.call("olga", set_roles("otto", &["auditor"]))), rights),
        (|it| deny_key_users(it, "conclave:CreateEnrolmentToken"), rights),
        (|it| deny_key_users(it, "conclave:CreatePrincipal"), rights),
        (Service::mark_recovery, "was recovered"),
        (|it| drop(it.choose_enrolment("two-person")), "needs two people"),
        (|it| drop(it.call("olga", set_approvers(&["aud"], 1))), "its approvals"),
    ];
    // A token of version 0.3 may have had approvals, so new approvers do not end it.
    for (is_of_0_3, changes) in [(false, &changes[..]), (true, &changes[..5])] {
        for (change, cause) in changes {
            let mut service = with_otto();
            let token = new_token(&mut service, &client("otto"), "spare");
            if is_of_0_3 {
                remove_circumstances(&mut service, &token);
            }
            let conflicts = service.decide_early(&token, enrolment());
            change(&mut service);
            assert!(conflicts(&mut service), "{cause}");
            assert_denied(service.call_with(&token, enrolment()), cause);
            let listed = service.listed(&token);
            let can_return = cause.contains("its ");
            assert_eq!(listed.state, if can_return { "suspended-token" } else { "ended-token" });
            assert!(listed.token.unwrap().cause.contains(cause));
        }
    }
}

#[test]
fn a_token_outlives_changes_that_leave_its_creator_the_right() {
    let mut service = with_otto();
    service.mark_recovery();
    let soon = (service.now_ms + 60_000) / 1000;
    deny(&mut service, "*", json!({ "DateGreaterThan": { "aws:EpochTime": soon } }));
    let token = new_token(&mut service, &client("otto"), "shop");
    service.now_ms += HOUR_MS / 2;
    service.call("olga", set_roles("otto", &["operator", "limits", "auditor"])).reply.unwrap();
    service.call("olga", set_approvers(&[], 0)).reply.unwrap();
    service.choose_enrolment("one-person").reply.unwrap();
    service.call_with(&token, enrolment()).reply.unwrap();

    deny(&mut service, "*", json!({ "NotIpAddress": { "aws:SourceIp": "192.0.2.1" } }));
    let token = new_token(&mut service, &client("otto"), "remote");
    let caller = Caller { source_address: "198.51.100.7:1".to_owned(), ..service.holder(&token) };
    service.call_as(&caller, &enrolment().try_into().unwrap()).reply.unwrap();
}

#[test]
fn a_token_ends_with_the_temporary_role_of_its_creator() {
    let mut service = with_ca();
    let role = "operator".to_owned();
    let given = Request::role_from_operators(
        role,
        "why".to_owned(),
        service.now_ms + 60_000,
        "1".to_owned(),
    );
    let caller = service.caller("uma");
    service.call_as(&caller, &given.unwrap()).reply.unwrap();
    let token = new_token(&mut service, &client("uma"), "spare");
    service.now_ms += 60_000;
    assert_denied(service.call_with(&token, enrolment()), "rights of its creator");
}
