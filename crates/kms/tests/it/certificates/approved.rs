//! k share holders approve a certificate, and the issuing CA signs it in place of the offline root.

use conclave_audit::accounts::AccountView;
use conclave_kms::identity::{CertificateChange, CertificateHolder};
use conclave_pki::inspect;

use super::orders::{
    approve_change, certificate_of, client_order, fingerprint_of, issue, node_order, prepare,
    send_order, sign_order,
};
use super::token_kinds::with_kinds;
use super::*;
use crate::account_admin::{TEAM, delete_principal, new_principal, suspend};
use crate::common::ACCOUNT;

const OTHER_CHANGE: &str = "are for another change";
const OUTDATED: &str = "is older than the last revocation or replacement";
const USED: &str = "have already yielded the certificate";

#[test]
fn principals_and_nodes_get_the_lifetimes_of_the_terms_and_others_that_of_the_ca() {
    let mut service = Service::new();
    let chain = service.new_ca_certificate(true);
    let terms = service.enabling(&chain, 7_200);
    service.must("olga", terms);
    let ca_end = *IssuingChain::parse(&chain).unwrap().validity().end();
    let now = i64::try_from(service.now_ms / 1_000).unwrap();
    for (order, end, has_no_rights) in [
        (client_order("uma"), now + 3_600, false),
        (node_order("n4"), now + 7_200, false),
        (client_order("scraper"), ca_end, true),
    ] {
        let change = prepare(&mut service, &order);
        assert_eq!(change.key_sha256, hex::encode(fingerprint_of(&order.request_pem)));
        let approvals = approve_change(&service, &change);
        let request = v1::IssueCertificateRequest { order: Some(order), approvals };
        let issued: v1::IssueCertificateResponse = send_order(&mut service, request).response();
        let certificate = identity(&issued.chain_pem);
        assert_eq!((certificate.not_after(), issued.has_no_rights), (end, has_no_rights));
        assert_eq!(issued.not_after_ms, change.not_after_ms);
        let listed = service.listed(&certificate);
        assert_eq!((listed.state.as_str(), listed.has_no_rights), ("valid", has_no_rights));
        assert!(listed.is_approved && listed.issued_by_domain && !listed.descends_from_token);
    }

    // No certificate outlasts the CA.
    service.now_ms = u64::try_from(ca_end - 60).unwrap() * 1_000;
    assert_eq!(issue(&mut service, client_order("uma")).not_after(), ca_end);
}

#[test]
fn fewer_than_k_share_holders_get_no_certificate() {
    let mut service = with_ca();
    let signed = sign_order(&mut service, node_order("n4"));
    let first = signed.approvals[0].clone();
    let renumbered = seal::SignedApproval { operator: 3, ..first.clone() };
    for (approvals, cause) in [
        (Vec::new(), "0 operators approved this, and 2 must"),
        (vec![first.clone()], "1 operators approved this"),
        (vec![first.clone(); 2], "1 operators approved this"),
        (vec![first, renumbered], "wrong signature"),
    ] {
        let request = v1::IssueCertificateRequest { approvals, ..signed.clone() };
        assert_denied(send_order(&mut service, request), cause);
    }
    assert_eq!(parameter(&send_order(&mut service, signed).entry, "Operators"), "1,2");
}

