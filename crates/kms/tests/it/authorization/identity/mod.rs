//! Workload identity, through the engine. The lanes `sts` of `scripts/integrations` test the
//! protocols, and the tokens of an independent signer.

mod causes;
mod changes;
mod claim_names;
mod following;
mod formats;
mod key_sets;
mod restrictions;
mod sessions;
mod tokens;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use conclave_crypto::SeededEntropy;
use conclave_crypto::ed25519::SigningKey;
use conclave_kms::Caller;
use conclave_kms::identity::*;
use conclave_proto::record;
use conclave_proto::seal::SignedApproval;
use conclave_seal::approval;
use conclave_seal::operator_share::OperatorShare;
use conclave_store::{Kind, Outcome, RecordId, View, Write};
use prost::Message;

use super::*;
use crate::common::{CallResult, NOW_MS, encrypt, pairs};

const URL: &str = "https://issuer.test";
const KEY: &str = "alias/a";

fn signing_key(number: u64) -> SigningKey {
    SigningKey::generate(&mut SeededEntropy::from_number(number)).unwrap()
}

fn jwk(number: u64) -> Value {
    let x = BASE64.encode(signing_key(number).verifying_key().as_bytes());
    json!({ "kid": format!("k{number}"), "kty": "OKP", "crv": "Ed25519", "x": x })
}

fn sign(key: u64, header: &Value, claims: &str) -> String {
    let message = format!("{}.{}", BASE64.encode(header.to_string()), BASE64.encode(claims));
    format!("{message}.{}", BASE64.encode(signing_key(key).sign(message.as_bytes())))
}

/// The object with these members replaced. Null removes a member.
fn changed(mut object: Value, changes: Value) -> Value {
    let members = object.as_object_mut().unwrap();
    members.extend(changes.as_object().unwrap().clone());
    members.retain(|_, value| !value.is_null());
    object
}

fn claims(changes: Value) -> String {
    let exp = (NOW_MS + DAY_MS) / 1000;
    changed(json!({ "iss": URL, "sub": "pod:a", "aud": ["conclave"], "exp": exp }), changes)
        .to_string()
}

pub(crate) fn token(key: u64, changes: Value) -> String {
    sign(key, &json!({ "alg": "EdDSA", "kid": format!("k{key}") }), &claims(changes))
}

pub(crate) fn terms(name: &str) -> IssuerTerms {
    IssuerTerms::parse(name.into(), URL.into(), "conclave".into()).unwrap()
}

pub(crate) fn trust(subject: &str) -> v1::TrustInfo {
    v1::TrustInfo {
        issuer: "k8s".into(),
        subject: subject.into(),
        claims: [].into(),
        duration_seconds_max: 7200,
        has_claim_paths: false,
    }
}

pub(crate) fn distrust(subject: &str) -> v1::RemoveTrustRequest {
    v1::RemoveTrustRequest {
        role: "app".into(),
        issuer: "k8s".into(),
        subject: subject.into(),
        claims: [].into(),
    }
}

pub(crate) fn remove_issuer() -> v1::RemoveIssuerRequest {
    v1::RemoveIssuerRequest { name: "k8s".into() }
}

fn allow(action: &str) -> Value {
    json!({ "Effect": "Allow", "Action": action, "Resource": "*" })
}

/// A domain whose role `app` allows everything, and trusts `pod:*` of the issuer `k8s`.
fn trusting() -> Service {
    let mut service = Service::new();
    service.key(KEY);
    service.add_holder("app", allow("*"));
    service.put_issuer("k8s", &[1]);
    service.add_trust("app", trust("pod:*"));
    service
}

#[track_caller]
fn assert_fails(result: CallResult, text: &str) {
    let message = result.reply.unwrap_err().message();
    assert!(message.contains(text) && result.entry.reason.contains(text), "{message}");
}

impl Service {
    pub(crate) fn approve_identity(&mut self, change: &IdentityChange) -> Vec<SignedApproval> {
        self.now_ms += 10;
        let shares = self.operator_shares[..2]
            .iter()
            .map(|text| OperatorShare::from_text(text.expose()).unwrap());
        shares
            .map(|share| approval::sign(&change.to_action(), &share, self.now_ms, DAY_MS))
            .collect()
    }

