//! A plan tells a refused credential from the denial of a valid credential, so that the server can
//! limit the audit entries of the first.

use conclave_kms::{Action, may_refuse_credential};

use super::*;
use crate::every_request::every_request;

/// Whether the decision refuses the credential. The prediction must miss no such decision.
fn is_refused(service: &mut Service, certificate: &Arc<Identity>, request: &Request) -> bool {
    let caller = service.holder(certificate);
    let store = service.store.clone();
    let is_predicted = may_refuse_credential(&mut service.ctx(&store, &caller), request).unwrap();
    let plan = service.decide(&caller, request);
    assert!(is_predicted || !plan.refuses_credential, "{request:?}");
    assert!(plan.reply.is_err() || !plan.refuses_credential, "{request:?}");
    plan.refuses_credential
}

#[test]
fn no_request_gets_a_refused_certificate_an_entry_of_its_own() {
    let mut service = with_ca();
    let olga = client("olga");
    let key = service.key("");
    let revoked = service.seen("uma");
    service.revoke(&revoked);
    service.call("olga", v1::DeletePrincipalRequest { name: "ivy".to_owned() }).reply.unwrap();
    let [used, of_taken_name] = [(); 2].map(|()| new_token(&mut service, &olga, "billing"));
    service.call_with(&used, enrolment()).reply.unwrap();
    let before_issuance = service.store.clone();
    let unrecorded = service.renew(&olga);
    service.store = before_issuance;

    for certificate in [revoked, client("ivy"), used, of_taken_name, unrecorded] {
        for request in every_request(&key, &key, b"x") {
            assert!(is_refused(&mut service, &certificate, &request), "{certificate}: {request:?}");
        }
    }
}

#[test]
fn a_token_is_a_credential_only_for_its_enrolment_and_only_while_it_stands() {
    let mut service = with_ca();
    let olga = client("olga");
    let key = service.key("");
    let token = new_token(&mut service, &olga, "billing");
    for request in every_request(&key, &key, b"x") {
        let is_other = request.action() != Action::EnrolClient;
        assert_eq!(is_refused(&mut service, &token, &request), is_other, "{request:?}");
    }
    let enrol = enrolment().try_into().unwrap();
    service.now_ms += 2 * HOUR_MS;
    assert!(is_refused(&mut service, &token, &enrol), "expired");
    let void = new_token(&mut service, &olga, "billing");
    service.revoke(&olga);
    assert!(is_refused(&mut service, &void, &enrol), "void");
}

#[test]
fn each_denial_of_a_valid_certificate_keeps_its_entry() {
    let mut service = with_ca();
    let key = service.key("");
    for certificate in [client("aud"), client("nobody")] {
        for request in every_request(&key, &key, b"x") {
            assert!(
                !is_refused(&mut service, &certificate, &request),
                "{certificate}: {request:?}"
            );
        }
    }
}
