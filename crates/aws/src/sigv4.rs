//! Verifies and makes AWS Signature Version 4 for `POST /` (IAM User Guide, "Create a signed AWS API
//! request").
//!
//! The signature is an HMAC over the body and over the headers that the client lists. The list must
//! contain the host, the date and the operation. Presigned URLs, streamed bodies and SigV4a are
//! refused.

#![expect(clippy::disallowed_methods, reason = "derives signing keys from a secret access key")]

use std::time::SystemTime;

use conclave_crypto::hmac::{MacAlgorithm, MacKey};
use conclave_crypto::{Secret, sha256};
use conclave_proto::v1::AwsRequest;
use http::HeaderValue;
use http::request::Parts;
use time::macros::format_description;
use time::{OffsetDateTime, PrimitiveDateTime};

use crate::error::AwsError;

/// The service in the signatures of AWS's external key store.
pub const XKS_SERVICE: &str = "kms-xks-proxy";
/// The header with the operation of a KMS request.
pub(crate) const TARGET: &str = "x-amz-target";
const DATE: &str = "x-amz-date";
const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const SCOPE_END: &str = "aws4_request";
/// How far the date of a signature may be from the present: 15 minutes.
const SKEW_MS_MAX: u64 = 15 * 60_000;
/// The SDKs sign fewer than ten headers. The limit bounds the work for a stranger's request.
const SIGNED_HEADERS_MAX: usize = 32;

/// The well-formed but unverified signature of a request.
pub struct Signature<'a> {
    /// The access key that the client claims to have.
    pub access_key_id: &'a str,
    /// The header `X-Amz-Security-Token`, which belongs to temporary credentials.
    pub session_token: Option<&'a str>,
    /// The day, the region, the service and [`SCOPE_END`].
    scope: [&'a str; 4],
    /// `20150830T123600Z`
    date: &'a str,
    /// The time of signing in Unix milliseconds, rounded down to a second.
    pub date_ms: u64,
    string_to_sign: String,
    tag: Vec<u8>,
}

impl<'a> Signature<'a> {
    /// Parses the `Authorization` header, and hashes the request.
    ///
    /// # Errors
    /// If the header is missing or malformed, or the signature leaves out a required header.
    pub fn parse(head: &'a Parts, body: &[u8]) -> Result<Self, AwsError> {
        let Some(authorization) = header_text(head, "authorization") else {
            return Err(explain_missing_header(head));
        };
        let malformed = || incomplete(format!("Authorization is not a header of {ALGORITHM}"));
        let [credential, signed_headers, tag] =
            split_fields(authorization).ok_or_else(malformed)?;
        let credential: Vec<&str> = credential.split('/').collect();
        let [access_key_id, day, region, service, SCOPE_END] = credential[..] else {
            return Err(incomplete(
                "Credential is not ID/DAY/REGION/SERVICE/aws4_request; check that the access key \
                 id and the secret are not swapped",
            ));
        };
        let tag = hex::decode(tag).map_err(|_| malformed())?;
        let date = header_text(head, DATE).unwrap_or_default();
        let Some(date_ms) = parse_date_ms(date).filter(|_| date.get(..8) == Some(day)) else {
            return Err(incomplete("X-Amz-Date must be a time on the day of the credential scope"));
        };
        let scope = [day, region, service, SCOPE_END];
        let string_to_sign =
            string_to_sign(date, scope, &canonical_request(head, signed_headers, body)?);
        let session_token = header_text(head, "x-amz-security-token");
        Ok(Self { access_key_id, session_token, scope, date, date_ms, string_to_sign, tag })
    }

    /// Whether the owner of `secret` has signed the request. Pass `None` for an unknown access key:
    /// the check then does the same work, and fails.
    pub fn is_valid(&self, secret: Option<&Secret>) -> bool {
        let key = signing_key(secret.map_or(&[0; 40][..], Secret::expose), self.scope);
        self.is_signed_with(&key) && secret.is_some()
    }

    fn is_signed_with(&self, signing_key: &Secret) -> bool {
        hmac(signing_key).verify(self.string_to_sign.as_bytes(), &self.tag).is_ok()
    }

    /// The region and the service that the request is signed for.
    pub fn scope(&self) -> (&'a str, &'a str) {
        (self.scope[1], self.scope[2])
    }

