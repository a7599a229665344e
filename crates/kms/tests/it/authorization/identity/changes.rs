//! No single operator gives a subject more rights.

use conclave_proto::Feature;

use super::*;

const UNAPPROVED: &str = "needs the approvals of k operators";
const OUTDATED: &str = "is older than the last change";

fn attach(role: &str) -> v1::UpdateRoleRequest {
    let attach = [("p".to_owned(), document(allow("kms:*")))].into();
    v1::UpdateRoleRequest { name: role.into(), attach, ..Default::default() }
}

#[test]
fn approvals_cover_every_part_of_an_issuer() {
    let mut service = trusting();
    let approved = service.issuer_request("ci", &[2]);
    let edits: [fn(&mut v1::PutIssuerRequest); 6] = [
        |it| it.approvals.truncate(1),
        |it| it.approvals[1] = it.approvals[0].clone(),
        |it| it.name = "k8s".into(),
        |it| it.url += "/x",
        |it| it.audience += "x",
        |it| it.jwks = json!({ "keys": [changed(jwk(3), json!({ "kid": "k2" }))] }).to_string(),
    ];
    for edit in edits {
        let mut request = approved.clone();
        edit(&mut request);
        assert_fails(service.call("olga", request), UNAPPROVED);
    }
    service.must("olga", approved.clone());
    let moved = v1::PutIssuerRequest { url: "https://other.test".into(), ..approved };
    assert_fails(service.call("olga", moved), "exists with another URL");
    let twin = service.issuer_request("twin", &[2, 3]);
    assert_fails(service.call("olga", twin), "'ci' has the same URL");
}

#[test]
fn approvals_cover_every_part_of_a_trust_and_the_policies_of_its_role() {
    let mut service = trusting();
    service.put_issuer("ci", &[2]);
    service.add_holder("small", allow("kms:ListKeys"));
    let approved = service
        .trust_request("small", v1::TrustInfo { claims: pairs(&[("a", "1")]), ..trust("x") });
    let edits: [fn(&mut String, &mut v1::TrustInfo); 5] = [
        |role, _| *role = "key-user".into(),
        |_, it| it.issuer = "ci".into(),
        |_, it| it.subject += "*",
        |_, it| it.claims.clear(),
        |_, it| it.duration_seconds_max += 1,
    ];
    for edit in edits {
        let mut request = approved.clone();
        edit(&mut request.role, request.trust.as_mut().unwrap());
        assert_fails(service.call("olga", request), UNAPPROVED);
    }
    let before = service.store.clone();
    service.must("olga", attach("small"));
    assert_fails(service.call("olga", approved.clone()), UNAPPROVED);
    service.store = before;
    service.must("olga", approved.clone());
    assert_eq!(service.role_info("small").trusts, [approved.trust.unwrap()]);
}

#[test]
fn a_first_trust_and_a_change_of_the_role_cannot_cross() {
    for is_trust_first in [true, false] {
        let mut service = trusting();
        service.add_holder("small", allow("kms:ListKeys"));
        let mut requests: [Request; 2] = [
            attach("small").try_into().unwrap(),
            service.trust_request("small", trust("x")).try_into().unwrap(),
        ];
        requests.rotate_left(is_trust_first.into());
        let plans = requests.map(|request| {
            let caller = service.caller("olga");
            service.decide(&caller, &request)
        });
        assert!(plans.iter().all(|plan| plan.reply.is_ok()));
        let outcomes = plans.map(|plan| service.store.commit(plan.body, service.now_ms));
        assert!(matches!(outcomes, [Outcome::Committed(_), Outcome::Conflict { .. }]));
    }
}

#[test]
fn the_policies_of_a_trusted_role_need_approvals() {
    let mut service = trusting();
    let nothing = v1::UpdateRoleRequest { name: "app".into(), ..Default::default() };
    let detach = v1::UpdateRoleRequest { detach: strings(&["p"]), ..nothing.clone() };
    service.must("olga", v1::UpdateRoleRequest { description: Some("d".into()), ..nothing });
    let approved = [attach("app"), detach].map(|request| {
        assert_fails(service.call("olga", request.clone()), UNAPPROVED);
        let change =
            IdentityChange::UpdateRole { role: "app".into(), policies: request.attach.clone() };
        let request =
            v1::UpdateRoleRequest { approvals: service.approve_identity(&change), ..request };
        service.must("olga", request.clone());
        request
    });
    assert_fails(service.call("olga", approved[0].clone()), OUTDATED);
    service.must("olga", remove_issuer());
    service.must("olga", attach("app"));
}

