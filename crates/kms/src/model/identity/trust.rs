//! Trusts: the rules that say which subjects may take a role.

use std::collections::BTreeMap;

use conclave_proto::{record, v1};

use super::claim::ClaimName;
use super::text::{check_issuer_name, check_plain, require};
use super::token::VerifiedToken;
use crate::model::refusal::Refusal;
use crate::model::refusal::bounds::{check_len, check_number};

/// With the limits on the texts, the trusts of a role fit into a record.
pub const TRUSTS_MAX: usize = 32;
const CLAIMS_MAX: usize = 4;
const CLAIMS_BYTES_MAX: usize = 512;

/// Checks a new trust.
///
/// # Errors
/// If a part is malformed, or cannot mean what its author wrote.
pub fn check_trust(trust: &v1::TrustInfo) -> Result<(), Refusal> {
    let v1::TrustInfo { issuer, subject, claims, duration_seconds_max, has_claim_paths } = trust;
    check_texts(issuer, subject, claims)?;
    let literal = subject.strip_suffix('*').unwrap_or(subject);
    require(!literal.contains(['*', '?']), "subject", subject, "the only wildcard is a final *")?;
    let rule = "everybody with an account at the issuer could take the role; also demand a claim";
    require(!literal.is_empty() || !claims.is_empty(), "subject", subject, rule)?;
    for (name, value) in claims {
        ClaimName::new(name, *has_claim_paths).check()?;
        require(!value.contains('*'), "value of a claim", value, "claims have no wildcards")?;
    }
    check_duration("durationSecondsMax", (*duration_seconds_max).try_into().unwrap_or(i32::MAX))?;
    Ok(())
}

pub(crate) fn check_texts(
    issuer: &str,
    subject: &str,
    claims: &BTreeMap<String, String>,
) -> Result<(), Refusal> {
    check_issuer_name(issuer)?;
    check_plain("subject", subject)?;
    check_len("claims", claims.len(), 0, CLAIMS_MAX, "")?;
    let bytes = claims.iter().map(|(name, value)| name.len() + value.len()).sum();
    check_len("claims", bytes, 0, CLAIMS_BYTES_MAX, " bytes together")?;
    for (name, value) in claims {
        check_plain("claim", name)?;
        check_plain("value of a claim", value)?;
    }
    Ok(())
}

/// A session lasts 15 minutes to 12 hours, as in AWS STS.
pub(crate) fn check_duration(field: &'static str, seconds: i32) -> Result<u32, Refusal> {
    Ok(check_number(field, seconds, 900, 43_200)?)
}

/// Whether a token of the trust's issuer has the subject and the claims.
pub(crate) fn covers(trust: &record::Trust, token: &VerifiedToken) -> bool {
    covers_subject(trust, token) && find_unmet_claim(trust, token).is_none()
}

pub(crate) fn covers_subject(trust: &record::Trust, token: &VerifiedToken) -> bool {
    match trust.subject.strip_suffix('*') {
        Some(start) => token.subject.starts_with(start),
        None => token.subject == trust.subject,
    }
}

/// The first claim of the trust that the token lacks, or has with another value.
pub(crate) fn find_unmet_claim<'a>(
    trust: &'a record::Trust,
    token: &VerifiedToken,
) -> Option<&'a record::Tag> {
    trust.claims.iter().find(|claim| {
        !token.has_claim(ClaimName::new(&claim.key, trust.has_claim_paths), &claim.value)
    })
}

pub(crate) fn trust_info(trust: &record::Trust) -> v1::TrustInfo {
    let record::Trust { issuer, subject, claims, duration_seconds_max, has_claim_paths, .. } =
        trust.clone();
    let claims = claims.into_iter().map(|claim| (claim.key, claim.value)).collect();
    v1::TrustInfo { issuer, subject, claims, duration_seconds_max, has_claim_paths }
}
