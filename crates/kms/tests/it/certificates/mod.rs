//! Revocation, the inventory, renewal and enrolment, through the engine.

mod approved;
mod calendar;
mod enrolment;
mod formats;
mod inventory;
mod issuing_ca;
mod marks;
mod nodes;
pub(crate) mod orders;
mod previous_pair;
mod refused;
mod renewal;
mod replaced_people;
mod replacement;
mod revocation;
mod token_kinds;
mod token_lapse;
mod two_people;
mod without_rights;

use std::sync::Arc;

use conclave_input::time::{DAY_MS, HOUR_MS};
use conclave_kms::access::{Settings, enable_ca_action};
use conclave_kms::{Caller, Refusal, Request};
use conclave_pki::Identity;
use conclave_pki::issuing::IssuingChain;
use conclave_proto::{Feature, audit, seal, v1};
use conclave_seal::approval;
use conclave_seal::operator_share::OperatorShare;
use conclave_store::Outcome;

use crate::common::certificates::{ROOT, client, identity, new_request, sign_ca, start};
use crate::common::{CallResult, Service};

/// A domain whose CA renews clients and nodes for an hour.
fn with_ca() -> Service {
    let mut service = Service::new();
    service.enable_new_ca();
    service
}

pub(crate) fn revoke(certificate: &Identity) -> v1::RevokeCertificateRequest {
    v1::RevokeCertificateRequest {
        kind: certificate.kind().to_string(),
        name: certificate.name().to_owned(),
        serial: certificate.serial().to_owned(),
        reason: "leaked".to_owned(),
        allow_unseen: false,
    }
}

pub(crate) fn renewal() -> v1::RenewCertificateRequest {
    v1::RenewCertificateRequest { request_pem: new_request(), keeps_previous: false }
}

pub(crate) fn token_request(name: &str) -> v1::CreateEnrolmentTokenRequest {
    let roles = vec!["key-user".to_owned()];
    v1::CreateEnrolmentTokenRequest { name: name.to_owned(), roles, ..Default::default() }
}

/// For a principal with the role `key-user`.
pub(crate) fn replacement_request(name: &str) -> v1::CreateEnrolmentTokenRequest {
    v1::CreateEnrolmentTokenRequest { replace: true, ..token_request(name) }
}

#[track_caller]
fn new_token(service: &mut Service, creator: &Arc<Identity>, name: &str) -> Arc<Identity> {
    let token: v1::CreateEnrolmentTokenResponse =
        service.call_with(creator, token_request(name)).response();
    identity(&token.chain_pem)
}

pub(crate) fn enrolment() -> v1::EnrolClientRequest {
    v1::EnrolClientRequest { request_pem: new_request() }
}

pub(crate) fn set_mark(name: &str, marked: bool) -> v1::SetPrincipalMarkRequest {
    v1::SetPrincipalMarkRequest { name: name.to_owned(), marked, approvals: Vec::new() }
}

pub(crate) fn set_roles(name: &str, roles: &[&str]) -> v1::SetPrincipalRolesRequest {
    let roles = roles.iter().map(|role| (*role).to_owned()).collect();
    v1::SetPrincipalRolesRequest { name: name.to_owned(), roles }
}

/// The first change of the settings.
fn set_approvers(names: &[&str], threshold: u32) -> v1::PutAccessSettingsRequest {
    let mut settings = Settings::default().info().clone();
    settings.approvers = names.iter().map(|name| (*name).to_owned()).collect();
    settings.approval_threshold = threshold;
    v1::PutAccessSettingsRequest { settings: Some(settings) }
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
    pub(crate) fn response<R: TryFrom<conclave_kms::Response, Error: std::fmt::Debug>>(self) -> R {
        self.reply.unwrap().try_into().unwrap()
    }
}

impl Service {
    fn new_ca_certificate(&mut self, for_nodes: bool) -> String {
        let created: v1::CreateIssuingCaResponse =
            self.call("olga", v1::CreateIssuingCaRequest {}).response();
        sign_ca(&created.request_pem, for_nodes)
    }

    pub(crate) fn operator_approvals(
        &self,
        action: &approval::Action,
    ) -> Vec<seal::SignedApproval> {
        let shares = self.operator_shares[..2].iter();
        let shares = shares.map(|text| OperatorShare::from_text(text.expose()).unwrap());
        let sign = |share| approval::sign(action, &share, self.now_ms, approval::VALID_MS_DEFAULT);
        shares.map(sign).collect()
    }

    pub(crate) fn enabling(
        &self,
        chain_pem: &str,
        node_lifetime_seconds: u32,
    ) -> v1::EnableIssuingCaRequest {
        self.enabling_with_rule(chain_pem, node_lifetime_seconds, "")
    }

    /// Enables the present CA again, with this rule for enrolment.
    pub(crate) fn choose_enrolment(&mut self, rule: &str) -> CallResult {
        self.now_ms += 1_000;
        let ca: v1::GetIssuingCaResponse = self.call("aud", v1::GetIssuingCaRequest {}).response();
        self.call("olga", self.enabling_with_rule(&ca.chain_pem, 3_600, rule))
    }

    /// The signed terms for the present CA that mark these people, whose names must be sorted.
    pub(crate) fn terms_with_people(&mut self, names: &[&str]) -> v1::EnableIssuingCaRequest {
        self.terms_with_tokens(names, &[])
    }

    pub(crate) fn terms_with_tokens(
        &mut self,
        names: &[&str],
        kinds: &[&str],
    ) -> v1::EnableIssuingCaRequest {
        let tokens = crate::replication::world::strings(kinds);
        self.now_ms += 1_000;
        let ca: v1::GetIssuingCaResponse = self.call("aud", v1::GetIssuingCaRequest {}).response();
        let request = self.enabling_with_rule(&ca.chain_pem, 0, "two-person");
        let people = crate::replication::world::strings(names);
        let terms = seal::EnableIssuingCa {
            certificate_sha256: IssuingChain::parse(&ca.chain_pem).unwrap().fingerprint().to_vec(),
            client_lifetime_seconds: request.client_lifetime_seconds,
            node_lifetime_seconds: 0,
            enrolment: request.enrolment.clone(),
            people: people.clone(),
            tokens: tokens.clone(),
        };
        v1::EnableIssuingCaRequest {
            people,
            tokens,
            approvals: self.operator_approvals(&enable_ca_action(terms)),
            ..request
        }
    }

    fn enabling_with_rule(
        &self,
        chain_pem: &str,
        node_lifetime_seconds: u32,
        enrolment: &str,
    ) -> v1::EnableIssuingCaRequest {
        let terms = seal::EnableIssuingCa {
            certificate_sha256: IssuingChain::parse(chain_pem).unwrap().fingerprint().to_vec(),
            client_lifetime_seconds: 3_600,
            node_lifetime_seconds,
            enrolment: enrolment.to_owned(),
            ..Default::default()
        };
        v1::EnableIssuingCaRequest {
            chain_pem: chain_pem.to_owned(),
            client_lifetime_seconds: 3_600,
            node_lifetime_seconds,
            enrolment: enrolment.to_owned(),
            approvals: self.operator_approvals(&enable_ca_action(terms)),
            ..Default::default()
        }
    }

    pub(crate) fn enable_new_ca(&mut self) {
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
            let request =
                v1::ListCertificatesRequest { limit: Some(7), marker: after, all_accounts: false };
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