    /// Checks the date and the service of a valid signature. `now_ms` is Unix time. The node checks
    /// the region, as for every request.
    ///
    /// # Errors
    /// If the date is more than 15 minutes from `now_ms`, or the signature is for another service.
    pub fn check_scope(&self, request: &AwsRequest, now_ms: u64) -> Result<(), AwsError> {
        let invalid = |message| Err(AwsError::refusal("InvalidSignatureException", message));
        let [_, region, signed_service, _] = self.scope;
        let service = if request.is_sts { "sts" } else { "kms" };
        if signed_service != service || region.is_empty() {
            return invalid(format!(
                "Credential should be scoped to a region and to service '{service}'"
            ));
        }
        if self.date_ms.abs_diff(now_ms) > SKEW_MS_MAX {
            // Some SDKs correct their clock after these first words.
            let cause = if self.date_ms < now_ms { "expired" } else { "not yet current" };
            return invalid(format!(
                "Signature {cause}: {} is more than 15 minutes from the present; check the client's clock",
                self.date
            ));
        }
        Ok(())
    }
}

/// The key that a secret yields for one day, region and service. Deriving it takes four HMACs, so
/// the verifier of a single access key keeps it.
pub struct ScopedKey {
    scope: [String; 4],
    key: Secret,
}

impl ScopedKey {
    /// Derives the key for the scope of `signature`.
    pub fn derive(secret: &Secret, signature: &Signature<'_>) -> Self {
        let key = signing_key(secret.expose(), signature.scope);
        Self { scope: signature.scope.map(str::to_owned), key }
    }

    /// Whether `signature` has this key's scope.
    pub fn covers(&self, signature: &Signature<'_>) -> bool {
        self.scope == signature.scope
    }

    /// Like [`Signature::is_valid`]. False for a signature of another scope.
    pub fn has_signed(&self, signature: &Signature<'_>) -> bool {
        self.covers(signature) && signature.is_signed_with(&self.key)
    }
}

/// An access key, with the region and the service of its requests.
#[expect(missing_docs, reason = "the names are the terms of AWS")]
pub struct Signer<'a> {
    pub access_key_id: &'a str,
    pub secret: &'a Secret,
    pub region: &'a str,
    pub service: &'a str,
}

impl Signer<'_> {
    /// Adds the headers with the date and the signature. The signature covers all other headers.
    ///
    /// # Errors
    /// If the request lacks `Host` or has a query, or a name cannot stand in a header.
    pub fn sign(&self, head: &mut Parts, body: &[u8], now: SystemTime) -> Result<(), AwsError> {
        let value = |text: &str| {
            HeaderValue::from_str(text).map_err(|_| incomplete("The credential is no plain text"))
        };
        let now = OffsetDateTime::from(now);
        let (hour, minute, second) = now.to_hms();
        let day = format!("{:04}{:02}{:02}", now.year(), u8::from(now.month()), now.day());
        let date = format!("{day}T{hour:02}{minute:02}{second:02}Z");
        head.headers.insert(DATE, value(&date)?);
        let mut names: Vec<&str> = head.headers.keys().map(|name| name.as_str()).collect();
        names.sort_unstable();
        let names = names.join(";");
        let scope = [day.as_str(), self.region, self.service, SCOPE_END];
        let text = string_to_sign(&date, scope, &canonical_request(head, &names, body)?);
        let tag = hex::encode(hmac(&signing_key(self.secret.expose(), scope)).mac(text.as_bytes()));
        let credential = format!("{}/{}", self.access_key_id, scope.join("/"));
        let mut authorization = value(&format!(
            "{ALGORITHM} Credential={credential}, SignedHeaders={names}, Signature={tag}"
        ))?;
        authorization.set_sensitive(true);
        head.headers.insert("authorization", authorization);
        Ok(())
    }
}

fn signing_key(secret: &[u8], scope: [&str; 4]) -> Secret {
    let mut key = Secret::from_vec([b"AWS4", secret].concat());
    for part in scope {
        key = Secret::from_vec(hmac(&key).mac(part.as_bytes()));
    }
    key
}

fn hmac(key: &Secret) -> MacKey {
    MacKey::new(MacAlgorithm::HmacSha256, key)
}

fn string_to_sign(date: &str, scope: [&str; 4], canonical_request: &[u8]) -> String {
    let hash = hex::encode(sha256(&[canonical_request]));
    format!("{ALGORITHM}\n{date}\n{}\n{hash}", scope.join("/"))
}

