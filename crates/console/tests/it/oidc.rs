//! The checks of a provider's messages.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use conclave_console::oidc_messages::{Expectation, ProviderEndpoints};
use http::StatusCode;
use serde_json::{Value, json};

const ISSUER: &str = "https://id.example";
const EXPECTED: Expectation =
    Expectation { issuer: ISSUER, client_id: "console", state: "s", nonce: "n" };

#[test]
fn a_callback_must_belong_to_the_sign_in() {
    assert_eq!(
        EXPECTED.parse_callback(b"code=a%2Fb&state=s&iss=https://id.example").unwrap(),
        "a/b"
    );
    for (query, cause) in [
        ("code=c", "another sign-in"),
        ("code=c&state=t", "another sign-in"),
        ("code=c&state=s&iss=https://other.example", "another sign-in"),
        ("error=call+this+number", "another sign-in"),
        ("code=c&code=d&state=s", "repeats"),
        ("error=access_denied&state=s", "access_denied"),
    ] {
        let error = EXPECTED.parse_callback(query.as_bytes()).unwrap_err().to_string();
        assert!(error.contains(cause), "{query}: {error}");
    }
}

#[test]
fn an_id_token_must_be_for_this_console_and_this_sign_in() {
    let is_accepted = |claim: &str, value: Value| {
        let mut claims =
            json!({ "iss": ISSUER, "sub": "s", "aud": "console", "exp": 1, "nonce": "n" });
        claims[claim] = value;
        let header = URL_SAFE_NO_PAD.encode(r#"{"alg":"RS256"}"#);
        let token = format!("{header}.{}.c2ln", URL_SAFE_NO_PAD.encode(claims.to_string()));
        let response = json!({ "id_token": token }).to_string();
        EXPECTED.parse_token_response(StatusCode::OK, response.as_bytes()).is_ok()
    };
    assert!(is_accepted("aud", json!(["console"])) && is_accepted("azp", json!("console")));
    assert!(!is_accepted("aud", json!(["console", "other"])));
    for claim in ["iss", "aud", "azp", "nonce"] {
        assert!(!is_accepted(claim, json!("other")) && !is_accepted(claim, Value::Null), "{claim}");
    }
}

#[test]
fn discovery_refuses_another_issuer_and_endpoints_without_tls() {
    let is_accepted = |name: &str, url: &str| {
        let mut document =
            json!({ "issuer": ISSUER, "authorization_endpoint": ISSUER, "token_endpoint": ISSUER });
        document[name] = json!(url);
        ProviderEndpoints::parse(document.to_string().as_bytes(), ISSUER).is_ok()
    };
    assert!(is_accepted("token_endpoint", "https://tokens.example/v1"));
    assert!(!is_accepted("issuer", "https://other.example"));
    for url in ["http://id.example", "http://127.0.0.1", "javascript:alert(1)", ""] {
        assert!(!is_accepted("authorization_endpoint", url) && !is_accepted("token_endpoint", url));
    }
}
