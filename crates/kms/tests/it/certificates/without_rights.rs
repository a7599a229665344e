//! A certificate that share holders approve for a name without a principal never gains rights (P13).

use conclave_kms::certificates::{CertificateStatus, certificate_status};

use super::orders::{client_order, issue};
use super::token_kinds::{person, with_kinds};
use super::*;
use crate::account_admin::new_principal;
use crate::common::approvals::approval_id;
use crate::every_request::every_request;

#[test]
fn it_is_denied_every_request_even_after_its_name_has_become_an_operator() {
    let mut service = with_ca();
    let key = service.key("");
    let scraper = issue(&mut service, client_order("scraper"));
    let requests = every_request(&key, &key, b"x");
    for has_principal in [false, true] {
        if has_principal {
            service.add_principal("scraper", &["operator", "key-administrator", "key-user"]);
        }
        for request in &requests {
            let caller = service.holder(&scraper);
            let plan = service.decide(&caller, request);
            assert!(plan.refuses_credential && plan.body.writes.is_empty(), "{request:?}");
            assert_denied(service.commit(&caller, request, plan), "while scraper was no principal");
        }
        assert_eq!(certificate_status(&service.store, &scraper).unwrap(), CertificateStatus::Good);
    }

    let later = issue(&mut service, client_order("scraper"));
    assert!(service.works(&later) && !service.works(&scraper));
    service.revoke(&scraper);
    assert_eq!(certificate_status(&service.store, &scraper).unwrap(), CertificateStatus::Revoked);
    assert!(service.works(&later));
}

#[test]
fn it_gains_nothing_from_an_enrolment_of_its_name() {
    let mut service = with_ca();
    let early = issue(&mut service, client_order("shop"));
    let token = new_token(&mut service, &client("olga"), "shop");
    service.call_with(&token, enrolment()).reply.unwrap();
    assert_denied(service.present(&early), "was no principal");
}

#[test]
fn it_does_not_make_its_name_a_colleague_of_the_last_person() {
    let mut service = with_kinds();
    issue(&mut service, client_order("team.cy"));
    service.must("team.olga", new_principal("team.cy", &["operator"]));
    let terms = service.terms_with_people(&["team.cy"]);
    service.must("olga", terms);
    let request = person("team.di", &[1; 32], true);
    approval_id(service.call_with(&client("team.olga"), request.clone()));

    issue(&mut service, client_order("team.cy"));
    assert_denied(
        service.call_with(&client("team.olga"), request),
        "team.cy is a marked person with a valid",
    );
}
