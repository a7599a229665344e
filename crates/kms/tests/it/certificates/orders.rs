//! Orders of certificates, and the share holders' approvals of them.

use conclave_crypto::sha256;
use conclave_kms::identity::{CertificateChange, IdentityChange};
use conclave_pki::issuing::RenewalRequest;

use super::*;

/// For a new key.
pub(crate) fn client_order(name: &str) -> v1::CertificateOrder {
    v1::CertificateOrder {
        kind: "client".to_owned(),
        name: name.to_owned(),
        request_pem: new_request(),
        ..Default::default()
    }
}

/// For a new key.
pub(crate) fn node_order(name: &str) -> v1::CertificateOrder {
    v1::CertificateOrder {
        kind: "node".to_owned(),
        hosts: vec![format!("{name}.example.test"), "192.0.2.4".to_owned()],
        region: "eu".to_owned(),
        ..client_order(name)
    }
}

pub(crate) fn fingerprint_of(request_pem: &str) -> [u8; 32] {
    sha256(&[&RenewalRequest::parse(request_pem).unwrap().public_key()])
}

/// The change that the share holders review.
#[track_caller]
pub(super) fn prepare(service: &mut Service, order: &v1::CertificateOrder) -> CertificateChange {
    let request = v1::PrepareCertificateRequest { order: Some(order.clone()) };
    let prepared: v1::PrepareCertificateResponse = service.call("olga", request).response();
    match serde_json::from_str(&prepared.change).unwrap() {
        IdentityChange::IssueCertificate(change) => change,
        other => panic!("{other:?}"),
    }
}

/// The approvals of k share holders.
pub(crate) fn approve_change(
    service: &Service,
    change: &CertificateChange,
) -> Vec<seal::SignedApproval> {
    service.operator_approvals(&IdentityChange::IssueCertificate(change.clone()).to_action())
}

/// The order with its approvals. They are newer than all earlier requests, and older than all later ones.
#[track_caller]
pub(crate) fn sign_order(
    service: &mut Service,
    order: v1::CertificateOrder,
) -> v1::IssueCertificateRequest {
    service.now_ms += 1_000;
    let change = prepare(service, &order);
    let approvals = approve_change(service, &change);
    service.now_ms += 1_000;
    v1::IssueCertificateRequest { order: Some(order), approvals }
}

/// As an operator of the first account.
pub(crate) fn send_order(
    service: &mut Service,
    request: v1::IssueCertificateRequest,
) -> CallResult {
    service.call_with(&client("olga"), request)
}

#[track_caller]
pub(super) fn certificate_of(result: CallResult) -> Arc<Identity> {
    identity(&result.response::<v1::IssueCertificateResponse>().chain_pem)
}

#[track_caller]
pub(crate) fn issue(service: &mut Service, order: v1::CertificateOrder) -> Arc<Identity> {
    let signed = sign_order(service, order);
    certificate_of(send_order(service, signed))
}
