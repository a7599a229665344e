//! Revocation, the inventory, renewal and enrolment, through the engine.

mod enrolment;
mod formats;
mod inventory;
mod issuing_ca;
mod refused;
mod renewal;
mod revocation;

use std::sync::Arc;

use conclave_kms::{Caller, Refusal, Request};
use conclave_pki::Identity;
use conclave_pki::issuing::IssuingChain;
use conclave_proto::{Feature, audit, seal, v1};
use conclave_seal::approval;
use conclave_seal::operator_share::OperatorShare;
use conclave_store::{Outcome, feature_level};

use crate::common::certificates::{ROOT, client, identity, new_request, sign_ca, start};
use crate::common::{CallResult, Service};

const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;

fn new_service() -> Service {
    let mut service = Service::new();
    service.store.write(vec![feature_level::raise_to(Feature::Certificates.level())]);
    service
}

/// A domain whose CA renews clients and nodes for an hour.
fn with_ca() -> Service {
    let mut service = new_service();
    service.enable_new_ca();
    service
}

fn revoke(certificate: &Identity) -> v1::RevokeCertificateRequest {
    v1::RevokeCertificateRequest {
        kind: certificate.kind().to_string(),
        name: certificate.name().to_owned(),
        serial: certificate.serial().to_owned(),
        reason: "leaked".to_owned(),
        allow_unseen: false,
    }
}

fn renewal() -> v1::RenewCertificateRequest {
    v1::RenewCertificateRequest { request_pem: new_request() }
}

fn parameter<'a>(entry: &'a audit::Entry, name: &str) -> &'a str {
    &entry.parameters.iter().find(|pair| pair.name == name).unwrap().value
}

/// Checks that the caller and the audit entry both get `text`, with this outcome.
#[track_caller]
fn assert_ends(result: CallResult, outcome: audit::Outcome, text: &str) {
    let message = result.reply.unwrap_err().message();
    assert!(message.contains(text) && result.entry.reason.contains(text), "{message}");
    assert_eq!(result.entry.outcome(), outcome, "{message}");
}

#[track_caller]
fn assert_denied(result: CallResult, text: &str) {
    assert_ends(result, audit::Outcome::Denied, text);
}

#[track_caller]
fn assert_refused(result: CallResult, text: &str) {
    assert_ends(result, audit::Outcome::Refused, text);
}

impl CallResult {
    #[track_caller]
    fn response<R: TryFrom<conclave_kms::Response, Error: std::fmt::Debug>>(self) -> R {
        self.reply.unwrap().try_into().unwrap()
    }
}

impl Service {
    fn new_ca_certificate(&mut self, for_nodes: bool) -> String {
        let created: v1::CreateIssuingCaResponse =
            self.call("olga", v1::CreateIssuingCaRequest {}).response();
        sign_ca(&created.request_pem, for_nodes)
    }

    fn operator_approvals(&self, action: &approval::Action) -> Vec<seal::SignedApproval> {
        let shares = self.operator_shares[..2].iter();
        let shares = shares.map(|text| OperatorShare::from_text(text.expose()).unwrap());
        let sign = |share| approval::sign(action, &share, self.now_ms, approval::VALID_MS_DEFAULT);
        shares.map(sign).collect()
    }

    fn enabling(&self, chain_pem: &str, node_lifetime_seconds: u32) -> v1::EnableIssuingCaRequest {
        let terms = seal::EnableIssuingCa {
            certificate_sha256: IssuingChain::parse(chain_pem).unwrap().fingerprint().to_vec(),
            client_lifetime_seconds: 3_600,
            node_lifetime_seconds,
        };
        v1::EnableIssuingCaRequest {
            chain_pem: chain_pem.to_owned(),
            client_lifetime_seconds: 3_600,
            node_lifetime_seconds,
            approvals: self.operator_approvals(&approval::Action::EnableIssuingCa(terms)),
        }
    }

    fn enable_new_ca(&mut self) {
        self.now_ms += 1_000;
        let chain = self.new_ca_certificate(true);
        self.call("olga", self.enabling(&chain, 3_600)).reply.unwrap();
    }

    #[track_caller]
    fn renew(&mut self, present: &Arc<Identity>) -> Arc<Identity> {
        let renewed: v1::RenewCertificateResponse = self.call_with(present, renewal()).response();
        identity(&renewed.chain_pem)
    }

    #[track_caller]
    fn revoke(&mut self, certificate: &Identity) -> v1::RevokeCertificateResponse {
        self.call("olga", revoke(certificate)).response()
    }

    fn present(&mut self, certificate: &Arc<Identity>) -> CallResult {
        self.call_with(certificate, v1::GetCallerIdentityRequest {})
    }

    fn works(&mut self, certificate: &Arc<Identity>) -> bool {
        self.present(certificate).reply.is_ok()
    }

    /// A certificate of the root that the domain has seen.
    fn seen(&mut self, name: &str) -> Arc<Identity> {
        let certificate = client(name);
        assert!(self.works(&certificate));
        certificate
    }

    fn inventory(&mut self) -> Vec<v1::CertificateInfo> {
        let (mut all, mut marker) = (Vec::new(), Some(String::new()));
        while let Some(after) = marker {
            let request = v1::ListCertificatesRequest { limit: Some(7), marker: after };
            let page: v1::ListCertificatesResponse = self.call("aud", request).response();
            all.extend(page.certificates);
            marker = page.next_marker;
        }
        all
    }

    fn listed(&mut self, certificate: &Identity) -> v1::CertificateInfo {
        self.inventory().into_iter().find(|it| it.serial == certificate.serial()).unwrap()
    }

    /// Decides now, and returns a function that tells later whether the decision conflicts.
    fn decide_early<R: TryInto<Request, Error = Refusal>>(
        &mut self,
        certificate: &Arc<Identity>,
        request: R,
    ) -> impl FnOnce(&mut Self) -> bool + use<R> {
        let caller = self.holder(certificate);
        let plan = self.decide(&caller, &request.try_into().unwrap());
        assert!(plan.reply.is_ok());
        |service| {
            matches!(service.store.commit(plan.body, service.now_ms), Outcome::Conflict { .. })
        }
    }

    fn call_as_node(&mut self, request: &Request) -> CallResult {
        self.call_as(&Caller::node("node-1"), request)
    }
}
