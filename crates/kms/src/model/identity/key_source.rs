//! The terms under which the leader fetches an issuer's keys.

use std::fmt;
use std::ops::RangeInclusive;

use conclave_pki::{CertificateSummary, PEM_ADVICE, count_unread_certificates, inspect};
use conclave_proto::{record, v1};
use serde::{Deserialize, Serialize};
use url::Url;

use super::text::{check_plain, require};
use crate::model::certificate_family::unix_ms;
use crate::model::refusal::identity::IdentityRefusal;

/// The longest text with the CAs of a key source, in bytes.
const CA_BYTES_MAX: usize = 24 << 10;
/// Room for all roots of a public provider, but not for the bundle of an operating system.
const CAS_MAX: usize = 8;
const AGE_SECONDS: RangeInclusive<u32> = 600..=30 * 86_400;

/// Where the keys of a followed issuer come from. Approvals cover the order of the fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeySource {
    pub(crate) url: String,
    /// Only certificates, in one spelling, so operators with different files sign the same bytes.
    pub(crate) ca_pem: String,
    pub(crate) age_seconds_max: u32,
}

impl KeySource {
    /// Checks the terms of a request.
    ///
    /// # Errors
    /// If the URL, the CAs or the age is unusable.
    pub fn parse(source: &v1::KeySource) -> Result<Self, IdentityRefusal> {
        let v1::KeySource { url, ca_pem, age_seconds_max } = source;
        check_url(url)?;
        let ca_pem = read_cas(ca_pem).map_err(IdentityRefusal::KeySourceCa)?;
        let age = format!("{age_seconds_max}s");
        let rule = "choose 10 minutes to 30 days";
        require(AGE_SECONDS.contains(age_seconds_max), "maximum age of keys", &age, rule)?;
        Ok(Self { url: url.clone(), ca_pem, age_seconds_max: *age_seconds_max })
    }

    /// The terms for a request, without anything else that the file of the CAs had.
    pub fn to_message(&self) -> v1::KeySource {
        let Self { url, ca_pem, age_seconds_max } = self.clone();
        v1::KeySource { url, ca_pem, age_seconds_max }
    }
}

/// The text that an operator reviews.
impl fmt::Display for KeySource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { url, ca_pem, age_seconds_max } = self;
        writeln!(f, "The leader fetches the issuer's keys from {url:?}, and trusts these CAs:")?;
        for CertificateSummary { subject, sha256_fingerprint, .. } in
            inspect(ca_pem).unwrap_or_default()
        {
            writeln!(f, "  SHA-256 {sha256_fingerprint}, subject {subject:?}")?;
        }
        writeln!(
            f,
            "YOU GIVE UP the approval of new keys. Whoever controls that URL, or gets a \
             certificate for its host from these CAs, can act as any subject of the issuer."
        )?;
        writeln!(
            f,
            "If fetches fail, or an operator stops them, the last keys admit logins for up to \
             {age_seconds_max} s, even if the issuer has withdrawn them."
        )
    }
}

/// The SHA-256 fingerprints of the certificates in a checked text.
pub(crate) fn ca_fingerprints(ca_pem: &str) -> Vec<String> {
    inspect(ca_pem).unwrap_or_default().into_iter().map(|ca| ca.sha256_fingerprint).collect()
}

/// The cluster time at which the last keys stop admitting logins.
pub(crate) fn keys_expire_ms(following: &record::Following) -> u64 {
    following.fetched_ms.saturating_add(u64::from(following.age_seconds_max) * 1000)
}

pub(crate) fn following_info(following: &record::Following) -> v1::FollowingInfo {
    let cas = inspect(&following.ca_pem).unwrap_or_default();
    let first_to_end = cas.iter().min_by_key(|ca| ca.not_after);
    v1::FollowingInfo {
        ca_not_before_ms: first_to_end.map_or(0, |ca| unix_ms(ca.not_before)),
        ca_not_after_ms: first_to_end.map_or(0, |ca| unix_ms(ca.not_after)),
        url: following.url.clone(),
        ca_fingerprints: ca_fingerprints(&following.ca_pem),
        age_seconds_max: following.age_seconds_max,
        stopped: following.stopped,
        fetched_ms: following.fetched_ms,
        keys_expire_ms: keys_expire_ms(following),
    }
}

fn check_url(text: &str) -> Result<(), IdentityRefusal> {
    const FIELD: &str = "URL of a key set";
    // The refusal reaches the caller's log, so it must not quote a password.
    let authority = text.split('/').nth(2).unwrap_or_default();
    let rule = "leave out the user and the password, because the leader sends no credentials";
    require(!authority.contains('@'), FIELD, "...@...", rule)?;
    check_plain(FIELD, text)?;
    let url = Url::parse(text).ok().filter(|url| url.scheme() == "https");
    require(url.is_some(), FIELD, text, "write the issuer's jwks_uri, which begins with https://")?;
    // An operator must see the address that the leader calls, and not another spelling of it.
    let is_exact = url.is_some_and(|url| url.as_str() == text && url.fragment().is_none());
    let rule = "write https://HOST/PATH with a host in lower case, and without the port 443, \
                spaces, dot segments or a fragment";
    require(is_exact, FIELD, text, rule)
}

fn read_cas(pem: &str) -> Result<String, String> {
    const ADVICE: &str = "pass only the root CAs of the issuer's web server";
    if pem.len() > CA_BYTES_MAX {
        return Err(format!("the limit is {CA_BYTES_MAX} bytes; {ADVICE}"));
    }
    if count_unread_certificates(pem.as_bytes()) > 0 {
        return Err(format!("a certificate cannot be read; {PEM_ADVICE}"));
    }
    let count = inspect(pem).map_err(|error| error.to_string())?.len();
    if count > CAS_MAX {
        return Err(format!("it has {count} certificates, and the limit is {CAS_MAX}; {ADVICE}"));
    }
    Ok(conclave_pki::normalize_certificates(pem))
}
