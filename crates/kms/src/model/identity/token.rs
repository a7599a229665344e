//! Verifies a JWT against the registered issuers. `jsonwebtoken` checks the form and the signature.
//! The times are compared here, because only the cluster time counts.

use std::collections::BTreeMap;
use std::sync::Arc;

use conclave_audit::subject::subject_name;
use jsonwebtoken::{TokenData, Validation};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

use super::claim::ClaimName;
use super::issuer::{Issuer, IssuerKey};
use super::restrictions::{MalformedClaim, ROLES_CLAIM, Restrictions};
use super::text::{is_plain, to_plain};

/// The longest token, as in AWS STS.
pub const TOKEN_BYTES_MAX: usize = 20_000;
/// The tolerated lead of an issuer's clock. The expiry has no such tolerance.
const CLOCK_LEAD_MS: u64 = 60_000;
/// A subject may be opaque, or stand for many people, and the token is gone after the login. The
/// list is short, because nothing can be erased from the audit log.
const IDENTIFYING_CLAIMS: [&str; 9] = [
    // OpenID Connect Core, 5.1: Keycloak, Okta, Auth0, Google, Dex and others.
    "preferred_username",
    "email",
    // Entra ID: the object in the directory, its tenant, and the name in tokens of version 1.
    "oid",
    "tid",
    "upn",
    // Who has started the job, at GitHub and at GitLab.
    "actor",
    "user_login",
    // Dex: the id at the upstream provider.
    "/federated_claims/user_id",
    "/kubernetes.io/pod/name",
];

/// Why a token identifies nobody. Only a genuine token learns anything about the issuers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum TokenError {
    #[error(
        "The token is not a signed JWT of at most {TOKEN_BYTES_MAX} bytes with the claims iss, \
         sub, aud and exp"
    )]
    Malformed,
    #[error(
        "No registered issuer has signed the token with an algorithm of its key. Compare the \
         token's iss and kid with `conclave issuer list`"
    )]
    Unverified,
    #[error("Incorrect token audience. Request a token for the audience in `conclave issuer list`")]
    Audience,
    #[error(
        "The issuer's keys have not been fetched for too long. An operator finds the cause with \
         `conclave doctor`"
    )]
    KeysExpired,
    #[error("The token has expired; get a new token from the issuer")]
    Expired,
    #[error("The token is not valid yet; check the issuer's clock")]
    Early,
    #[error("The token's subject must have 1 to 255 printable ASCII characters")]
    Subject,
    #[error(transparent)]
    Claim(#[from] MalformedClaim),
    #[error(
        "The token's claim {ROLES_CLAIM} does not list the exact ARN of the requested role; choose \
         a listed role, or get another token"
    )]
    UnlistedRole,
}

/// The claims of a genuine and current token for our audience.
#[derive(Debug)]
pub struct VerifiedToken {
    pub(crate) issuer: String,
    pub(crate) issuer_key_id: u64,
    pub(crate) subject: String,
    pub(crate) expires_ms: u64,
    pub(crate) restrictions: Restrictions,
    other_claims: BTreeMap<String, Value>,
}

#[derive(Deserialize)]
struct Claims {
    iss: String,
    sub: String,
    aud: Value,
    exp: f64,
    nbf: Option<f64>,
    #[serde(flatten)]
    other: BTreeMap<String, Value>,
}

impl VerifiedToken {
    /// Finds the issuer of `token`. Several issuers can share a URL, as Kubernetes clusters do by
    /// default, so the key and the audience decide too.
    ///
    /// # Errors
    /// [`TokenError`].
    pub fn verify(token: &str, issuers: &[Arc<Issuer>], now_ms: u64) -> Result<Self, TokenError> {
        if token.len() > TOKEN_BYTES_MAX {
            return Err(TokenError::Malformed);
        }
        // The SDKs send a token file with its line end.
        let token = token.trim();
        let TokenData::<Claims> { header, claims } =
            jsonwebtoken::dangerous::insecure_decode(token).map_err(|_| TokenError::Malformed)?;
        let mut error = TokenError::Unverified;
        for issuer in issuers.iter().filter(|issuer| issuer.terms.url == claims.iss) {
            let key = choose_key(&issuer.keys, header.kid.as_deref());
            let Some(key) = key.filter(|key| has_signed(key, token)) else { continue };
            if equals_or_lists(&claims.aud, &issuer.terms.audience) {
                return Self::accept(claims, issuer, key, now_ms);
            }
            error = TokenError::Audience;
        }
        Err(error)
    }

