//! The exact causes of refused logins.
//!
//! A caller may learn what is wrong with the form of its own token. Every comparison with the
//! issuers and the trusts is for the node's log alone.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use conclave_proto::record;
use jsonwebtoken::Algorithm;
use serde_json::Value;

use super::claim::ClaimName;
use super::issuer::Issuer;
use super::text::{quote, to_plain};
use super::token::{TOKEN_BYTES_MAX, TokenError, VerifiedToken, choose_key};
use super::trust::{covers_subject, find_unmet_claim};

/// A cause that an unauthenticated caller must not learn.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HiddenCause {
    /// One of a few fixed sentences. The log limits the rate of each.
    pub kind: &'static str,
    /// The values concerned: printable, of limited length, and without a secret.
    pub details: String,
}

/// The unverified content of a token.
struct Content {
    header: Value,
    claims: Value,
}

impl HiddenCause {
    /// Explains why [`VerifiedToken::verify`] has returned `error`. Verifies no signature again.
    pub fn of_token(token: &str, issuers: &[Arc<Issuer>], error: TokenError) -> Self {
        let content = match Content::read(token) {
            Ok(content) => content,
            Err(details) => return Self { kind: "the token is malformed", details },
        };
        let kind = match error {
            TokenError::Unverified => content.explain_unverified(issuers),
            TokenError::Audience => "the token's aud is not the audience of its issuer",
            TokenError::Expired => "the token has expired",
            _ => {
                let details = format!("{error}; {}", content.describe());
                return Self { kind: "the token is not acceptable", details };
            }
        };
        Self { kind, details: content.describe() }
    }

    /// Explains why none of `trusts`, which are those of the role for the token's issuer, covers it.
    pub(crate) fn of_trusts(token: &VerifiedToken, trusts: &[&record::Trust]) -> Self {
        let mut of_subject = trusts.iter().filter(|trust| covers_subject(trust, token));
        let unmet = of_subject.find_map(|it| Some((it, find_unmet_claim(it, token)?)));
        let Some((trust, claim)) = unmet else {
            let kind = match trusts {
                [] => "the role has no trust of the token's issuer",
                _ => "no trust of the role has the token's subject",
            };
            return Self { kind, details: String::new() };
        };
        let name = ClaimName::new(&claim.key, trust.has_claim_paths);
        let mut details = format!("the trust requires {}={}", claim.key, claim.value);
        if token.claim(name).is_some() {
            return Self { kind: "a claim of the token has another value", details };
        }
        // Entra ID replaces a long list of groups by such a reference (OpenID Connect Core, 5.6.2).
        let references = token.claim(ClaimName::TopLevel("_claim_names"));
        if references.is_some_and(|names| names.get(&claim.key).is_some()) {
            details += "; the issuer has left the claim out, as it does with too many groups";
        } else if let Some(warning) = name.find_warning() {
            details += &format!("; {warning}");
        }
        Self { kind: "the token lacks a claim", details }
    }
}

/// A sentence about the first fault in the form of `token`, which it never quotes.
pub fn find_form_problem(token: &str) -> Option<String> {
    Content::read(token).err()
}

impl Content {
    fn read(token: &str) -> Result<Self, String> {
        if token.len() > TOKEN_BYTES_MAX {
            return Err(format!(
                "The token has more than {TOKEN_BYTES_MAX} bytes; let the issuer put fewer claims \
                 or groups into it"
            ));
        }
        let content = Self::decode(token.trim())?;
        let algorithm = content.header["alg"].as_str().unwrap_or_default();
        if algorithm.parse::<Algorithm>().is_err() {
            return Err(
                "The token's alg is not supported; let the issuer sign with RS256, PS256, \
                        ES256 or EdDSA"
                    .to_owned(),
            );
        }
        let claims = &content.claims;
        for (name, is_valid, form) in [
            ("iss", claims["iss"].is_string(), "a string"),
            ("sub", claims["sub"].is_string(), "a string"),
            ("aud", claims.get("aud").is_some(), "a string or a list"),
            ("exp", claims["exp"].is_number(), "a number"),
            ("nbf", claims["nbf"].is_number() || claims["nbf"].is_null(), "a number"),
        ] {
            if !is_valid {
                return Err(format!("The token needs the claim {name} as {form}"));
            }
        }
        Ok(content)
    }

    fn decode(token: &str) -> Result<Self, &'static str> {
        let decode = |part: &str| {
            let json = serde_json::from_slice::<Value>(&URL_SAFE_NO_PAD.decode(part).ok()?);
            json.ok().filter(Value::is_object)
        };
        match token.split('.').collect::<Vec<_>>()[..] {
            [""] => Err("The token is empty"),
            _ if token.starts_with(['{', '"', '/']) || token.contains(char::is_whitespace) => {
                Err("Send the JWT itself: no file name, JSON, quotes, `Bearer` or line breaks")
            }
            [header, claims, _] => match decode(header).zip(decode(claims)) {
                Some((header, claims)) => Ok(Self { header, claims }),
                None => Err("The token's header or claims are not JSON in unpadded base64url"),
            },
            [_, _, _, _, _] => Err("The token is encrypted; let the issuer only sign it"),
            _ => Err("The token is not a JWT of three parts; send an ID token, not an opaque one"),
        }
    }

    fn explain_unverified(&self, issuers: &[Arc<Issuer>]) -> &'static str {
        let url = self.claims["iss"].as_str().unwrap_or_default();
        let named: Vec<_> = issuers.iter().filter(|issuer| issuer.terms.url == url).collect();
        if named.is_empty() {
            let is_similar = |it: &Arc<Issuer>| simplify_url(&it.terms.url) == simplify_url(url);
            return if issuers.iter().any(is_similar) {
                "the token's iss differs from an issuer's URL only in case, https:// or a final /"
            } else {
                "no issuer has the token's iss as its URL"
            };
        }
        let kid = self.header["kid"].as_str();
        let keys: Vec<_> = named.iter().filter_map(|it| choose_key(&it.keys, kid)).collect();
        let algorithm = self.header["alg"].as_str().and_then(|it| it.parse::<Algorithm>().ok());
        let fits =
            algorithm.is_some_and(|it| keys.iter().any(|key| key.jwk.algorithms().contains(&it)));
        if keys.is_empty() {
            "the issuer has no key with the token's kid"
        } else if !fits {
            "the token's alg is not an algorithm of its key"
        } else if !self.header["crit"].is_null() {
            "the token's header demands an extension with crit"
        } else {
            "the token's signature does not match the key with its kid"
        }
    }

    /// Nothing here is verified, and nothing lets a reader of the log rebuild the token.
    fn describe(&self) -> String {
        let show = |name: &str, value: &Value| match value {
            Value::Null => format!("no {name}"),
            Value::String(text) => format!("{name} {}", quote(text)),
            other => format!("{name} {}", to_plain(&other.to_string().replace('"', "'"))),
        };
        let header = ["kid", "alg"].map(|name| show(name, &self.header[name]));
        let claims = ["iss", "aud", "sub", "exp"].map(|name| show(name, &self.claims[name]));
        format!("the token has {}, {}", claims.join(", "), header.join(", "))
    }
}

fn simplify_url(url: &str) -> String {
    url.to_ascii_lowercase().trim_start_matches("https://").trim_end_matches('/').to_owned()
}