    pub(crate) fn issuer_request(&mut self, name: &str, keys: &[u64]) -> v1::PutIssuerRequest {
        let jwks = json!({ "keys": keys.iter().copied().map(jwk).collect::<Value>() }).to_string();
        let keys = KeySet::parse(&jwks).unwrap().keys;
        let approvals =
            self.approve_identity(&IdentityChange::PutIssuer { issuer: terms(name), keys });
        v1::PutIssuerRequest {
            name: name.into(),
            url: URL.into(),
            audience: "conclave".into(),
            jwks,
            approvals,
            key_source: None,
            trust_terms: None,
        }
    }

    /// Registers `k8s` with the first key and these terms for its trusts.
    pub(crate) fn set_trust_terms(
        &mut self,
        rule: &str,
        accounts: &[&str],
        prefix: &str,
    ) -> CallResult {
        let message = v1::TrustTerms {
            rule: rule.into(),
            accounts: strings(accounts),
            subject_prefix: prefix.into(),
        };
        let request = self.issuer_request("k8s", &[1]);
        let change = IdentityChange::PutIssuer {
            issuer: terms("k8s"),
            keys: KeySet::parse(&request.jwks).unwrap().keys,
        };
        let parsed = conclave_kms::identity::TrustTerms::parse(message.clone()).unwrap();
        let approvals = self.approve_identity(&change.with_trust_terms(Some(parsed)));
        self.call("olga", v1::PutIssuerRequest { approvals, trust_terms: Some(message), ..request })
    }

    pub(crate) fn put_issuer(&mut self, name: &str, keys: &[u64]) {
        let request = self.issuer_request(name, keys);
        self.must("olga", request);
    }

    fn role_info(&mut self, name: &str) -> v1::RoleInfo {
        let listed = self.call("aud", v1::ListRolesRequest::default()).reply.unwrap();
        let roles = v1::ListRolesResponse::try_from(listed).unwrap().roles;
        roles.into_iter().find(|role| role.name == name).unwrap()
    }

    pub(crate) fn trust_request(
        &mut self,
        role: &str,
        trust: v1::TrustInfo,
    ) -> v1::AddTrustRequest {
        let change = IdentityChange::add_trust(terms(&trust.issuer), &trust, &self.role_info(role));
        v1::AddTrustRequest {
            role: role.into(),
            trust: Some(trust),
            approvals: self.approve_identity(&change),
        }
    }

    pub(crate) fn add_trust(&mut self, role: &str, trust: v1::TrustInfo) {
        let request = self.trust_request(role, trust);
        self.must("olga", request);
    }

    pub(crate) fn verify_token(&mut self, token: &str) -> Result<VerifiedToken, TokenError> {
        let issuers = read_issuers(&mut self.ctx(&self.store.clone(), &Caller::node("n"))).unwrap();
        VerifiedToken::verify(token, &issuers, self.now_ms)
    }

    pub(crate) fn assume_request(&mut self, role: &str, token: &str) -> (Caller, Request) {
        let request = v1::AssumeRoleWithWebIdentityRequest {
            role_arn: role.into(),
            role_session_name: "test".into(),
            ..Default::default()
        };
        let (terms, token) =
            (SessionTerms::parse(&request).unwrap(), self.verify_token(token).unwrap());
        (self.caller(&token.principal()), AssumeRole { terms, token }.into())
    }

    fn assume(&mut self, role: &str, token: &str) -> CallResult {
        let (caller, request) = self.assume_request(role, token);
        self.call_as(&caller, &request)
    }

    /// Returns the session token.
    pub(crate) fn log_in(&mut self, role: &str, subject: &str) -> String {
        let reply = self.assume(role, &token(1, json!({ "sub": subject }))).reply.unwrap();
        v1::AssumeRoleWithWebIdentityResponse::try_from(reply).unwrap().session_token
    }

    /// Acts like a listener.
    pub(crate) fn session_caller(&mut self, token: &str) -> Option<Caller> {
        let (session, _) =
            find_session(&mut self.ctx(&self.store.clone(), &Caller::node("n")), token).unwrap()?;
        let caller = self.caller(&session.principal());
        Some(Caller { session: Some(session.into()), ..caller })
    }

    fn call_in_session(
        &mut self,
        token: &str,
        request: impl TryInto<Request, Error = Refusal>,
    ) -> CallResult {
        let caller = self.session_caller(token).unwrap();
        self.call_as(&caller, &request.try_into().unwrap())
    }

    fn session_works(&mut self, token: &str) -> bool {
        self.session_caller(token).is_some()
            && self.call_in_session(token, encrypt(KEY, b"x")).reply.is_ok()
    }
}