#[test]
fn no_approval_undoes_a_removal_or_survives_a_recovery() {
    let mut service = trusting();
    let used = service.trust_request("app", trust("x"));
    service.must("olga", used.clone());
    service.must("olga", distrust("x"));
    assert_fails(service.call("olga", used), OUTDATED);

    let unused_trust = service.trust_request("auditor", trust("x"));
    let unused_keys = service.issuer_request("k8s", &[1]);
    service.now_ms += 1;
    service.must("olga", remove_issuer());
    assert_fails(service.call("olga", unused_keys), OUTDATED);
    service.put_issuer("k8s", &[2]);
    assert_fails(service.call("olga", unused_trust), OUTDATED);

    let unused = service.issuer_request("ci", &[3]);
    service.mark_recovery();
    assert_fails(service.call("olga", unused), OUTDATED);
}

#[test]
fn trusts_do_not_return_with_the_name_of_an_issuer_or_a_role() {
    let mut service = trusting();
    service.must("olga", remove_issuer());
    service.put_issuer("k8s", &[1]);
    assert_eq!(service.role_info("app").trusts, []);
    assert_fails(service.assume("app", &token(1, json!({}))), "no trust");
    service.add_trust("app", trust("pod:*"));
    service.must("olga", v1::DeleteRoleRequest { name: "app".into() });
    let again = v1::CreateRoleRequest { name: "app".into(), ..Default::default() };
    assert_fails(service.call("olga", again), "stays taken");
}

#[test]
fn the_largest_trusts_fit_a_record_a_txn_and_a_session_token() {
    let mut service = trusting();
    let (subject, value) = ("s".repeat(255), "v".repeat(255));
    for number in 2..34 {
        let issuer = format!("{number:063}");
        service.put_issuer(&issuer, &[number]);
        let claims = pairs(&[("a", &value), ("b", &value)]);
        service.add_trust("key-user", v1::TrustInfo { issuer, claims, ..trust(&subject) });
    }
    let further = service.trust_request("key-user", trust("x"));
    assert_fails(service.call("olga", further), "at most 32 trusts");
    let longest = token(2, json!({ "sub": subject, "a": value, "b": value }));
    let reply = service.assume("key-user", &longest).reply.unwrap();
    let session = v1::AssumeRoleWithWebIdentityResponse::try_from(reply).unwrap();
    assert!(service.session_works(&session.session_token));
}

#[test]
fn below_level_6_no_txn_names_the_new_records() {
    let mut service = Service::before(Feature::WorkloadIdentity);
    service.add_holder("app", allow("*"));
    let issuer = service.issuer_request("k8s", &[1]);
    assert_fails(service.call("olga", issuer), "upgrade finalize");
    let key = service.key("");
    let mut requests = crate::every_request::every_request(&key, &key, b"x");
    requests.push(attach("app").try_into().unwrap());
    for request in requests {
        let caller = service.caller("olga");
        let body = service.decide(&caller, &request).body;
        let mut kinds = body
            .guards
            .keys()
            .map(RecordId::kind)
            .chain(body.unchanged_sets.keys().map(|set| set.kind));
        assert!(!kinds.any(|kind| matches!(kind, Kind::Issuer | Kind::RoleTrusts)), "{request:?}");
    }
}

#[test]
fn terms_that_cannot_mean_what_was_written_are_refused() {
    for audience in ["", "sts.amazonaws.com", URL, "https://kubernetes.default.svc.cluster.local"] {
        assert!(IssuerTerms::parse("a".into(), URL.into(), audience.into()).is_err(), "{audience}");
    }
    assert!(IssuerTerms::parse("a/b".into(), URL.into(), "c".into()).is_err());
    for subject in ["", "*", "a:*:b", "a?", "a ", "a\u{202e}"] {
        assert!(check_trust(&trust(subject)).is_err(), "{subject}");
    }
    for claim in [("aud", "x"), ("ref", "v*"), ("groups", "")] {
        assert!(check_trust(&v1::TrustInfo { claims: pairs(&[claim]), ..trust("a") }).is_err());
    }
    assert_fails(trusting().call("olga", distrust("pod:a")), "no such trust");
}
