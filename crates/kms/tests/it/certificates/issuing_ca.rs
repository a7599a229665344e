//! Only k operators enable a CA, and a retirement ends the renewals but not the certificates.

use super::*;

fn state(service: &mut Service) -> String {
    service.call("aud", v1::GetIssuingCaRequest {}).response::<v1::GetIssuingCaResponse>().state
}

#[test]
fn a_ca_needs_k_fresh_approvals_of_its_exact_terms() {
    let mut service = Service::new();
    assert_refused(service.call_with(&client("uma"), renewal()), "no active issuing CA");
    let chain = service.new_ca_certificate(true);
    let approved = service.enabling(&chain, 0);
    let again = service.new_ca_certificate(true);
    for changed in [
        v1::EnableIssuingCaRequest {
            approvals: approved.approvals[..1].to_vec(),
            ..approved.clone()
        },
        v1::EnableIssuingCaRequest { node_lifetime_seconds: 60, ..approved.clone() },
        v1::EnableIssuingCaRequest { client_lifetime_seconds: 60, ..approved.clone() },
        v1::EnableIssuingCaRequest { chain_pem: again, ..approved.clone() },
    ] {
        assert_denied(service.call("olga", changed), "approvals of k operators");
    }
    let foreign = service.enabling(&sign_ca(&new_request(), false), 0);
    assert_refused(service.call("olga", foreign), "does not have the key");
    assert_eq!(state(&mut service), "none");

    service.call("olga", approved.clone()).reply.unwrap();
    assert_eq!(state(&mut service), "active");
    assert_denied(service.call("olga", approved), "older than the last change of the issuing CA");
}

#[test]
fn a_root_or_a_client_certificate_is_no_issuing_ca() {
    let client = ROOT.issue_client(&"uma".parse().unwrap(), 1, start()).unwrap().certificate_pem;
    for pem in [ROOT.reissue().unwrap(), client, String::new()] {
        IssuingChain::parse(&pem).unwrap_err();
    }
}

#[test]
fn after_a_theft_issued_certificates_work_and_renew_under_the_next_ca() {
    let mut service = with_ca();
    let issued = service.renew(&client("uma"));
    let pending = service.new_ca_certificate(true);
    let (store, node) = (service.store.clone(), Caller::node("node-1"));
    let retirement = Request::retire_stolen_ca(&mut service.ctx(&store, &node)).unwrap().unwrap();
    service.call_as_node(&retirement).reply.unwrap();

    assert_eq!(state(&mut service), "retired");
    assert!(service.works(&issued));
    assert_refused(service.call_with(&issued, renewal()), "no active issuing CA");
    assert_refused(service.call("olga", service.enabling(&pending, 0)), "does not have the key");
    service.enable_new_ca();
    let next = service.renew(&issued);
    assert!(service.works(&next) && next.issuer() != issued.issuer());
}

#[test]
fn no_certificate_outlives_the_ca() {
    let mut service = with_ca();
    let ca: v1::GetIssuingCaResponse = service.call("aud", v1::GetIssuingCaRequest {}).response();
    let first = ROOT.issue_client(&"uma".parse().unwrap(), 2_000, start()).unwrap();
    let first = identity(&first.certificate_pem);
    service.now_ms = ca.not_after_ms - 60_000;
    assert_eq!(service.renew(&first).not_after().unsigned_abs() * 1000, ca.not_after_ms);
    service.now_ms += 61_000;
    assert_refused(service.call_with(&first, renewal()), "outside its period");
}

#[test]
fn approvals_from_a_clock_that_leads_by_15_minutes_work_once_and_later_ones_never() {
    const LEAD_MS_MAX: u64 = 900_000;
    let mut service = Service::new();
    let chain = service.new_ca_certificate(true);
    let enable = |service: &mut Service, lead_ms: u64| {
        service.now_ms += lead_ms;
        let request = service.enabling(&chain, 3_600);
        service.now_ms -= lead_ms;
        service.call("olga", request)
    };
    assert_denied(enable(&mut service, LEAD_MS_MAX + 1), "the clock there is wrong");
    enable(&mut service, LEAD_MS_MAX).reply.unwrap();
    assert_denied(enable(&mut service, LEAD_MS_MAX), "older than the last change");
    service.now_ms += 1;
    enable(&mut service, LEAD_MS_MAX).reply.unwrap();
}
