//! The console's parsers for the bytes of strangers and of an OpenID provider.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use conclave_console::Origin;
use conclave_console::oidc_messages::{Expectation, ProviderEndpoints};
use http::{HeaderMap, HeaderValue, StatusCode, header::COOKIE};

use crate::Target;
use crate::input::{split_selector, with_selector};

pub(crate) const CONSOLE_SIGN_IN: Target =
    Target { name: "console_sign_in", run, valid, smoke_cases: 2_000 };

const URL: &str = "https://a";
const EXPECTED: Expectation = Expectation { issuer: URL, client_id: "c", state: "s", nonce: "n" };

fn run(input: &[u8]) -> bool {
    let (selector, bytes) = split_selector(input);
    match selector % 5 {
        0 => EXPECTED.parse_callback(bytes).is_ok(),
        1 => EXPECTED.parse_token_response(StatusCode::OK, bytes).is_ok(),
        2 => ProviderEndpoints::parse(bytes, URL).is_ok(),
        3 => HeaderValue::from_bytes(bytes).is_ok_and(|value| {
            let origin: Origin = URL.parse().expect("a valid origin");
            origin.cookies(&HeaderMap::from_iter([(COOKIE, value)])).count() > 0
        }),
        _ => String::from_utf8_lossy(bytes).parse::<Origin>().is_ok(),
    }
}

fn valid() -> Vec<Vec<u8>> {
    let claims =
        URL_SAFE_NO_PAD.encode(r#"{"iss":"https://a","sub":"s","aud":["c"],"exp":1,"nonce":"n"}"#);
    let header = URL_SAFE_NO_PAD.encode(r#"{"alg":"RS256"}"#);
    let inputs = [
        "code=a%2Fb&state=s&iss=https://a",
        &format!(r#"{{"id_token":"{header}.{claims}.c2ln"}}"#),
        r#"{"issuer":"https://a","authorization_endpoint":"https://a","token_endpoint":"https://b"}"#,
        "a=b; __Host-conclave-443=00",
        "http://[::1]:7490",
    ];
    (0..).zip(inputs).map(|(selector, text)| with_selector(selector, text.as_bytes())).collect()
}