#[test]
fn the_approvals_cover_each_part_of_the_order_and_the_domain() {
    let mut service = with_ca();
    let order = node_order("n4");
    let signed = sign_order(&mut service, order.clone());
    let edits: [fn(&mut v1::CertificateOrder); 8] = [
        |it| it.request_pem = new_request(),
        |it| it.hosts[0] = "other.example.test".to_owned(),
        |it| it.hosts.push("more.example.test".to_owned()),
        |it| it.hosts.truncate(1),
        |it| it.region = "us".to_owned(),
        |it| it.region.clear(),
        |it| it.name = "n5".to_owned(),
        |it| {
            *it = v1::CertificateOrder { request_pem: it.request_pem.clone(), ..client_order("n4") }
        },
    ];
    for edit in edits {
        let mut edited = signed.clone();
        edit(edited.order.as_mut().unwrap());
        assert_denied(send_order(&mut service, edited), OTHER_CHANGE);
    }
    let change = prepare(&mut service, &order);
    let approvals = approve_change(&Service::of_domain("eu", 2), &change);
    let of_other_domain = v1::IssueCertificateRequest { approvals, ..signed.clone() };
    assert_denied(send_order(&mut service, of_other_domain), "wrong signature");

    let issued: v1::IssueCertificateResponse = send_order(&mut service, signed).response();
    assert_eq!(inspect(&issued.chain_pem).unwrap()[0].hosts, order.hosts);
    let node = identity(&issued.chain_pem);
    assert_eq!(node.to_string(), "spiffe://test/node/n4");
    assert_eq!(node.region().unwrap().to_string(), "eu");
}

#[test]
fn the_share_holders_sign_one_end_within_the_terms() {
    let mut service = with_ca();
    let order = client_order("uma");
    let change = prepare(&mut service, &order);
    let end_ms = change.not_after_ms;
    let [past, early, late] =
        [service.now_ms - 1_000, end_ms - 60_000, end_ms + HOUR_MS].map(|not_after_ms| {
            approve_change(&service, &CertificateChange { not_after_ms, ..change.clone() })
        });
    let longest = approve_change(&service, &change);
    let stretched = early.iter().zip(&longest).map(|(signed, wanted)| seal::SignedApproval {
        approval: wanted.approval.clone(),
        ..signed.clone()
    });
    let mut send = |approvals: Vec<seal::SignedApproval>| {
        send_order(
            &mut service,
            v1::IssueCertificateRequest { order: Some(order.clone()), approvals },
        )
    };
    assert_denied(send(stretched.collect()), "wrong signature");
    assert_denied(send(vec![early[0].clone(), longest[1].clone()]), OTHER_CHANGE);
    assert_refused(send(past), "the approved end");
    assert_refused(send(late), "the approved end");
    let issued: v1::IssueCertificateResponse =
        send([&early[..], &longest[..1]].concat()).response();
    assert_eq!(issued.not_after_ms, end_ms - 60_000);
}

#[test]
fn the_approvals_cover_what_the_share_holders_saw_of_the_principal() {
    type Event = fn(&mut Service);
    let changes: [(&str, Event); 4] = [
        ("uma", |it| it.must("olga", set_roles("uma", &["operator"]))),
        ("uma", |it| it.must("olga", set_mark("uma", false))),
        ("uma", |it| it.must("olga", set_approvers(&["aud", "uma"], 1))),
        ("cy", |it| it.must("olga", new_principal("cy", &[]))),
    ];
    for (name, change) in changes {
        let mut service = with_kinds();
        let signed = sign_order(&mut service, client_order(name));
        let conflicts = service.decide_early(&client("olga"), signed.clone());
        change(&mut service);
        assert!(conflicts(&mut service));
        assert_denied(send_order(&mut service, signed), OTHER_CHANGE);
    }
}

#[test]
fn a_share_holder_reads_the_rights_that_the_key_gets() {
    let mut service = with_kinds();
    let change = prepare(&mut service, &client_order("team.ben"));
    let expected = CertificateHolder::Principal {
        account: Some(TEAM.to_owned()),
        roles: vec!["operator".to_owned()],
        marked: true,
        is_approver: false,
    };
    assert_eq!(change.holder, expected);
    let text = change.to_string();
    for words in [change.key_sha256.as_str(), "\"team.ben\"", TEAM, "\"operator\"", "MARK"] {
        assert!(text.contains(words), "{text}");
    }
    let hostile =
        CertificateChange { name: "a\nb\u{1b}".to_owned(), not_after_ms: u64::MAX, ..change };
    assert_eq!(hostile.to_string().lines().count(), text.lines().count());
    assert!(!hostile.to_string().contains('\u{1b}'));
}