    /// The caller's name in audit entries.
    pub fn principal(&self) -> String {
        subject_name(&self.issuer, &self.subject)
    }

    pub(crate) fn claim(&self, name: ClaimName<'_>) -> Option<&Value> {
        name.find_in(&self.other_claims)
    }

    pub(crate) fn has_claim(&self, name: ClaimName<'_>, value: &str) -> bool {
        self.claim(name).is_some_and(|claim| equals_or_lists(claim, value))
    }

    /// The claim `jti`, or Entra ID's `uti`, which leads to the issuer's own log.
    pub(crate) fn id(&self) -> Option<&str> {
        ["jti", "uti"]
            .into_iter()
            .find_map(|name| self.other_claims.get(name)?.as_str().filter(|id| is_plain(id)))
    }

    /// The claims that tell an auditor who is behind the subject, with printable values.
    pub(crate) fn identifying_claims(&self) -> impl Iterator<Item = (&'static str, String)> {
        IDENTIFYING_CLAIMS.into_iter().filter_map(|name| {
            let value = self.claim(ClaimName::new(name, true))?.as_str()?;
            Some((name, to_plain(value)))
        })
    }

    fn accept(
        claims: Claims,
        issuer: &Issuer,
        key: &IssuerKey,
        now_ms: u64,
    ) -> Result<Self, TokenError> {
        if !issuer.admits_logins(now_ms) {
            return Err(TokenError::KeysExpired);
        }
        // The cast saturates, so a negative time is long past.
        let to_ms = |seconds: f64| (seconds * 1000.0) as u64;
        if to_ms(claims.exp) <= now_ms {
            return Err(TokenError::Expired);
        }
        if claims.nbf.is_some_and(|start| to_ms(start) > now_ms + CLOCK_LEAD_MS) {
            return Err(TokenError::Early);
        }
        if !is_plain(&claims.sub) {
            return Err(TokenError::Subject);
        }
        Ok(Self {
            issuer: issuer.terms.name.clone(),
            issuer_key_id: key.id,
            subject: claims.sub,
            expires_ms: to_ms(claims.exp),
            restrictions: Restrictions::parse(&claims.other)?,
            other_claims: claims.other,
        })
    }
}

/// Only an issuer with a single key can do without `kid` (OpenID Connect Core, 10.1).
pub(super) fn choose_key<'a>(keys: &'a [IssuerKey], kid: Option<&str>) -> Option<&'a IssuerKey> {
    match keys {
        [only] if kid.is_none() || only.jwk.kid.is_empty() => Some(only),
        _ => keys.iter().find(|key| Some(key.jwk.kid.as_str()) == kid),
    }
}

fn has_signed(key: &IssuerKey, token: &str) -> bool {
    let only_signature = Validation {
        algorithms: key.jwk.algorithms(),
        required_spec_claims: [].into(),
        validate_exp: false,
        validate_nbf: false,
        validate_aud: false,
        ..Validation::default()
    };
    let key = key.jwk.decoding_key();
    key.is_some_and(|key| jsonwebtoken::decode::<IgnoredAny>(token, &key, &only_signature).is_ok())
}

fn equals_or_lists(claim: &Value, wanted: &str) -> bool {
    match claim {
        Value::String(text) => text == wanted,
        Value::Array(items) => items.iter().any(|item| item == wanted),
        Value::Bool(flag) => wanted.parse() == Ok(*flag),
        Value::Number(number) => number.to_string() == wanted,
        Value::Null | Value::Object(_) => false,
    }
}
