//! Key sets, with the oddities of real issuers.

use base64::engine::general_purpose::STANDARD;

use super::*;

fn parse(keys: Value) -> Result<KeySet, IdentityRefusal> {
    KeySet::parse(&json!({ "keys": keys }).to_string())
}

fn rsa(bytes: usize) -> Value {
    json!({ "kid": "r", "kty": "RSA", "e": "AQAB", "n": BASE64.encode(vec![0xff; bytes]) })
}

fn p256(x: &[u8]) -> Value {
    let y = BASE64.encode([0xff; 32]);
    json!({ "kid": "p", "kty": "EC", "crv": "P-256", "x": BASE64.encode(x), "y": y })
}

#[test]
fn a_set_is_refused_for_a_private_key_or_without_a_usable_key() {
    for (keys, problem) in [
        (json!([]), "missing or empty"),
        (json!([changed(jwk(1), json!({ "d": "s3cret" }))]), "private"),
        (json!([jwk(1), { "kty": "oct", "k": "s3cret" }]), "key 2 is a private"),
        (json!([jwk(1), changed(jwk(2), json!({ "kid": "k1" }))]), "of its own"),
        ((0..17).map(jwk).collect(), "1 to 16"),
    ] {
        let message = parse(keys).unwrap_err().to_string();
        assert!(message.contains(problem) && !message.contains("s3cret"), "{message}");
    }
}

#[test]
fn an_unusable_key_is_skipped_with_its_reason() {
    for (key, problem) in [
        (json!(7), "is not a JSON Web Key"),
        (json!(null), "is not a JSON Web Key"),
        (rsa(128), "has 1024 bits"),
        (rsa(255), "2048 to 4096"),
        (rsa(513), "2048 to 4096"),
        (changed(rsa(256), json!({ "alg": "HS256" })), r#"algorithm ("RSA", "HS256")"#),
        (changed(rsa(256), json!({ "use": "enc", "alg": "RSA-OAEP" })), r#""use" is "enc""#),
        (changed(rsa(256), json!({ "use": "x509-svid", "kid": null })), "x509-svid"),
        (changed(rsa(256), json!({ "key_ops": ["encrypt"] })), "key_ops"),
        (changed(rsa(256), json!({ "e": null })), r#"lacks the number "e""#),
        (changed(rsa(256), json!({ "e": "AA" })), "wrong length"),
        (changed(rsa(256), json!({ "n": "not base64" })), "not base64url"),
        (changed(rsa(256), json!({ "kid": 5 })), "not a string"),
        (changed(rsa(256), json!({ "kid": "a\nb" })), "printable"),
        (changed(p256(&[1; 66]), json!({ "crv": "P-521" })), "P-521"),
        (p256(&[1; 33]), "wrong length"),
        (p256(&[1; 16]), "wrong length"),
        (changed(jwk(2), json!({ "x": "AAAA" })), "wrong length"),
    ] {
        let set = parse(json!([key, jwk(1)])).unwrap();
        assert_eq!(set.keys, parse(json!([jwk(1)])).unwrap().keys, "{problem}");
        let [skipped] = &set.skipped[..] else { panic!("{:?}", set.skipped) };
        assert!(skipped.starts_with("key 1 ") && skipped.contains(problem), "{skipped}");
        let alone = parse(json!([key])).unwrap_err().to_string();
        assert!(alone.contains(problem), "{alone}");
    }
}

#[test]
fn keys_that_no_kid_tells_apart_are_skipped() {
    let twin = changed(jwk(3), json!({ "kid": "k2" }));
    let set =
        parse(json!([jwk(1), jwk(2), twin, changed(jwk(4), json!({ "kid": null }))])).unwrap();
    assert_eq!(set.keys, parse(json!([jwk(1)])).unwrap().keys);
    assert_eq!(set.skipped.len(), 3);
}

/// An older node gets the set from `to_json`, and takes only the strict form.
#[test]
fn a_harmless_oddity_gives_the_key_in_its_strict_form() {
    let signed = [&[0][..], &[0xff; 256]].concat();
    let short = [&[0][..], &[1; 31]].concat();
    let mut with_nulls = rsa(256);
    for name in ["alg", "use", "crv", "x", "d", "key_ops", "x5c"] {
        with_nulls[name] = Value::Null;
    }
    let odd_rsa = |changes: Value| json!([changed(rsa(256), changes)]);
    let for_algorithm = |alg: &str| changed(rsa(256), json!({ "alg": alg }));
    for (odd, strict) in [
        (odd_rsa(json!({ "n": BASE64.encode(&signed), "e": "AAEAAQ" })), rsa(256)),
        (odd_rsa(json!({ "n": STANDARD.encode([0xff; 256]) })), rsa(256)),
        (odd_rsa(json!({ "use": "", "d": "", "crv": "", "key_ops": [] })), rsa(256)),
        (odd_rsa(json!({ "x5c": ["MIIC"], "x5t": "t", "issuer": "{tenantid}" })), rsa(256)),
        (json!([with_nulls]), rsa(256)),
        (json!([rsa(256), rsa(256)]), rsa(256)),
        (json!([for_algorithm("RS256"), for_algorithm("PS256")]), rsa(256)),
        (json!([p256(&[1; 31])]), p256(&short)),
        (json!([p256(&signed[..33])]), p256(&[0xff; 32])),
        (json!([changed(p256(&short), json!({ "use": "jwt-svid" }))]), p256(&short)),
    ] {
        let set = parse(odd.clone()).unwrap();
        let sent: Value = serde_json::from_str(&set.to_json()).unwrap();
        assert_eq!(sent, json!({ "keys": [strict] }), "{odd}");
        assert!(set.skipped.is_empty(), "{odd}");
    }
}
