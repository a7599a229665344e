//! Seeded choices, scripted entries, and shortcuts for a domain in memory.

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD as BASE64};
use conclave_analysis::access::{Key, Keys, Kinds, Model};
use conclave_analysis::account::CallerAccount;
use conclave_analysis::usage::Usage;
use conclave_api::{KeyService, error::RequestError};
use conclave_crypto::{Entropy, SeededEntropy, ed25519::SigningKey};
use conclave_input::time::DAY_MS;
use conclave_kms::access::{Role, Settings};
use conclave_kms::identity::{
    AssumeRole, IdentityChange, IssuerTerms, KeySet, SessionTerms, VerifiedToken, find_session,
    read_issuers,
};
use conclave_kms::{Caller, DomainInfo, Refusal, Request, Response};
use conclave_policy::{Policy, PolicyKind};
use conclave_proto::audit::{AccessCheck, Entry, Outcome, Pair};
use conclave_proto::v1;
use conclave_test_domain::{ACCOUNT, NAME, TestDomain};
use futures::FutureExt;
use serde_json::{Value, json};

/// Monday, 2026-03-02.
pub(crate) const START_MS: u64 = 20_514 * DAY_MS;

pub(crate) struct Dice(SeededEntropy);

impl Dice {
    pub(crate) fn new(seed: u64) -> Self {
        Self(SeededEntropy::from_number(seed))
    }

    pub(crate) fn below(&mut self, end: u64) -> u64 {
        let mut bytes = [0; 8];
        self.0.fill(&mut bytes);
        u64::from_le_bytes(bytes) % end
    }

    pub(crate) fn chance(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }

    pub(crate) fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.below(items.len() as u64) as usize].clone()
    }
}

pub(crate) fn key_arn(id: &str) -> String {
    format!("arn:aws:kms:{NAME}:{ACCOUNT}:key/{id}")
}

pub(crate) fn iam(name: &str) -> String {
    format!("arn:aws:iam::{ACCOUNT}:{name}")
}

pub(crate) fn policy(statements: Value) -> String {
    json!({ "Version": "2012-10-17", "Statement": statements }).to_string()
}

/// A successful Decrypt.
pub(crate) fn decryption(day: u64, principal: &str, key: &str, address: &str) -> Entry {
    Entry {
        time_ms: START_MS + day * DAY_MS,
        principal: principal.to_owned(),
        source_address: format!("{address}:4711"),
        action: "Decrypt".to_owned(),
        resources: vec![key_arn(key)],
        checks: vec![AccessCheck::default()],
        outcome: Outcome::Success.into(),
        ..Entry::default()
    }
}

/// A success of `alice`.
pub(crate) fn event(day: i64, action: &str, resources: &[&str], pairs: &[(&str, &str)]) -> Entry {
    let parameters =
        pairs.iter().map(|&(name, value)| Pair { name: name.into(), value: value.into() });
    Entry {
        time_ms: START_MS.saturating_add_signed(day * DAY_MS.cast_signed()),
        principal: "alice".to_owned(),
        action: action.to_owned(),
        resources: resources.iter().map(|name| (*name).to_owned()).collect(),
        parameters: parameters.collect(),
        outcome: Outcome::Success.into(),
        ..Entry::default()
    }
}

pub(crate) fn fold<'a>(entries: impl IntoIterator<Item = &'a Entry>) -> Usage {
    let mut usage = Usage::default();
    entries.into_iter().for_each(|entry| usage.add(entry));
    usage
}

pub(crate) fn denied(entry: Entry) -> Entry {
    Entry { outcome: Outcome::Denied.into(), ..entry }
}

#[track_caller]
pub(crate) fn must(
    domain: &TestDomain,
    principal: &str,
    message: impl TryInto<Request, Error = Refusal>,
) {
    domain.run(principal, &message.try_into().unwrap()).unwrap();
}

pub(crate) fn caller(name: &str) -> Caller {
    Caller { principal: name.to_owned(), ..Caller::node("") }
}

/// Executes a request under a new request id.
pub(crate) fn execute(
    domain: &TestDomain,
    from: &Caller,
    request: Request,
) -> Result<Response, RequestError> {
    let from = Caller { request_id: caller("").request_id, ..from.clone() };
    Ok(domain.execute(&from, std::time::Duration::MAX, request).now_or_never().unwrap()?.response)
}

pub(crate) fn create_key(domain: &TestDomain, request: v1::CreateKeyRequest) -> v1::KeyMetadata {
    domain.call::<v1::CreateKeyResponse>("admin", request).unwrap().key_metadata.unwrap()
}

pub(crate) fn put_policy(arn: &str, policy: &str) -> v1::PutKeyPolicyRequest {
    v1::PutKeyPolicyRequest {
        key_id: arn.into(),
        policy: policy.into(),
        bypass_policy_lockout_safety_check: true,
        ..Default::default()
    }
}

pub(crate) fn grant(arn: &str, grantee: &str, operations: &[&str]) -> v1::CreateGrantRequest {
    let operations = operations.iter().map(|name| (*name).to_owned()).collect();
    v1::CreateGrantRequest {
        key_id: arn.into(),
        grantee_principal: iam(grantee),
        operations,
        ..Default::default()
    }
}

pub(crate) fn context(tenant: Option<&str>) -> BTreeMap<String, String> {
    tenant.map(|name| ("tenant".to_owned(), name.to_owned())).into_iter().collect()
}

pub(crate) fn give_role(domain: &TestDomain, principal: &str, role: &str) -> u64 {
    let until_ms = domain.now_ms().unwrap() + 3_600_000;
    let request = Request::role_from_operators(role.into(), "test".into(), until_ms, "1,2".into());
    domain.run(principal, &request.unwrap()).unwrap();
    until_ms
}

