//! The findings about an issuer's keys.

use std::time::{Duration, UNIX_EPOCH};

use conclave_kms::identity::Issuer;

use crate::findings::FindingKind;
use crate::issuer_table::IssuerSlot;

pub(super) const KINDS: [FindingKind; 4] = [
    FindingKind::IssuerFetchFailing,
    FindingKind::IssuerKeysExpired,
    FindingKind::IssuerUnfollowed,
    FindingKind::IssuerKeyUnknown,
];

/// How long a token with an unknown key stays a finding. A locked-out workload retries sooner.
const UNKNOWN_KEY_MEMORY: Duration = Duration::from_secs(15 * 60);
/// Anybody can choose the text of a key id, so a finding shows only one that looks like an id.
const SHOWN_KID_BYTES_MAX: usize = 64;

/// The problem of a followed or formerly followed issuer, which the leader reports.
pub(super) fn find_following_problem(
    issuer: &Issuer,
    slot: &IssuerSlot,
    now_ms: u64,
) -> Option<(FindingKind, String)> {
    let end = UNIX_EPOCH + Duration::from_millis(issuer.keys_expire_ms()?);
    let admits_logins = issuer.admits_logins(now_ms);
    let outlook = match admits_logins {
        true => format!("the last keys work until {}", humantime::format_rfc3339_seconds(end)),
        false => "every login fails".to_owned(),
    };
    if !issuer.is_followed() {
        return Some((FindingKind::IssuerUnfollowed, outlook));
    }
    let failure = slot.failure.lock().clone()?;
    let kind = match admits_logins {
        true => FindingKind::IssuerFetchFailing,
        false => FindingKind::IssuerKeysExpired,
    };
    Some((kind, format!("{outlook}; {failure}")))
}

/// Describes the last recent token with an unknown key, unless a fetch would have brought the key.
pub(super) fn find_unknown_key(issuer: &Issuer, slot: &IssuerSlot) -> Option<String> {
    let mut last = slot.last_unknown_key.lock();
    last.take_if(|token| {
        let is_known = token.kid.as_deref().is_some_and(|kid| issuer.has_kid(kid));
        is_known || issuer.is_followed() || token.seen.elapsed() > UNKNOWN_KEY_MEMORY
    });
    Some(match last.as_ref()?.kid.as_deref().filter(|kid| looks_like_id(kid)) {
        Some(kid) => format!("the last one names the key \"{kid}\""),
        None => "the last one has no ordinary key id".to_owned(),
    })
}

fn looks_like_id(kid: &str) -> bool {
    let is_usual = |byte: u8| byte.is_ascii_alphanumeric() || b"-_+/=.:".contains(&byte);
    kid.len() <= SHOWN_KID_BYTES_MAX && kid.bytes().all(is_usual)
}
