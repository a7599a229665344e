//! The rights and the end of temporary credentials.

use super::*;
use crate::every_request::every_request;

type Step = fn(&mut Service);

/// P2: a lagging node has decided a use and a login before the removal.
#[test]
fn each_removal_stops_running_and_later_requests_for_good() {
    let cases: [(&str, Step, Option<Step>); 5] = [
        (
            "trust was removed",
            |it| it.must("olga", distrust("pod:*")),
            Some(|it| it.add_trust("app", trust("pod:*"))),
        ),
        (
            "issuer or its key",
            |it| it.must("olga", remove_issuer()),
            Some(|it| {
                it.put_issuer("k8s", &[1]);
                it.add_trust("app", trust("pod:*"));
            }),
        ),
        (
            "issuer or its key",
            |it| it.put_issuer("k8s", &[2]),
            Some(|it| it.put_issuer("k8s", &[1])),
        ),
        (
            "role was deleted",
            |it| it.must("olga", v1::DeleteRoleRequest { name: "app".into() }),
            None,
        ),
        ("was recovered", Service::mark_recovery, Some(|_| ())),
    ];
    for (cause, remove, restore) in cases {
        let mut service = trusting();
        let session = service.log_in("app", "pod:a");
        let (caller, request) =
            (service.session_caller(&session).unwrap(), encrypt(KEY, b"x").try_into().unwrap());
        let (subject, login) = service.assume_request("app", &token(1, json!({})));
        let plans = [service.decide(&caller, &request), service.decide(&subject, &login)];
        remove(&mut service);
        for plan in plans {
            assert!(plan.reply.is_ok());
            let outcome = service.store.commit(plan.body, service.now_ms);
            assert!(matches!(outcome, Outcome::Conflict { .. }), "{cause}: {outcome:?}");
        }
        assert!(service.decide(&caller, &request).refuses_credential, "{cause}");
        let denied = service.call_as(&caller, &request);
        assert_eq!(denied.line(), "AccessDeniedException | Encrypt Denied session:refused");
        assert_eq!(denied.entry.principal, "oidc/k8s/pod:a");
        assert_fails(denied, cause);
        assert_eq!(service.call_as(&subject, &login).reply.is_ok(), cause == "was recovered");

        let Some(restore) = restore else { continue };
        restore(&mut service);
        let new = service.log_in("app", "pod:a");
        assert!(service.session_works(&new) && !service.session_works(&session), "{cause}");
    }
}

#[test]
fn a_recovery_replaces_the_session_key() {
    let mut service = trusting();
    let session = service.log_in("app", "pod:a");
    service.mark_recovery();
    assert!(service.session_caller(&session).is_none());
    service.log_in("app", "pod:a");
    assert!(service.session_caller(&session).is_none());
}

#[test]
fn a_session_survives_other_changes_and_ends_with_the_cluster_time() {
    let mut service = trusting();
    let (session, end_ms) = (service.log_in("app", "pod:a"), service.now_ms + 3_600_000);
    service.put_issuer("k8s", &[1, 2]);
    service.add_trust("app", trust("other"));
    service.must("olga", distrust("other"));
    service.now_ms = end_ms - 1;
    assert!(service.session_works(&session));
    service.now_ms = end_ms;
    assert_fails(service.call_in_session(&session, encrypt(KEY, b"x")), "time is over");
}

#[test]
fn a_client_hold_keeps_subjects_out() {
    let mut service = trusting();
    service.add_trust("operator", trust("pod:a"));
    let session = service.log_in("operator", "pod:a");
    service.store.write(vec![Write::put(RecordId::singleton(Kind::ClientHold), vec![8, 1])]);
    assert_fails(service.call_in_session(&session, v1::ListRolesRequest::default()), "are held");
    assert_fails(service.assume("app", &token(1, json!({}))), "are held");
}