#[test]
fn the_approvals_yield_one_certificate_which_only_a_retry_gets_again() {
    let mut service = with_ca();
    let signed = sign_order(&mut service, client_order("uma"));
    let rival_conflicts = service.decide_early(&client("olga"), signed.clone());
    let caller = service.holder(&client("olga"));
    let request = Request::try_from(signed.clone()).unwrap();
    let first = certificate_of(service.call_as(&caller, &request));
    assert!(rival_conflicts(&mut service));

    service.now_ms += 5_000;
    assert_denied(send_order(&mut service, signed), USED);
    let retry = service.call_as(&caller, &request);
    assert_eq!(parameter(&retry.entry, "RepeatedSerial"), first.serial());
    assert_eq!(certificate_of(retry).tbs_sha256(), first.tbs_sha256());
    assert_eq!(service.inventory().iter().filter(|it| it.name == "uma").count(), 1);

    assert!(service.works(&first));
    assert_denied(service.call_as(&caller, &request), USED);
}

#[test]
fn approvals_undo_no_later_revocation_replacement_or_recovery() {
    fn revoke_client(service: &mut Service) {
        let laptop = service.seen("uma");
        service.revoke(&laptop);
    }
    fn revoke_node(service: &mut Service) {
        let node = issue(service, node_order("uma"));
        service.revoke(&node);
    }
    type Event = fn(&mut Service);
    // A node and a client of the same name have nothing in common.
    let events: [(Event, [bool; 2]); 4] = [
        (revoke_client, [true, false]),
        (revoke_node, [false, true]),
        (|it| drop(it.replace("uma")), [true, false]),
        (Service::mark_recovery, [true, true]),
    ];
    for (event, outdates) in events {
        for (order, is_outdated) in
            [client_order("uma"), node_order("uma")].into_iter().zip(outdates)
        {
            let mut service = with_ca();
            let signed = sign_order(&mut service, order.clone());
            let conflicts = service.decide_early(&client("olga"), signed.clone());
            event(&mut service);
            if is_outdated {
                assert!(conflicts(&mut service));
                assert_denied(send_order(&mut service, signed), OUTDATED);
                issue(&mut service, order);
            } else {
                send_order(&mut service, signed).reply.unwrap();
            }
        }
    }
}

#[test]
fn a_team_ends_the_approvals_for_its_name_by_a_revocation() {
    let mut service = with_kinds();
    let laptop = service.seen("team.ben");
    let signed = sign_order(&mut service, client_order("team.ben"));
    service.must("team.olga", revoke(&laptop));
    assert_denied(send_order(&mut service, signed), OUTDATED);
}

#[test]
fn a_principals_certificate_renews_and_ends_like_any_other() {
    let mut service = with_ca();
    let replaced = service.replace("uma");
    let first = issue(&mut service, client_order("uma"));
    let renewed = service.renew(&first);
    assert!(service.works(&renewed) && service.works(&replaced));
    let listed = service.listed(&renewed);
    assert!(listed.is_approved && !listed.has_no_rights && !listed.descends_from_token);
    assert_denied(service.call_with(&first, enrolment()), "not an enrolment token");

    assert_eq!(service.revoke(&first).revoked_serials, [first.serial(), renewed.serial()]);
    assert_denied(service.present(&renewed), "is revoked");
    let second = issue(&mut service, client_order("uma"));
    assert!(service.works(&second));
    service.replace("uma");
    assert_denied(service.present(&second), "is revoked");
}