pub(crate) fn create_role(domain: &TestDomain, name: &str, policy: String) {
    must(
        domain,
        "operator",
        v1::CreateRoleRequest {
            name: name.into(),
            policies: [("p".into(), policy)].into(),
            ..Default::default()
        },
    );
}

/// Reads the grants, and then sets a policy that may forbid any further read.
pub(crate) fn finish_key(
    domain: &TestDomain,
    metadata: v1::KeyMetadata,
    policy_text: String,
) -> Key {
    let request = v1::ListGrantsRequest { key_id: metadata.arn.clone(), ..Default::default() };
    let grants = domain.call::<v1::ListGrantsResponse>("admin", request).unwrap().grants;
    must(domain, "admin", put_policy(&metadata.arn, &policy_text));
    let policy = Arc::new(Policy::parse(&policy_text, PolicyKind::Key).unwrap());
    Key { metadata, policy_text, policy, grants, knows_grants: true, rotation_days: None }
}

pub(crate) fn read_model(domain: &TestDomain) -> Model {
    read_model_as(domain, "auditor", CallerAccount::Only)
}

/// The model that `auditor`, a principal of `account`, reads.
pub(crate) fn read_model_as(domain: &TestDomain, auditor: &str, account: CallerAccount) -> Model {
    let settings: v1::GetAccessSettingsResponse =
        domain.call(auditor, v1::GetAccessSettingsRequest {}).unwrap();
    let listed: v1::ListPrincipalsResponse =
        domain.call(auditor, v1::ListPrincipalsRequest::default()).unwrap();
    let roles = list_roles(domain, auditor);
    let trusted = roles.iter().filter(|role| !role.trusts.is_empty());
    let stored = roles.iter().filter(|role| !role.built_in);
    Model {
        domain: DomainInfo {
            name: NAME.into(),
            account: account.further_id().unwrap_or(ACCOUNT).into(),
        },
        account,
        feature_level: domain.feature_level(),
        now_ms: domain.now_ms().unwrap(),
        caller: auditor.into(),
        node_region: NAME.into(),
        known: Kinds::ALL,
        settings: Arc::new(Settings::parse(settings.settings.unwrap()).unwrap()),
        roles: stored
            .map(|it| (it.name.clone(), Arc::new(Role::parse(it.clone()).unwrap())))
            .collect(),
        trusts: trusted.map(|it| (it.name.clone(), it.trusts.clone())).collect(),
        principals: listed.principals.into_iter().map(|it| (it.name.clone(), it)).collect(),
        keys: Keys::default(),
        open_tokens: Some(Vec::new()),
    }
}

fn list_roles(domain: &TestDomain, auditor: &str) -> Vec<v1::RoleInfo> {
    domain.call::<v1::ListRolesResponse>(auditor, v1::ListRolesRequest::default()).unwrap().roles
}

/// Lets `role` trust `pattern` of the issuer `ci`, and returns a session of the subject `job:1`.
pub(crate) fn log_in(domain: &TestDomain, role: &str, pattern: &str) -> Caller {
    let key = SigningKey::generate(&mut SeededEntropy::from_number(1)).unwrap();
    let x = BASE64.encode(key.verifying_key().as_bytes());
    let jwks =
        json!({ "keys": [{ "kid": "k", "kty": "OKP", "crv": "Ed25519", "x": x }] }).to_string();
    let [name, url, audience] = ["ci", "https://issuer.test", "conclave"].map(str::to_owned);
    let now_ms = domain.now_ms().unwrap();
    let claims =
        json!({ "iss": url, "sub": "job:1", "aud": audience, "exp": now_ms / 1000 + 3_600 });
    let issuer = IssuerTerms::parse(name.clone(), url.clone(), audience.clone()).unwrap();
    let change = IdentityChange::PutIssuer {
        issuer: issuer.clone(),
        keys: KeySet::parse(&jwks).unwrap().keys,
    };
    must(
        domain,
        "operator",
        v1::PutIssuerRequest {
            name,
            url,
            audience,
            jwks,
            key_source: None,
            approvals: domain.approve(&change.to_action()),
            trust_terms: None,
        },
    );

    let trust = v1::TrustInfo {
        issuer: "ci".into(),
        subject: pattern.into(),
        claims: [].into(),
        duration_seconds_max: 3_600,
        has_claim_paths: false,
    };
    let info = list_roles(domain, "auditor").into_iter().find(|it| it.name == role).unwrap();
    let approvals = domain.approve(&IdentityChange::add_trust(issuer, &trust, &info).to_action());
    must(
        domain,
        "operator",
        v1::AddTrustRequest { role: role.into(), trust: Some(trust), approvals },
    );

    let signed = [json!({ "alg": "EdDSA", "kid": "k" }), claims]
        .map(|it| BASE64.encode(it.to_string()))
        .join(".");
    let token = format!("{signed}.{}", BASE64.encode(key.sign(signed.as_bytes())));
    let token =
        VerifiedToken::verify(&token, &domain.look_up(read_issuers).unwrap(), now_ms).unwrap();
    let request = v1::AssumeRoleWithWebIdentityRequest {
        role_arn: role.into(),
        role_session_name: "test".into(),
        ..Default::default()
    };
    let subject = caller(&token.principal());
    let assumed = execute(
        domain,
        &subject,
        AssumeRole { terms: SessionTerms::parse(&request).unwrap(), token }.into(),
    );
    let token =
        v1::AssumeRoleWithWebIdentityResponse::try_from(assumed.unwrap()).unwrap().session_token;
    let (session, _) = domain.look_up(|context| find_session(context, &token)).unwrap().unwrap();
    Caller { session: Some(session.into()), ..subject }
}
