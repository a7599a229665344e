//! The rules for the keys of a *followed* issuer, whose key set the leader fetches.
//!
//! A key that leaves the fetched set *departs*: it admits no login, but the record remembers its
//! id, so its sessions run to their expiry.

use std::sync::Arc;

use conclave_proto::record;
use jsonwebtoken::TokenData;
use serde::Deserialize;
use serde_json::Value;

use super::issuer::{Issuer, IssuerKey};
use super::key_set::Jwk;
use super::key_source::keys_expire_ms;
use super::text::is_plain;
use super::token::TOKEN_BYTES_MAX;

/// A session lasts at most 12 hours, in which no issuer retires nearly as many keys.
const DEPARTED_KEYS_MAX: usize = 64;

/// An issuer for which a token claims to be, and which may lack the token's key. Anybody can
/// forge such a token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MissingKey {
    /// The name of the issuer.
    pub issuer: String,
    /// The token's `kid`, if it has a printable one.
    pub kid: Option<String>,
    /// Whether a fetch can bring the key.
    pub can_fetch: bool,
}

#[derive(Deserialize)]
struct Destination {
    iss: String,
    aud: Value,
    exp: f64,
}

impl MissingKey {
    /// Finds the issuers with the URL and the audience of an unexpired token that no current key
    /// has verified.
    pub fn find(token: &str, issuers: &[Arc<Issuer>], now_ms: u64) -> Vec<Self> {
        if token.len() > TOKEN_BYTES_MAX {
            return Vec::new();
        }
        let Ok(TokenData::<Destination> { header, claims }) =
            jsonwebtoken::dangerous::insecure_decode(token.trim())
        else {
            return Vec::new();
        };
        let is_current = (claims.exp * 1000.0) as u64 > now_ms;
        let audiences = match claims.aud {
            Value::Array(audiences) => audiences,
            single => vec![single],
        };
        let mut missing = Vec::new();
        for issuer in issuers.iter().filter(|it| is_current && it.terms.url == claims.iss) {
            let is_addressed = audiences.iter().any(|it| it == issuer.terms.audience.as_str());
            let knows_kid = header.kid.as_deref().is_some_and(|kid| issuer.has_kid(kid));
            // Some issuers give a new key the old id, so a fetch can also help with a known id.
            let can_fetch = issuer.is_followed();
            if is_addressed && (can_fetch || !knows_kid) {
                let kid = header.kid.clone().filter(|kid| is_plain(kid));
                missing.push(Self { issuer: issuer.terms.name.clone(), kid, can_fetch });
            }
        }
        missing
    }
}

impl Issuer {
    /// The name that the operators have chosen.
    pub fn name(&self) -> &str {
        &self.terms.name
    }

    /// Whether the leader fetches the keys.
    pub fn is_followed(&self) -> bool {
        self.following.as_ref().is_some_and(|following| !following.stopped)
    }

    /// The cluster time at which the keys stop admitting logins. `None` for fixed keys.
    pub fn keys_expire_ms(&self) -> Option<u64> {
        self.following.as_ref().map(keys_expire_ms)
    }

    /// Whether the issuer has keys that are recent enough for a login.
    pub fn admits_logins(&self, now_ms: u64) -> bool {
        !self.keys.is_empty() && self.keys_expire_ms().is_none_or(|end_ms| now_ms < end_ms)
    }

    /// Whether a present key has this `kid`.
    pub fn has_kid(&self, kid: &str) -> bool {
        self.keys.iter().any(|key| key.jwk.kid == kid)
    }

    /// Whether the sessions from the key with this id go on.
    pub(crate) fn keeps_sessions_of(&self, id: u64) -> bool {
        let mut departed = self.following.iter().flat_map(|following| &following.departed);
        self.has_key(id) || departed.any(|key| key.id == id)
    }

    /// Makes `fetched` the keys of a followed issuer. A key that returns gets its old id, so
    /// servers that disagree for a while cannot push other keys out of the departed ones.
    pub(crate) fn adopt_keys(&mut self, fetched: &[Jwk], mut new_id: impl FnMut() -> u64) {
        let Some(following) = &mut self.following else { return };
        let departed = &mut following.departed;
        let old_keys = std::mem::take(&mut self.keys);
        for key in old_keys.iter().filter(|key| !fetched.contains(&key.jwk)) {
            departed.push(record::DepartedKey { id: key.id, thumbprint: key.jwk.thumbprint() });
        }
        for jwk in fetched {
            let thumbprint = jwk.thumbprint();
            let kept = old_keys.iter().find(|key| key.jwk == *jwk);
            let returning = departed.iter().position(|key| key.thumbprint == thumbprint);
            let id = match (kept, returning) {
                (Some(key), _) => key.id,
                (None, Some(position)) => departed.remove(position).id,
                (None, None) => new_id(),
            };
            self.keys.push(IssuerKey { id, jwk: jwk.clone() });
        }
        departed.drain(..departed.len().saturating_sub(DEPARTED_KEYS_MAX));
    }
}
