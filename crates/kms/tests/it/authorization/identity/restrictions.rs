//! The claims by which an issuer restricts a token.

use super::*;

const APP: &str = "arn:aws:iam::000000000001:role/app";

fn restricted(claim: &str, value: Value) -> String {
    let mut all: Value = serde_json::from_str(&claims(json!({}))).unwrap();
    all[format!("https://aws.amazon.com/{claim}")] = value;
    sign(1, &json!({ "alg": "EdDSA", "kid": "k1" }), &all.to_string())
}

fn request_session(
    service: &mut Service,
    token: &str,
    name: &str,
    duration_seconds: Option<i32>,
) -> Result<v1::AssumeRoleWithWebIdentityResponse, String> {
    let request = v1::AssumeRoleWithWebIdentityRequest {
        role_arn: APP.into(),
        role_session_name: name.into(),
        duration_seconds,
        ..Default::default()
    };
    let terms = SessionTerms::parse(&request).unwrap();
    let token = service.verify_token(token).unwrap();
    let caller = service.caller(&token.principal());
    match service.call_as(&caller, &AssumeRole { terms, token }.into()).reply {
        Ok(reply) => Ok(reply.try_into().unwrap()),
        Err(refusal) => Err(refusal.to_string()),
    }
}

#[test]
fn a_token_with_roles_takes_only_a_listed_role_that_also_trusts_it() {
    let mut service = trusting();
    let operator = APP.replace("app", "operator");
    for (roles, is_allowed) in [
        (json!([operator, APP]), true),
        (json!(APP), true),
        (json!([]), false),
        (json!([operator]), false),
        (json!(["app", "*", APP.replace("app", "*"), APP.replace("app", "App")]), false),
        (json!([APP.replace("01:", "02:"), APP.replace("app", "team/app")]), false),
        (json!(format!("{APP}-read-only")), false),
    ] {
        let token = restricted("roles", roles.clone());
        for role in ["app", APP] {
            assert_eq!(service.assume(role, &token).reply.is_ok(), is_allowed, "{roles}");
        }
        assert_fails(service.assume(&operator, &token), "no trust");
    }
}

#[test]
fn a_token_can_shorten_its_session_but_not_lengthen_it() {
    let mut service = trusting();
    for (claimed, requested, expected) in [
        (json!(900), None, Some(900)),
        (json!(900.0), None, Some(900)),
        (json!("5000"), Some(7200), Some(5000)),
        (json!(5000), Some(1000), Some(1000)),
        (json!(43_200), None, Some(3600)),
        (json!(43_200), Some(7201), None),
    ] {
        let token = restricted("session_duration", claimed);
        let start_ms = service.now_ms;
        let session = request_session(&mut service, &token, "job", requested);
        assert_eq!(session.ok().map(|it| (it.expiration_ms - start_ms) / 1000), expected);
    }
}

#[test]
fn the_token_or_the_request_names_the_session_and_both_must_agree() {
    let mut service = trusting();
    let named = restricted("role_session_name", json!("Ada"));
    let unnamed = token(1, json!({}));
    for name in ["", "Ada"] {
        let arn = request_session(&mut service, &named, name, None).unwrap().assumed_role_arn;
        assert!(arn.ends_with("/app/Ada"), "{arn}");
    }
    for (token, name, cause) in [(&named, "ada", "session 'Ada'"), (&unnamed, "", "is missing")] {
        let refusal = request_session(&mut service, token, name, None).unwrap_err();
        assert!(refusal.contains(cause), "{refusal}");
    }
    assert_eq!(find_session_name(&format!("{named}\n")).as_deref(), Some("Ada"));
    assert_eq!(find_session_name(&unnamed), None);
}

#[test]
fn a_malformed_restriction_voids_the_token() {
    let mut service = trusting();
    for (claim, values) in [
        ("roles", json!([null, true, {}, [APP, 1], [[APP]]])),
        ("session_duration", json!([null, 899, 43_201, 900.5, -900, 1e300, "", "15m", [900]])),
        ("role_session_name", json!([null, 12, "", "a", "a b", "a/b", "a".repeat(65), ["ada"]])),
    ] {
        for value in values.as_array().unwrap() {
            let error = service.verify_token(&restricted(claim, value.clone())).unwrap_err();
            assert!(error.to_string().contains(&format!("/{claim} must be")), "{value}: {error}");
        }
    }
}
