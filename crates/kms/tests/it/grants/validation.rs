//! Validation of CreateGrant.

use super::*;

/// Checks every grant operation against every kind of key.
#[test]
fn operation_by_kind_of_key() {
    use KeySpec::{EccNistP256, Hmac256, MlDsa44, MlKem768, Rsa2048, SymmetricDefault};
    use KeyUsage::{
        EncapsulateDecapsulate, EncryptDecrypt, GenerateVerifyMac, KeyAgreement, SignVerify,
    };
    let always = ["CreateGrant", "DescribeKey", "RetireGrant"];
    let encrypts = ["Encrypt", "Decrypt", "ReEncryptFrom", "ReEncryptTo"];
    let data_keys = [
        "GenerateDataKey",
        "GenerateDataKeyWithoutPlaintext",
        "GenerateDataKeyPair",
        "GenerateDataKeyPairWithoutPlaintext",
    ];
    let public = ["GetPublicKey"];
    let none: [&str; 0] = [];
    let signs = ["Sign", "Verify"];
    let kinds: [(KeySpec, KeyUsage, [&[&str]; 2]); 8] = [
        (SymmetricDefault, EncryptDecrypt, [&encrypts, &data_keys]),
        (Rsa2048, EncryptDecrypt, [&encrypts, &public]),
        (Rsa2048, SignVerify, [&signs, &public]),
        (EccNistP256, SignVerify, [&signs, &public]),
        (EccNistP256, KeyAgreement, [&["DeriveSharedSecret"], &public]),
        (MlDsa44, SignVerify, [&signs, &public]),
        (MlKem768, EncapsulateDecapsulate, [&["Encapsulate", "Decapsulate"], &public]),
        (Hmac256, GenerateVerifyMac, [&["GenerateMac", "VerifyMac"], &none]),
    ];
    for (spec, usage, all) in kinds {
        let expected: BTreeSet<_> = all.concat().into_iter().chain(always).collect();
        let offered = GrantOperation::ALL.iter().filter(|it| it.applies_to(spec, usage));
        assert_eq!(offered.map(|it| it.name()).collect::<BTreeSet<_>>(), expected, "{spec:?}");
    }
    assert_eq!(GrantOperation::ALL.len(), 19);
    assert!(GrantOperation::ALL.is_sorted_by_key(|it| it.name()));
}