#[test]
fn a_nodes_certificate_authorizes_nothing_and_renews_until_it_is_revoked() {
    let mut service = with_ca();
    let first = issue(&mut service, node_order("n4"));
    assert_denied(service.present(&first), "TLS key alone");
    let renew = |present: &Arc<Identity>| {
        Request::renew_own_certificate(Arc::clone(present), &new_request()).unwrap()
    };
    let renewed: v1::RenewCertificateResponse = service.call_as_node(&renew(&first)).response();
    assert_eq!(inspect(&renewed.chain_pem).unwrap()[0].hosts, node_order("n4").hosts);
    service.revoke(&first);
    assert_denied(service.call_as_node(&renew(&identity(&renewed.chain_pem))), "is revoked");
}

#[test]
fn a_team_reads_of_a_certificate_for_its_name_and_stays_suspended() {
    let mut service = with_kinds();
    service.must("olga", suspend("team"));
    let view = AccountView {
        account: TEAM.into(),
        name: "team".into(),
        first_account: ACCOUNT.into(),
        since_ms: 0,
    };
    let signed = sign_order(&mut service, client_order("team.ben"));
    let result = send_order(&mut service, signed);
    let shown = view.show(result.entry.clone()).unwrap();
    let certificate = certificate_of(result);
    assert_eq!(shown.resources, ["principal/team.ben"]);
    assert_eq!(
        ["Serial", "Roles", "Marked", "Operators"].map(|name| parameter(&shown, name)),
        [certificate.serial(), "operator", "true", "1,2"]
    );
    let listed: v1::ListCertificatesResponse =
        service.call_with(&certificate, v1::ListCertificatesRequest::default()).response();
    assert!(listed.certificates.iter().any(|it| it.serial == certificate.serial()));
    assert_denied(service.call_with(&certificate, set_roles("team.uma", &[])), "suspended");

    let signed = sign_order(&mut service, client_order("uma"));
    assert_eq!(view.show(send_order(&mut service, signed).entry), None);
}

#[test]
fn the_sender_is_an_operator_of_the_first_account_with_a_certificate() {
    let mut service = with_kinds();
    let signed = sign_order(&mut service, client_order("team.ben"));
    assert_denied(
        service.call_with(&client("team.olga"), signed.clone()),
        "only the first account",
    );
    assert_denied(service.call_with(&client("ada"), signed.clone()), "conclave:IssueCertificate");
    assert_denied(service.call("olga", signed.clone()), "only a certificate");
    send_order(&mut service, signed).reply.unwrap();
}

#[test]
fn an_order_needs_its_level_a_ca_for_its_kind_and_a_name_that_has_not_ended() {
    let level = Feature::ApprovedCertificates.level();
    let mut older = Service::before(Feature::ApprovedCertificates);
    older.enable_new_ca();
    let mut without_ivy = with_ca();
    without_ivy.must("olga", delete_principal("ivy"));
    for (mut service, order, cause) in [
        (older, client_order("uma"), format!("feature level {level}")),
        (Service::new(), client_order("uma"), "no active issuing CA".to_owned()),
        (with_kinds(), node_order("n4"), "--node-lifetime".to_owned()),
        (without_ivy, client_order("ivy"), "was removed".to_owned()),
    ] {
        let order = Some(order);
        let preparation = v1::PrepareCertificateRequest { order: order.clone() };
        assert_refused(service.call("olga", preparation), &cause);
        let request = v1::IssueCertificateRequest { order, approvals: Vec::new() };
        assert_refused(send_order(&mut service, request), &cause);
    }
}

#[test]
fn a_malformed_order_is_refused_before_any_decision() {
    for order in [
        None,
        Some(v1::CertificateOrder { kind: "ca".to_owned(), ..client_order("uma") }),
        Some(v1::CertificateOrder { kind: "client".to_owned(), ..node_order("n4") }),
        Some(v1::CertificateOrder { request_pem: "text".to_owned(), ..node_order("n4") }),
    ] {
        let refusal = Request::try_from(v1::PrepareCertificateRequest { order }).unwrap_err();
        assert_eq!(refusal.name(), "ValidationException", "{refusal}");
    }
}