#[test]
fn even_with_every_right_a_session_only_reads_outside_the_keys() {
    let mut service = trusting();
    let (session, key) = (service.log_in("app", "pod:a"), service.id_of(KEY));
    let mut closed = Vec::new();
    for request in every_request(&key, &key, b"x") {
        let caller = service.session_caller(&session).unwrap();
        let plan = service.decide(&caller, &request);
        let is_about_keys = request.action().policy_name().starts_with("kms:");
        assert!(is_about_keys || plan.body.writes.is_empty(), "{request:?}");
        match plan.reply {
            Err(Refusal::Identity(IdentityRefusal::NeedsPrincipal { .. })) => {
                assert!(!is_about_keys);
                closed.push(request.action().name());
            }
            _ => assert!(is_about_keys || !request.is_mutation(), "{request:?}"),
        }
    }
    for action in [
        "Approve",
        "CreateAccessKey",
        "EnrollMfa",
        "RenewCertificate",
        "CreateEnrolmentToken",
        "EnrolClient",
        "IssueCertificate",
        "RequestRole",
        "CreateBackup",
    ] {
        assert!(closed.contains(&action), "{action}");
    }
    assert!(!closed.contains(&"ListAudit") && !closed.contains(&"ExportAudit"));
}

#[test]
fn policies_see_the_role_and_never_a_principal_of_the_same_name() {
    let mut service = trusting();
    service.add_trust("app", trust("uma"));
    let (session, key_id) = (service.log_in("app", "uma"), service.id_of(KEY));
    let role = format!("arn:aws:iam::{ACCOUNT}:role/app");
    let like = |key: &str, value: &str| json!({ "Condition": { "StringLike": { key: value } } });
    for (rule, is_allowed) in [
        (json!({ "Principal": { "AWS": role } }), true),
        (json!({ "Principal": { "AWS": user("uma") } }), false),
        (like("aws:PrincipalArn", &role), true),
        (like("aws:PrincipalArn", &user("*")), false),
        (like("aws:PrincipalType", "AssumedRole"), true),
        (like("aws:username", "*uma"), false),
    ] {
        let open = |action| changed(allow(action), json!({ "Principal": "*" }));
        let policy =
            document(json!([open("kms:PutKeyPolicy"), changed(open("kms:Encrypt"), rule)]));
        service.must(
            "ada",
            v1::PutKeyPolicyRequest {
                key_id: key_id.clone(),
                policy: policy.clone(),
                ..Default::default()
            },
        );
        assert_eq!(service.session_works(&session), is_allowed, "{policy}");
    }
}

#[test]
fn a_session_opens_no_approval_request() {
    let mut service = trusting();
    let (session, key) = (service.log_in("app", "pod:a"), service.id_of(KEY));
    service.must(
        "olga",
        settings(|it| (it.approvers, it.approval_threshold) = (strings(&["aud"]), 1)),
    );
    let unapproved = json!({ "NumericLessThan": { "conclave:Approvals": 1 } });
    service.must("ada", key_policy(&key, "Deny", "kms:Encrypt", unapproved));
    assert_fails(service.call_in_session(&session, encrypt(KEY, b"x")), "only a principal can get");
    assert_eq!(service.store.list(Kind::Approval, None, 1), []);
}

#[test]
fn a_grant_gives_nothing_to_the_role_or_the_subject_that_made_it() {
    let mut service = trusting();
    let (admin, key_id) = ("key-administrator", service.id_of(KEY));
    service.must("olga", settings(|it| it.mode = "aws".into()));
    for role in [admin, "auditor"] {
        service.add_trust(role, trust("pod:*"));
        let session = service.log_in(admin, "pod:a");
        let grant = v1::CreateGrantRequest {
            key_id: key_id.clone(),
            grantee_principal: format!("role/{role}"),
            operations: strings(&["Encrypt"]),
            ..Default::default()
        };
        service.call_in_session(&session, grant).reply.unwrap();
    }
    for (role, subject, works) in
        [(admin, "pod:b", false), ("auditor", "pod:a", false), ("auditor", "pod:b", true)]
    {
        let session = service.log_in(role, subject);
        assert_eq!(service.session_works(&session), works, "{role} {subject}");
    }
}