/// The region in `Credential=ID/DAY/REGION/SERVICE/aws4_request`, without any verification.
pub(crate) fn scope_region(head: &Parts) -> Option<&str> {
    let [credential, ..] = split_fields(header_text(head, "authorization")?)?;
    credential.split('/').nth(2)
}

/// The value of a header. `None` if the header is absent, repeated or not ASCII.
pub(crate) fn header_text<'a>(head: &'a Parts, name: &str) -> Option<&'a str> {
    let mut values = head.headers.get_all(name).into_iter();
    values.next().filter(|_| values.next().is_none())?.to_str().ok()
}

/// The refusal of a request without exactly one readable `Authorization` header.
fn explain_missing_header(head: &Parts) -> AwsError {
    let message = if head.headers.contains_key("authorization") {
        "Authorization is repeated or is not ASCII; check the access key id, and that no proxy adds \
         the header"
    } else if head.uri.query().is_some_and(|query| query.contains("X-Amz-Signature=")) {
        "Presigned URLs are not supported; sign with the header Authorization"
    } else if head.headers.contains_key(DATE) {
        "The request has X-Amz-Date, but no Authorization; a proxy may have removed the header"
    } else {
        "The request is not signed; give the client an access key"
    };
    AwsError::refusal("MissingAuthenticationTokenException", message)
}

/// The values of `Credential`, `SignedHeaders` and `Signature`.
fn split_fields(authorization: &str) -> Option<[&str; 3]> {
    let fields = authorization.strip_prefix(ALGORITHM)?.strip_prefix(' ')?;
    let fields: [&str; 3] = fields.split(',').collect::<Vec<_>>().try_into().ok()?;
    let value = |name| fields.iter().find_map(|field| field.trim().strip_prefix(name));
    Some([value("Credential=")?, value("SignedHeaders=")?, value("Signature=")?])
}

fn parse_date_ms(date: &str) -> Option<u64> {
    let format = format_description!("[year][month][day]T[hour][minute][second]Z");
    let seconds = PrimitiveDateTime::parse(date, format).ok()?.assume_utc().unix_timestamp();
    Some(u64::try_from(seconds).ok()? * 1000)
}

/// The text that the client has hashed. The host is taken as received, with or without a port.
fn canonical_request(head: &Parts, signed_headers: &str, body: &[u8]) -> Result<Vec<u8>, AwsError> {
    if head.uri.query().is_some_and(|query| !query.is_empty()) {
        return Err(incomplete("A signed request has no query string"));
    }
    let names: Vec<&str> = signed_headers.split(';').collect();
    if names.len() > SIGNED_HEADERS_MAX || !names.is_sorted_by(|a, b| a < b) {
        return Err(incomplete(format!(
            "SignedHeaders lists up to {SIGNED_HEADERS_MAX} sorted names"
        )));
    }
    // An unsigned target would let a relay turn EnableKey into DisableKey.
    let target = head.headers.contains_key(TARGET).then_some(TARGET);
    if let Some(name) = ["host", DATE].into_iter().chain(target).find(|it| !names.contains(it)) {
        return Err(incomplete(format!("SignedHeaders must contain {name}")));
    }
    let mut text = format!("{}\n{}\n\n", head.method, head.uri.path()).into_bytes();
    for name in names {
        let values = head.headers.get_all(name).into_iter();
        let values: Vec<_> = values.map(|value| collapse_spaces(value.as_bytes())).collect();
        if values.is_empty() {
            return Err(incomplete(
                "A header in SignedHeaders is missing; a proxy may have removed it",
            ));
        }
        text.extend([name.as_bytes(), b":", &values.join(&b','), b"\n"].concat());
    }
    text.extend(format!("\n{signed_headers}\n{}", hex::encode(sha256(&[body]))).bytes());
    Ok(text)
}

/// Signers treat a tab like a space.
fn collapse_spaces(value: &[u8]) -> Vec<u8> {
    let words = value.split(|byte| matches!(byte, b' ' | b'\t')).filter(|word| !word.is_empty());
    words.collect::<Vec<_>>().join(&b' ')
}

fn incomplete(message: impl Into<String>) -> AwsError {
    AwsError::refusal("IncompleteSignatureException", message)
}