#[test]
fn invalid_grants_are_refused_with_the_reason() {
    let mut service = Service::new();
    let key = service.key("");
    let mac = created(service.call(
        "ada",
        v1::CreateKeyRequest {
            key_spec: "HMAC_256".to_owned(),
            key_usage: "GENERATE_VERIFY_MAC".to_owned(),
            ..Default::default()
        },
    ))
    .key_id;
    let good = || create(&key, "uma", &["Encrypt"]);
    let bound = |equals: &[(&str, &str)]| {
        let equals = pairs(equals);
        Some(v1::GrantConstraints { encryption_context_equals: equals, ..Default::default() })
    };
    let nine: Vec<String> = (0..9).map(|n| n.to_string()).collect();
    let nine: Vec<_> = nine.iter().map(|name| (name.as_str(), "")).collect();
    let with_source_arn = v1::GrantConstraints {
        source_arn: Some("arn:aws:s3:::b".to_owned()),
        ..Default::default()
    };
    let of_mac = create(&mac, "uma", &["GenerateMac"]);
    for (request, expected) in [
        (
            create(&key, "", &["Encrypt"]),
            "ValidationException: 1 validation error detected: Value null",
        ),
        (create(&key, "Uma", &["Encrypt"]), "InvalidArnException: ARN does not refer to a valid"),
        (
            create(&key, &arn("uma").replace("00001", "00002"), &["Encrypt"]),
            "InvalidArnException: ",
        ),
        (create(&key, &arn("uma").replace("user", "group"), &["Encrypt"]), "InvalidArnException: "),
        (
            v1::CreateGrantRequest { retiring_principal: "a b".to_owned(), ..good() },
            "InvalidArnException: ",
        ),
        (
            v1::CreateGrantRequest { grantee_service_principal: "s".to_owned(), ..good() },
            "UnsupportedOperationException: A service principal is not supported",
        ),
        (
            v1::CreateGrantRequest { retiring_service_principal: "s".to_owned(), ..good() },
            "UnsupportedOperationException: A service principal is not supported",
        ),
        (
            create(&key, "uma", &[]),
            "ValidationException: 1 validation error detected: Value at 'operations'",
        ),
        (
            create(&key, "uma", &["Foo"]),
            "ValidationException: 1 validation error detected: Value 'Foo' at",
        ),
        (
            create(&key, "uma", &["Encrypt", "Sign"]),
            "ValidationException: Grant operation Sign is not supported for a key of usage \
             ENCRYPT_DECRYPT and spec SYMMETRIC_DEFAULT.",
        ),
        (create(&mac, "uma", &["Encrypt"]), "ValidationException: Grant operation Encrypt is not"),
        (of_mac.clone(), "ok"),
        (
            v1::CreateGrantRequest { constraints: bound(&[("a", "b")]), ..of_mac },
            "ValidationException: Encryption context constraints are only valid for grants on",
        ),
        (
            v1::CreateGrantRequest { constraints: bound(&nine), ..good() },
            "ValidationException: 1 val",
        ),
        (v1::CreateGrantRequest { constraints: bound(&nine[1..]), ..good() }, "ok"),
        (
            v1::CreateGrantRequest { constraints: bound(&[("a", &"v".repeat(385))]), ..good() },
            "ValidationException: 1 validation error detected",
        ),
        (
            v1::CreateGrantRequest { constraints: bound(&[("", "")]), ..good() },
            "ValidationException: ",
        ),
        (
            v1::CreateGrantRequest { constraints: Some(with_source_arn), ..good() },
            "UnsupportedOperationException: SourceArn is not supported",
        ),
        (
            v1::CreateGrantRequest { name: "a b".to_owned(), ..good() },
            "ValidationException: 1 validation error detected: Value 'a b' at 'name' failed to satisfy \
             constraint: Member must satisfy regular expression pattern: ^[a-zA-Z0-9:/_-]+$",
        ),
        (v1::CreateGrantRequest { name: "n".repeat(257), ..good() }, "ValidationException: "),
        (v1::CreateGrantRequest { name: "n".repeat(256), ..good() }, "ok"),
        (
            v1::CreateGrantRequest { grant_tokens: names(&["t"]), ..good() },
            "InvalidGrantTokenException: ",
        ),
        (create("alias/a", "uma", &["Encrypt"]), "NotFoundException: Invalid keyId 'alias/a'"),
        (v1::CreateGrantRequest { dry_run: true, ..good() }, "DryRunOperationException: "),
    ] {
        let result = service.reply_text("ada", request);
        assert!(result.starts_with(expected), "{result}\n{expected}");
    }
    assert_eq!(service.page(list(&key)).grants.len(), 2, "refusals and dry runs create no grant");
}

#[test]
fn a_refused_grantee_or_retiring_principal_gets_its_own_reason() {
    let mut service = Service::new();
    let key = service.key("");
    let iam = |resource: &str| arn("uma").replace("user/uma", resource);
    for (principal, reason) in [
        ("Uma".to_owned(), "without capitals"),
        (iam("user/Uma"), "without capitals"),
        (iam("user/uma@example.com"), "the name of a user"),
        (iam("user/team/uma"), "users have no paths"),
        (iam("role/a,b"), "the name of a role"),
        (iam("role/a!/b"), "the path of the role"),
        (iam("root"), "the key's own account"),
        (iam("group/team"), "the ARN of a user or a role"),
        (iam("assumed-role/app/job").replace(":iam:", ":sts:"), "a single session"),
        (arn("uma").replace(":aws:", ":aws-cn:"), "must begin with arn:aws:iam::"),
        (arn("uma").replace("00001", "1"), "12 digits"),
        (arn("uma").replace("00001", "00002"), "no such account"),
    ] {
        let as_grantee = create(&key, &principal, &["Encrypt"]);
        let good = create(&key, "uma", &["Encrypt"]);
        let as_retiring = v1::CreateGrantRequest { retiring_principal: principal, ..good };
        for request in [as_grantee, as_retiring] {
            let text = service.reply_text("ada", request);
            assert!(text.starts_with("InvalidArnException: ") && text.contains(reason), "{text}");
        }
    }
}
