//! Golden bytes, computed by an independent implementation. A failure means that a node misreads
//! the records, the credentials or the approvals of another version.

use conclave_crypto::{Key, aead};
use conclave_proto::seal;

use super::*;

#[track_caller]
fn check(message: &impl Message, golden: &str) {
    assert_eq!(hex::encode(message.encode_to_vec()), golden);
}

#[test]
fn golden_records_and_session_token() {
    let issuer = record::Issuer {
        name: "i".into(),
        url: "u".into(),
        audience: "a".into(),
        keys: vec![record::IssuerKey { id: 1, jwk: "{}".into() }],
        registration: 5,
        changed_ms: 6,
        session_key: vec![7],
        theft_ms: 8,
        following: None,
        delegation: None,
    };
    check(
        &issuer,
        "0a01691201751a0161220d09010000000000000012027b7d29050000000000000030063a01074008",
    );
    let trust = record::Trust {
        id: 1,
        issuer: "i".into(),
        registration: 3,
        subject: "s".into(),
        claims: vec![record::Tag { key: "k".into(), value: "v".into() }],
        duration_seconds_max: 6,
        has_claim_paths: false,
    };
    check(&record::Trust { has_claim_paths: true, ..Default::default() }, "3801");
    check(
        &record::RoleTrusts { trusts: vec![trust], changed_ms: 2, ..Default::default() },
        "0a220901000000000000001201691903000000000000002201732a060a016b12017630061002",
    );
    let session = record::Session {
        access_key_id: "c".into(),
        secret: vec![2],
        expires_ms: 3,
        subject: "s".into(),
        role: "r".into(),
        name: "n".into(),
        trust_id: 7,
        trusted_subject: "*".into(),
        issuer_key_id: 9,
        theft_ms: 10,
        account: String::new(),
    };
    check(
        &session,
        "0a016312010218032201732a017232016e39070000000000000042012a490900000000000000500a",
    );

    let mut service = Service::new();
    let id = RecordId::new(Kind::from_byte(79).unwrap(), [9; 16]);
    let issuer = record::Issuer { session_key: vec![7; 32], theft_ms: 0, ..issuer };
    let blob = service.keyring.encrypt_record(&id, &issuer.encode_to_vec(), &mut service.entropy);
    service.store.write(vec![Write::put(id, blob)]);
    let (key, aad) = (Key::from_slice(&[7; 32]).unwrap(), b"conclave/session-token/v1");
    let encrypted = aead::encrypt(&key, &mut service.entropy, aad, &session.encode_to_vec());
    let token = [&[1][..], &[9; 16], &encrypted].concat();
    assert_eq!(service.session_caller(&BASE64.encode(&token)).unwrap().principal, "oidc/i/s");
    for position in 0..token.len() {
        let mut damaged = token.clone();
        damaged[position] ^= 1;
        assert!(service.session_caller(&BASE64.encode(damaged)).is_none(), "{position}");
    }
}

#[test]
fn golden_approvals() {
    // The key and its thumbprint are from RFC 8037, appendix A.
    let key = changed(jwk(1), json!({ "x": "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo" }));
    let keys = KeySet::parse(&json!({ "keys": [key] }).to_string()).unwrap().keys;
    assert_eq!(keys[0].thumbprint(), "kPrK_qmxVWaYVA9wwBF6Iuo3vVzz7TxHCTwXBygrS4k");
    let role =
        v1::RoleInfo { name: "r".into(), policies: pairs(&[("p", "t")]), ..Default::default() };
    let claims = pairs(&[("/a/b", "c")]);
    let nested = v1::TrustInfo { claims, has_claim_paths: true, ..trust("s") };
    let update = IdentityChange::UpdateRole { role: "r".into(), policies: role.policies.clone() };
    for (change, digest) in [
        (
            IdentityChange::PutIssuer { issuer: terms("k8s"), keys },
            "0396a31182ca81fcd8b8b370810222cf451c55773e786fdf72d4780a89ed793d",
        ),
        (
            IdentityChange::add_trust(terms("k8s"), &trust("s"), &role),
            "5deeb06b9dba3482d523559e30c235a53fa2d6fbce617ba9adbfd0b9cedb27f0",
        ),
        (
            IdentityChange::add_trust(terms("k8s"), &nested, &role),
            "ec5d6d93d05edb60d2154eb268a16d5493008c87fd25ab1f0854cac0b9cdfc49",
        ),
        (
            update.clone().in_account("222222222222"),
            "7903f17b7cb15366748eae9d2bda6609f191aecd400804b7afe921c1707451d0",
        ),
        (update, "9fdd7f300e88d2c9f46372c4ba3899e0812fcd40a1083605f38c699b859e4cce"),
    ] {
        let approval = seal::Approval { action: Some(change.to_action()), ..Default::default() };
        check(&approval, &format!("e208220a20{digest}"));
    }
}
