//! Parses and checks the messages of an OpenID provider.

use std::collections::BTreeMap;

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use conclave_kms::identity::find_form_problem;
use http::StatusCode;
use serde_json::{Value, json};
use url::{Url, form_urlencoded};

use super::token::TokenDigest;
use crate::error::{CallError, SetupError};
use crate::web::parse_secure_url;

/// The endpoints from a provider's discovery document.
pub struct ProviderEndpoints {
    pub(super) authorization: Url,
    pub(super) token: Url,
    /// Whether the token endpoint takes the client secret in the form, but not in a header.
    pub(super) needs_secret_in_form: bool,
}

/// The values that the responses to one sign-in must have.
pub struct Expectation<'a> {
    /// The provider's URL.
    pub issuer: &'a str,
    /// The console's name at the provider.
    pub client_id: &'a str,
    /// Returns with the code.
    pub state: &'a str,
    /// Returns in the ID token.
    pub nonce: &'a str,
}

impl ProviderEndpoints {
    /// Reads the discovery document of `issuer`.
    pub fn parse(document: &[u8], issuer: &str) -> Result<Self, SetupError> {
        let document: Value = serde_json::from_slice(document).unwrap_or_default();
        let found = &document["issuer"];
        if !found.is_string() {
            return Err(SetupError(format!(
                "{issuer} answers with something other than a discovery document; check the URL, \
                 and any proxy or login page in front of it"
            )));
        }
        if found != issuer {
            return Err(SetupError(format!(
                "the discovery document of {issuer} names the issuer {found}; give the exact URL of the issuer"
            )));
        }
        let endpoint = |name: &str| {
            let refused = |problem: &str| SetupError(format!("the provider's {name}: {problem}"));
            let missing = || refused("it is missing, so this issuer cannot sign people in");
            let url = parse_secure_url(document[name].as_str().ok_or_else(missing)?);
            match url.map_err(|error| refused(&error.0))? {
                url if url.scheme() == "https" || issuer.starts_with("http:") => Ok(url),
                _ => Err(refused("needs https://, like the issuer")),
            }
        };
        // Without the list, the header is the default (OpenID Connect Discovery, 3).
        let methods = document["token_endpoint_auth_methods_supported"].as_array();
        let offers = |method: &str| methods.is_some_and(|all| all.iter().any(|it| it == method));
        Ok(Self {
            authorization: endpoint("authorization_endpoint")?,
            token: endpoint("token_endpoint")?,
            needs_secret_in_form: offers("client_secret_post") && !offers("client_secret_basic"),
        })
    }
}

impl Expectation<'_> {
    /// Returns the code from the query with which the provider has sent the browser back.
    pub fn parse_callback(&self, query: &[u8]) -> Result<String, CallError> {
        let mut values = BTreeMap::new();
        for (name, value) in form_urlencoded::parse(query).into_owned() {
            if values.insert(name, value).is_some() {
                return Err(CallError::sign_in_failed("The provider's response repeats a value."));
            }
        }
        if values.get("state").map(TokenDigest::of) != Some(TokenDigest::of(self.state))
            || values.get("iss").is_some_and(|issuer| issuer != self.issuer)
        {
            return Err(CallError::sign_in_failed(
                "This response belongs to another sign-in. The console may have restarted, or a \
                 balancer may have changed to another console.",
            ));
        }
        let code = values.remove("code");
        code.ok_or_else(|| provider_refusal(&json!(values), "its response has no code"))
    }

    /// Returns the ID token from the response of the token endpoint. The nodes verify the signature
    /// and the expiry, with the keys that the operators have approved.
    pub fn parse_token_response(
        &self,
        status: StatusCode,
        response: &[u8],
    ) -> Result<String, CallError> {
        let response: Value = serde_json::from_slice(response).unwrap_or_default();
        if !status.is_success() {
            let fallback = format!("its token endpoint answered with status {status}");
            return Err(provider_refusal(&response, &fallback));
        }
        let missing = || provider_refusal(&response, "its token endpoint sent no ID token");
        let token = response["id_token"].as_str().ok_or_else(missing)?;
        if let Some(problem) = find_form_problem(token) {
            let message = format!("The provider's ID token is unusable. {problem}.");
            return Err(CallError::sign_in_failed(message));
        }
        let payload = URL_SAFE_NO_PAD.decode(token.split('.').nth(1).unwrap_or_default());
        let claims: Value =
            serde_json::from_slice(&payload.unwrap_or_default()).unwrap_or_default();
        let audiences = claims["aud"].as_array().cloned().unwrap_or(vec![claims["aud"].clone()]);
        let checks = [
            ("iss", claims["iss"] == self.issuer),
            ("aud", audiences.iter().any(|audience| audience == self.client_id)),
            ("azp", claims.get("azp").map_or(audiences.len() == 1, |it| it == self.client_id)),
            ("nonce", claims["nonce"] == self.nonce),
        ];
        match checks.into_iter().find(|(_, holds)| !holds) {
            None => Ok(token.to_owned()),
            Some((claim, _)) => Err(CallError::sign_in_failed(format!(
                "The claim `{claim}` of the provider's ID token does not fit this sign-in."
            ))),
        }
    }
}

/// The error of RFC 6749, 5.2, in `response`, or else `fallback`.
fn provider_refusal(response: &Value, fallback: &str) -> CallError {
    let reason = match (response["error"].as_str(), response["error_description"].as_str()) {
        (Some(code), Some(description)) => format!("{description} ({code})"),
        (Some(text), None) | (None, Some(text)) => text.to_owned(),
        (None, None) => fallback.to_owned(),
    };
    let advice = if response["error"] == "invalid_client" {
        "; an operator must check the console's client id and secret"
    } else {
        ""
    };
    CallError::sign_in_failed(format!("The provider did not sign you in: {reason}{advice}"))
}
