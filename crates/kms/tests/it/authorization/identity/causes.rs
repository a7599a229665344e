//! The causes of refused logins: what the caller learns, and what only the log gets.

use super::*;

fn token_cause(service: &mut Service, token: &str) -> HiddenCause {
    let error = service.verify_token(token).unwrap_err();
    let issuers = read_issuers(&mut service.ctx(&service.store.clone(), &Caller::node("n")));
    HiddenCause::of_token(token, &issuers.unwrap(), error)
}

fn trust_cause(service: &mut Service, role: &str, token: &str) -> String {
    let request = v1::AssumeRoleWithWebIdentityRequest {
        role_arn: role.into(),
        role_session_name: "test".into(),
        ..Default::default()
    };
    let terms = SessionTerms::parse(&request).unwrap();
    let operation = AssumeRole { terms, token: service.verify_token(token).unwrap() };
    let cause = operation.find_cause(&mut service.ctx(&service.store.clone(), &Caller::node("n")));
    let HiddenCause { kind, details } = cause.unwrap();
    format!("{kind}: {details}")
}

#[test]
fn a_caller_learns_what_is_wrong_with_the_form_of_its_token() {
    let mut service = trusting();
    let good = token(1, json!({}));
    assert_eq!(find_form_problem(&format!("{good}\n")), None);
    for (bad, problem) in [
        (String::new(), "empty"),
        (format!("Bearer {good}"), "the JWT itself"),
        (json!({ "value": good }).to_string(), "the JWT itself"),
        ("/run/conclave/token".to_owned(), "file name"),
        ("ya29.opaque".to_owned(), "opaque"),
        ("a.b.c.d.e".to_owned(), "encrypted"),
        ("x.y.z".to_owned(), "base64url"),
        (sign(1, &json!({ "alg": "none" }), &claims(json!({}))), "alg is not supported"),
        (token(1, json!({ "iss": null })), "claim iss"),
        (token(1, json!({ "sub": 7 })), "claim sub as a string"),
        (token(1, json!({ "aud": null })), "claim aud"),
        (token(1, json!({ "exp": "9999999999" })), "claim exp as a number"),
        (token(1, json!({ "groups": "a".repeat(TOKEN_BYTES_MAX) })), "fewer claims"),
    ] {
        assert_eq!(service.verify_token(&bad).err(), Some(TokenError::Malformed), "{problem}");
        let found = find_form_problem(&bad).unwrap();
        assert!(found.contains(problem), "{problem}: {found}");
    }
}

#[test]
fn only_the_log_learns_why_a_token_is_unverified() {
    let mut service = trusting();
    let with_header = |key, header: Value| sign(key, &header, &claims(json!({})));
    for (bad, kind) in [
        (token(1, json!({ "iss": "https://other.test\n" })), "no issuer has"),
        (token(1, json!({ "iss": format!("{URL}/") })), "a final /"),
        (token(1, json!({ "iss": "issuer.test" })), "https://"),
        (token(2, json!({})), "no key with the token's kid"),
        (with_header(1, json!({ "alg": "RS256", "kid": "k1" })), "not an algorithm of its key"),
        (with_header(1, json!({ "alg": "EdDSA", "crit": ["x"], "x": 1 })), "crit"),
        (with_header(2, json!({ "alg": "EdDSA", "kid": "k1" })), "signature does not match"),
    ] {
        assert_eq!(service.verify_token(&bad).err(), Some(TokenError::Unverified), "{kind}");
        let cause = token_cause(&mut service, &bad);
        assert!(cause.kind.contains(kind), "{kind}: {cause:?}");
        assert!(!cause.details.contains('\n'), "{cause:?}");
        assert!(!bad.split('.').any(|part| cause.details.contains(part)), "{cause:?}");
    }
    let cause = token_cause(&mut service, &token(1, json!({ "aud": ["other"] })));
    assert!(cause.kind.contains("audience") && cause.details.contains("['other']"), "{cause:?}");
}

#[test]
fn only_the_log_learns_why_no_trust_covers_a_token() {
    let mut service = trusting();
    for (subject, claim) in [("ada", "groups"), ("bob", "realm_access.roles")] {
        let claims = pairs(&[(claim, "audit")]);
        service.add_trust("app", v1::TrustInfo { claims, ..trust(subject) });
    }
    for (role, claims, expected) in [
        ("arn:aws:iam::999999999999:role/app", json!({}), "another account"),
        ("missing", json!({}), "does not exist"),
        ("key-user", json!({}), "no trust of the token's issuer"),
        ("app", json!({ "sub": "eve" }), "has the token's subject: oidc/k8s/eve"),
        ("app", json!({ "sub": "ada" }), "lacks a claim"),
        ("app", json!({ "sub": "ada", "groups": ["staff"] }), "another value"),
        ("app", json!({ "sub": "ada", "_claim_names": { "groups": "src1" } }), "too many groups"),
        ("app", json!({ "sub": "bob", "realm_access": { "roles": ["audit"] } }), "nested claim"),
    ] {
        let token = token(1, claims);
        let cause = trust_cause(&mut service, role, &token);
        assert!(cause.contains(expected), "{expected}: {cause}");
        let answer = service.assume(role, &token).reply.unwrap_err().message();
        assert!(answer.contains("no trust of") && !answer.contains(expected), "{answer}");
    }
}
