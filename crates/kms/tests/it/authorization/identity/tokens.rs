//! Tokens, and the subjects that a trust covers.

use super::*;

#[test]
fn each_claim_is_checked_at_the_cluster_time() {
    let mut service = trusting();
    let now = NOW_MS / 1000 + 1;
    service.now_ms = now * 1000;
    for (changes, error) in [
        (json!({ "aud": "conclave", "exp": now + 1, "nbf": now + 60 }), None),
        (json!({ "aud": ["x", "conclave"], "exp": now as f64 + 0.5 }), None),
        (json!({ "exp": now }), Some(TokenError::Expired)),
        (json!({ "exp": -1 }), Some(TokenError::Expired)),
        (json!({ "nbf": now + 61 }), Some(TokenError::Early)),
        (json!({ "aud": ["conclave2"] }), Some(TokenError::Audience)),
        (json!({ "aud": [] }), Some(TokenError::Audience)),
        (json!({ "iss": format!("{URL}/") }), Some(TokenError::Unverified)),
        (json!({ "sub": "a\nb" }), Some(TokenError::Subject)),
        (json!({ "sub": "a".repeat(256) }), Some(TokenError::Subject)),
        (json!({ "exp": null }), Some(TokenError::Malformed)),
        (json!({ "aud": null }), Some(TokenError::Malformed)),
        (json!({ "exp": "9999999999" }), Some(TokenError::Malformed)),
        (json!({ "x": "a".repeat(TOKEN_BYTES_MAX) }), Some(TokenError::Malformed)),
    ] {
        assert_eq!(service.verify_token(&token(1, changes.clone())).err(), error, "{changes}");
    }
    let twice = claims(json!({})).replace('{', r#"{"sub":"other","#);
    let twice = sign(1, &json!({ "alg": "EdDSA" }), &twice);
    assert_eq!(service.verify_token(&twice).err(), Some(TokenError::Malformed));
}

#[test]
fn the_header_chooses_neither_the_algorithm_nor_a_foreign_key() {
    let mut service = trusting();
    for (key, header, is_valid) in [
        (1, json!({ "alg": "EdDSA" }), true),
        (1, json!({ "alg": "none" }), false),
        (1, json!({ "alg": "HS256" }), false),
        (1, json!({ "alg": "ES256" }), false),
        (1, json!({ "alg": "EdDSA", "kid": "k2" }), false),
        (1, json!({ "alg": "EdDSA", "crit": ["x"], "x": 1 }), false),
        (2, json!({ "alg": "EdDSA", "kid": "k1", "jwk": jwk(2) }), false),
    ] {
        let token = sign(key, &header, &claims(json!({}))) + "\r\n";
        assert_eq!(service.verify_token(&token).is_ok(), is_valid, "{header}");
    }
}

#[test]
fn a_trust_covers_only_its_issuer_subject_claims_and_account() {
    let mut service = trusting();
    service.put_issuer("same-url", &[2]);
    service.add_trust("app", trust("exact"));
    let claims = pairs(&[("groups", "audit"), ("verified", "true")]);
    service.add_trust("app", v1::TrustInfo { claims, ..trust("*") });
    for (key, changes, is_covered) in [
        (1, json!({ "sub": "pod:b" }), true),
        (2, json!({ "sub": "pod:b" }), false),
        (1, json!({ "sub": "Pod:b" }), false),
        (1, json!({ "sub": "exact" }), true),
        (1, json!({ "sub": "exactly" }), false),
        (1, json!({ "sub": "*" }), false),
        (1, json!({ "sub": "x", "groups": ["a", "audit"], "verified": true }), true),
        (1, json!({ "sub": "x", "groups": ["audit"], "verified": false }), false),
        (1, json!({ "sub": "x", "groups": "auditors", "verified": true }), false),
    ] {
        let result = service.assume("app", &token(key, changes.clone()));
        assert_eq!(result.reply.is_ok(), is_covered, "{key} {changes}");
    }
    for role in ["key-user", "missing", "arn:aws:iam::999999999999:role/app"] {
        assert_fails(service.assume(role, &token(1, json!({}))), "no trust");
    }
}
