//! Importing, deleting and importing key material again, and refusals of invalid imports.

mod openssl;
mod tokens;

use crate::common::{self, Service, created};
use crate::import_helpers::{
    self, AES, ImportParams, create_key, describe, import, kinds, material, refusal_text,
    round_trip, send,
};
use conclave_input::time::DAY_MS;
use conclave_kms::{AwsEnum, Decision, KeySpec, KeyUsage, Request, decide};
use conclave_proto::v1;
use conclave_store::{FailedGuard, Kind, Outcome, RecordId};

fn rotate(service: &mut Service, key: &str) -> Result<v1::RotateKeyOnDemandResponse, String> {
    send(service, "ada", v1::RotateKeyOnDemandRequest { key_id: key.to_owned() })
}

fn delete(service: &mut Service, key: &str, id: &str) -> Result<Option<String>, String> {
    let request = v1::DeleteImportedKeyMaterialRequest {
        key_id: key.to_owned(),
        key_material_id: id.to_owned(),
    };
    let deleted: v1::DeleteImportedKeyMaterialResponse = send(service, "ada", request)?;
    assert!(deleted.key_id.ends_with(key));
    Ok(deleted.key_material_id)
}

fn state(service: &mut Service, key: &str) -> String {
    describe(service, key).key_state
}

fn name<T: std::fmt::Debug>(refused: Result<T, String>) -> String {
    refused.unwrap_err().split(':').next().unwrap().to_owned()
}

/// Covers every key spec and usage, and cycles through the wrapping algorithms.
#[test]
#[ignore = "long: processor time"]
fn every_kind_is_imported_used_deleted_and_imported_again() {
    let mut service = Service::new();
    for (number, (spec, usage)) in kinds().into_iter().enumerate() {
        let what = format!("{} {}", spec.name(), usage.name());
        let key = create_key(&mut service, spec, usage);
        let (bytes, spki) = material(spec, usage);
        let (other, _) = material(spec, usage);
        let wrapping_algorithms = import_helpers::wrapping_algorithms(spec);
        let wrapped = ImportParams::new(
            &mut service,
            &key,
            wrapping_algorithms[number % wrapping_algorithms.len()],
        );
        assert_eq!(
            round_trip(&mut service, spec, usage, &key, None),
            Err("KMSInvalidStateException".into())
        );

        let imported = import(&mut service, &wrapped.request(&bytes)).unwrap();
        assert_eq!(imported.key_material_id.is_some(), spec == KeySpec::SymmetricDefault, "{what}");
        let metadata = describe(&mut service, &key);
        assert_eq!(
            (metadata.key_state.as_str(), metadata.enabled, metadata.versions),
            ("Enabled", true, 1)
        );
        assert_eq!(metadata.expiration_model.unwrap(), "KEY_MATERIAL_DOES_NOT_EXPIRE");
        assert_eq!(metadata.current_key_material_id, imported.key_material_id);
        let output = round_trip(&mut service, spec, usage, &key, None).unwrap();
        if let Some(spki) = spki {
            let request = v1::GetPublicKeyRequest { key_id: key.clone(), ..Default::default() };
            let public: v1::GetPublicKeyResponse = send(&mut service, "uma", request).unwrap();
            assert_eq!(public.public_key, spki, "{what}");
        }

        // Only the original material is accepted, both before and after the deletion.
        let other = wrapped.request(&other);
        assert_eq!(name(import(&mut service, &other)), "IncorrectKeyMaterialException", "{what}");
        assert_eq!(delete(&mut service, &key, "").unwrap(), imported.key_material_id);
        let metadata = describe(&mut service, &key);
        assert_eq!(
            (metadata.key_state.as_str(), metadata.expiration_model),
            ("PendingImport", None)
        );
        assert_eq!(metadata.current_key_material_id, imported.key_material_id);
        assert_eq!(
            round_trip(&mut service, spec, usage, &key, None),
            Err("KMSInvalidStateException".into())
        );
        assert_eq!(name(import(&mut service, &other)), "IncorrectKeyMaterialException", "{what}");
        assert_eq!(delete(&mut service, &key, "").unwrap(), imported.key_material_id, "gone twice");
        assert_eq!(import(&mut service, &wrapped.request(&bytes)).unwrap(), imported);
        round_trip(&mut service, spec, usage, &key, Some(output)).unwrap();
    }
}

#[test]
fn invalid_material_is_refused() {
    let mut service = Service::new();
    let symmetric = create_key(&mut service, KeySpec::SymmetricDefault, KeyUsage::EncryptDecrypt);
    let wrapped = ImportParams::new(&mut service, &symmetric, "RSAES_OAEP_SHA_256");
    for len in [0, 1, 16, 31, 33, 64] {
        let refused = import(&mut service, &wrapped.request(&vec![7; len])).unwrap_err();
        let expected_text = format!(
            "InvalidCiphertextException: the key material has {len} bytes, but key spec SYMMETRIC_DEFAULT needs 32"
        );
        assert_eq!(refused, expected_text);
    }
    // The refusal does not reveal why unwrapping failed.
    let whole = wrapped.request(&[7; 32]);
    let mut bad =
        vec![vec![1], vec![0; 256], vec![0xff; 6144], whole.encrypted_key_material.clone()];
    bad[3][100] ^= 1;
    bad.push(ImportParams { algorithm: "RSAES_OAEP_SHA_1", ..wrapped.clone() }.wrap(&[7; 32]));
    bad.push(ImportParams { algorithm: AES, ..wrapped.clone() }.wrap(&[7; 32]));
    for encrypted_key_material in bad {
        let request = v1::ImportKeyMaterialRequest { encrypted_key_material, ..whole.clone() };
        let refused = import(&mut service, &request).unwrap_err();
        assert_eq!(refused, "InvalidCiphertextException: ");
    }
    for len in [0, 6145] {
        let encrypted_key_material = vec![0; len];
        let request = v1::ImportKeyMaterialRequest { encrypted_key_material, ..whole.clone() };
        assert_eq!(name(import(&mut service, &request)), "ValidationException");
    }
    assert_eq!(state(&mut service, &symmetric), "PendingImport");

    for (spec, usage, len) in [
        (KeySpec::Hmac224, KeyUsage::GenerateVerifyMac, 27),
        (KeySpec::Hmac256, KeyUsage::GenerateVerifyMac, 129),
        (KeySpec::Hmac512, KeyUsage::GenerateVerifyMac, 63),
        (KeySpec::EccNistP256, KeyUsage::SignVerify, 32),
        (KeySpec::MlDsa44, KeyUsage::SignVerify, 32),
    ] {
        let key = create_key(&mut service, spec, usage);
        let wrapped = ImportParams::new(&mut service, &key, AES);
        let (of_p384, _) = material(KeySpec::EccNistP384, KeyUsage::SignVerify);
        for bytes in [vec![7; len], of_p384] {
            let refused = import(&mut service, &wrapped.request(&bytes)).unwrap_err();
            let (name, why) = refused.split_once(": ").unwrap();
            assert_eq!(name, "InvalidCiphertextException");
            assert!(!why.is_empty());
        }
        assert_eq!(state(&mut service, &key), "PendingImport");
    }
}

#[test]
fn material_has_a_date_to_expire_at_or_none() {
    let mut service = Service::new();
    let key = create_key(&mut service, KeySpec::SymmetricDefault, KeyUsage::EncryptDecrypt);
    let wrapped = ImportParams::new(&mut service, &key, AES);
    let with = |model: &str, valid_to_ms: Option<u64>| v1::ImportKeyMaterialRequest {
        expiration_model: model.to_owned(),
        valid_to_ms,
        ..wrapped.request(&[7; 32])
    };
    let (expires, unending) = ("KEY_MATERIAL_EXPIRES", "KEY_MATERIAL_DOES_NOT_EXPIRE");
    let now_ms = service.now_ms;
    let missing = "ValidationException: A validTo date must be set if the ExpirationModel is \
                   KEY_MATERIAL_EXPIRES";
    for model in ["", expires] {
        assert_eq!(import(&mut service, &with(model, None)).unwrap_err(), missing);
    }
    for (model, valid_to_ms) in [
        (expires, Some(now_ms)),
        (expires, Some(0)),
        ("", Some(now_ms + 365 * DAY_MS + 1)),
        (unending, Some(now_ms + DAY_MS)),
        ("NEVER", None),
    ] {
        let refused = import(&mut service, &with(model, valid_to_ms));
        assert_eq!(name(refused), "ValidationException", "{model} {valid_to_ms:?}");
    }
    let metadata = |service: &mut Service| {
        let metadata = describe(service, &key);
        (metadata.expiration_model.unwrap(), metadata.valid_to_ms)
    };
    let far = now_ms + 365 * DAY_MS;
    import(&mut service, &with("", Some(far))).unwrap();
    assert_eq!(metadata(&mut service), (expires.to_owned(), Some(far)));
    // Importing the material again changes or removes the expiry date.
    import(&mut service, &with(expires, Some(now_ms + 1))).unwrap();
    assert_eq!(metadata(&mut service), (expires.to_owned(), Some(now_ms + 1)));
    // The key stays usable until a majority of clocks have passed the date.
    service.now_ms += 2;
    service.encrypt(&key, b"x");
    import(&mut service, &with(unending, None)).unwrap();
    assert_eq!(metadata(&mut service), (unending.to_owned(), None));
}

/// A second material is pending until a rotation. Afterwards the key needs both materials.
#[test]
fn a_key_of_several_materials_needs_all_of_them() {
    let mut service = Service::new();
    let key = create_key(&mut service, KeySpec::SymmetricDefault, KeyUsage::EncryptDecrypt);
    let wrapped = ImportParams::new(&mut service, &key, "RSAES_OAEP_SHA_1");
    let (a, b, c) = ([1; 32], [2; 32], [3; 32]);
    let of_type = |bytes: &[u8], import_type: &str| v1::ImportKeyMaterialRequest {
        import_type: import_type.to_owned(),
        ..wrapped.request(bytes)
    };
    let (new, existing) = ("NEW_KEY_MATERIAL", "EXISTING_KEY_MATERIAL");
    let incorrect = "IncorrectKeyMaterialException";
    assert_eq!(name(import(&mut service, &of_type(&a, existing))), incorrect);
    let id_a = import(&mut service, &of_type(&a, new)).unwrap().key_material_id.unwrap();
    let by_a = service.encrypt(&key, b"by a");
    assert_eq!(
        rotate(&mut service, &key).unwrap_err(),
        format!(
            "KMSInvalidStateException: No available key material pending rotation for the key: \
             arn:aws:kms:eu:000000000001:key/{key}."
        )
    );

    // While B is pending, both known and further materials are refused as new.
    let id_b = import(&mut service, &of_type(&b, new)).unwrap().key_material_id.unwrap();
    let metadata = describe(&mut service, &key);
    assert_eq!((metadata.current_key_material_id.as_ref(), metadata.versions), (Some(&id_a), 1));
    for known in [&a, &b] {
        assert_eq!(name(import(&mut service, &of_type(known, new))), incorrect);
    }
    let refused = import(&mut service, &of_type(&c, new)).unwrap_err();
    let (before, rest) = refused.split_once("(id: ").unwrap();
    assert_eq!(before, "KMSInvalidStateException: New key material ");
    assert_eq!(
        &rest[64..],
        format!(
            ") cannot be imported into KMS key arn:aws:kms:eu:000000000001:key/{key}, because \
             another key material (id: {id_b}) is pending rotation."
        )
    );
    // Deleting pending material leaves no trace.
    assert_eq!(delete(&mut service, &key, &id_b).unwrap(), Some(id_b.clone()));
    assert_eq!(state(&mut service, &key), "Enabled");
    assert_eq!(name(delete(&mut service, &key, &id_b)), "NotFoundException");
    assert_eq!(name(import(&mut service, &of_type(&b, existing))), incorrect);
    import(&mut service, &of_type(&b, new)).unwrap();
    import(&mut service, &of_type(&b, "")).unwrap();

    assert_eq!(rotate(&mut service, &key).unwrap().key.unwrap().versions, 2);
    assert_eq!(describe(&mut service, &key).current_key_material_id, Some(id_b.clone()));
    let by_b = service.encrypt(&key, b"by b");
    let opens = |service: &mut Service, ciphertext: &[u8]| {
        let request = common::decrypt(ciphertext);
        send::<v1::DecryptResponse>(service, "uma", request).map(|decrypted| {
            (String::from_utf8(decrypted.plaintext).unwrap(), decrypted.key_material_id.unwrap())
        })
    };
    assert_eq!(opens(&mut service, &by_a).unwrap(), ("by a".to_owned(), id_a.clone()));

    // Deleting either material makes the key unusable. The current id stays, and only the original
    // material restores a version.
    for (id, bytes, other) in [(&id_a, &a, &b), (&id_b, &b, &a)] {
        delete(&mut service, &key, id).unwrap();
        let metadata = describe(&mut service, &key);
        assert_eq!(metadata.key_state, "PendingImport");
        assert_eq!(metadata.current_key_material_id, Some(id_b.clone()));
        for ciphertext in [&by_a, &by_b] {
            let refused = opens(&mut service, ciphertext).unwrap_err();
            let expected_text = format!("arn:aws:kms:eu:000000000001:key/{key} is pending import.");
            assert_eq!(refused, format!("KMSInvalidStateException: {expected_text}"));
        }
        assert_eq!(name(rotate(&mut service, &key)), "KMSInvalidStateException");
        assert_eq!(name(import(&mut service, &wrapped.request(&c))), incorrect);
        let named = |bytes: &[u8], id: &str| v1::ImportKeyMaterialRequest {
            key_material_id: id.to_owned(),
            ..of_type(bytes, existing)
        };
        assert_eq!(name(import(&mut service, &named(other, id))), incorrect);
        // Importing the material that is still present does not help.
        import(&mut service, &of_type(other, existing)).unwrap();
        assert_eq!(state(&mut service, &key), "PendingImport");
        import(&mut service, &named(bytes, id)).unwrap();
        assert_eq!(state(&mut service, &key), "Enabled");
    }
    // DescribeKey shows the earliest expiry, when the key becomes unusable.
    for (bytes, days) in [(&a, 1), (&b, 2)] {
        let valid_to_ms = Some(common::NOW_MS + days * DAY_MS);
        let dated = v1::ImportKeyMaterialRequest {
            valid_to_ms,
            expiration_model: String::new(),
            ..wrapped.request(bytes)
        };
        import(&mut service, &dated).unwrap();
    }
    assert_eq!(describe(&mut service, &key).valid_to_ms, Some(common::NOW_MS + DAY_MS));
    assert_eq!(opens(&mut service, &by_a).unwrap().0, "by a");
    assert_eq!(opens(&mut service, &by_b).unwrap(), ("by b".to_owned(), id_b));
}

/// Later changes to the key do not affect the reply to a retry.
#[test]
fn a_retry_gets_the_first_reply() {
    let mut service = Service::new();
    let key = create_key(&mut service, KeySpec::SymmetricDefault, KeyUsage::EncryptDecrypt);
    let wrapped = ImportParams::new(&mut service, &key, AES);
    let whole = wrapped.request(&[7; 32]);
    let deletion =
        v1::DeleteImportedKeyMaterialRequest { key_id: key.clone(), ..Default::default() };
    let requests: [Request; 3] = [
        whole.clone().try_into().unwrap(),
        deletion.try_into().unwrap(),
        wrapped.request(&[8; 32]).try_into().unwrap(),
    ];
    let callers: Vec<_> = ["ivy", "ada", "ivy"].map(|name| service.caller(name)).into();
    let mut first = Vec::new();
    for (request, caller) in requests.iter().zip(&callers) {
        let result = service.call_as(caller, request).reply;
        first.push(format!("{:?}", result.map_err(|refusal| refusal_text(&refusal))));
    }
    assert!(first[2].contains("IncorrectKeyMaterialException"), "{}", first[2]);
    service.now_ms += 2 * DAY_MS;
    for ((request, caller), first) in requests.iter().zip(&callers).zip(&first) {
        let again = service.call_as(caller, request).reply;
        assert_eq!(&format!("{:?}", again.map_err(|refusal| refusal_text(&refusal))), first);
    }
    assert_eq!(state(&mut service, &key), "PendingImport");
}

/// An import enables a key pending import, but not a disabled key. A key pending deletion refuses
/// imports, allows deleting material, and is then pending import after a cancellation.
#[test]
fn import_and_deletion_follow_the_key_state() {
    let mut service = Service::new();
    let key = create_key(&mut service, KeySpec::SymmetricDefault, KeyUsage::EncryptDecrypt);
    let wrapped = ImportParams::new(&mut service, &key, AES);
    let whole = wrapped.request(&[7; 32]);
    import(&mut service, &whole).unwrap();
    service.call("ada", v1::DisableKeyRequest { key_id: key.clone() }).reply.unwrap();
    import(&mut service, &whole).unwrap();
    assert_eq!(state(&mut service, &key), "Disabled");
    delete(&mut service, &key, "").unwrap();
    assert_eq!(state(&mut service, &key), "PendingImport");
    let request = v1::EnableKeyRequest { key_id: key.clone() };
    assert_eq!(
        name(send::<v1::EnableKeyResponse>(&mut service, "ada", request)),
        "KMSInvalidStateException"
    );
    import(&mut service, &whole).unwrap();
    assert_eq!(state(&mut service, &key), "Enabled");

    let deletion =
        v1::ScheduleKeyDeletionRequest { key_id: key.clone(), pending_window_in_days: Some(7) };
    service.call("ada", deletion).reply.unwrap();
    let expected_text = format!(
        "KMSInvalidStateException: arn:aws:kms:eu:000000000001:key/{key} is pending deletion."
    );
    assert_eq!(import(&mut service, &whole).unwrap_err(), expected_text);
    let parameters_request = import_helpers::parameters_request(&key, AES);
    let refused =
        send::<v1::GetParametersForImportResponse>(&mut service, "ivy", parameters_request);
    assert_eq!(refused.unwrap_err(), expected_text);
    delete(&mut service, &key, "").unwrap();
    assert_eq!(state(&mut service, &key), "PendingDeletion");
    let kept = v1::CancelKeyDeletionRequest { key_id: key.clone() };
    let kept: v1::CancelKeyDeletionResponse = send(&mut service, "ada", kept).unwrap();
    assert_eq!(kept.key.unwrap().key_state, "PendingImport");
    assert_eq!(state(&mut service, &key), "PendingImport");
    import(&mut service, &whole).unwrap();
    assert_eq!(state(&mut service, &key), "Enabled");
}

#[test]
fn incompatible_parameters_are_refused_as_in_aws() {
    let mut service = Service::new();
    let generated_key = created(service.call("ada", v1::CreateKeyRequest::default())).key_id;
    let origin = format!(
        "UnsupportedOperationException: arn:aws:kms:eu:000000000001:key/{generated_key} origin is AWS_KMS \
         which is not valid for this operation."
    );
    let get_parameters = |service: &mut Service, key: &str, algorithm: &str, spec: &str| {
        let request = v1::GetParametersForImportRequest {
            wrapping_key_spec: spec.to_owned(),
            ..import_helpers::parameters_request(key, algorithm)
        };
        send::<v1::GetParametersForImportResponse>(service, "ivy", request).map(|_| ())
    };
    assert_eq!(get_parameters(&mut service, &generated_key, AES, "RSA_2048"), Err(origin.clone()));
    assert_eq!(delete(&mut service, &generated_key, "").unwrap_err(), origin);
    let hmac = create_key(&mut service, KeySpec::Hmac256, KeyUsage::GenerateVerifyMac);
    let wrapped = ImportParams::new(&mut service, &hmac, AES);
    let whole = wrapped.request(&[7; 32]);
    let elsewhere = v1::ImportKeyMaterialRequest { key_id: generated_key, ..whole.clone() };
    assert_eq!(import(&mut service, &elsewhere).unwrap_err(), origin);

    let unsupported = "UnsupportedOperationException";
    for algorithm in ["RSAES_PKCS1_V1_5", "SM2PKE"] {
        assert_eq!(name(get_parameters(&mut service, &hmac, algorithm, "RSA_2048")), unsupported);
    }
    assert_eq!(name(get_parameters(&mut service, &hmac, AES, "SM2")), unsupported);
    for (algorithm, spec) in [("", "RSA_2048"), (AES, ""), ("AES", "RSA_2048"), (AES, "RSA_1024")] {
        assert_eq!(
            name(get_parameters(&mut service, &hmac, algorithm, spec)),
            "ValidationException"
        );
    }
    let rsa = create_key(&mut service, KeySpec::Rsa2048, KeyUsage::SignVerify);
    assert_eq!(
        name(get_parameters(&mut service, &rsa, "RSAES_OAEP_SHA_1", "RSA_4096")),
        unsupported
    );
    let p521 = create_key(&mut service, KeySpec::EccNistP521, KeyUsage::SignVerify);
    assert_eq!(
        name(get_parameters(&mut service, &p521, "RSAES_OAEP_SHA_256", "RSA_2048")),
        unsupported
    );

    // Parameters for symmetric encryption keys only.
    let id = "0".repeat(64);
    for request in [
        v1::ImportKeyMaterialRequest { import_type: "NEW_KEY_MATERIAL".into(), ..whole.clone() },
        v1::ImportKeyMaterialRequest { key_material_description: "d".into(), ..whole.clone() },
        v1::ImportKeyMaterialRequest { key_material_id: id.clone(), ..whole.clone() },
    ] {
        assert_eq!(name(import(&mut service, &request)), unsupported);
    }
    for request in [
        v1::ImportKeyMaterialRequest { import_type: "OTHER".into(), ..whole.clone() },
        v1::ImportKeyMaterialRequest { key_material_description: "!".into(), ..whole.clone() },
        v1::ImportKeyMaterialRequest { key_material_description: "d".repeat(257), ..whole.clone() },
        v1::ImportKeyMaterialRequest { key_material_id: "0".repeat(63), ..whole.clone() },
        v1::ImportKeyMaterialRequest { key_material_id: "G".repeat(64), ..whole.clone() },
        v1::ImportKeyMaterialRequest {
            key_material_id: id.clone(),
            import_type: "NEW_KEY_MATERIAL".into(),
            ..whole.clone()
        },
        v1::ImportKeyMaterialRequest { import_token: Vec::new(), ..whole.clone() },
    ] {
        assert_eq!(name(import(&mut service, &request)), "ValidationException");
    }
    assert_eq!(name(delete(&mut service, &hmac, &id)), "NotFoundException");
    // Deleting before the first import has no effect.
    assert_eq!(delete(&mut service, &hmac, ""), Ok(None));
    import(&mut service, &whole).unwrap();
}

/// Unwrapping needs slow RSA private-key operations, and runs only once.
#[test]
fn material_is_unwrapped_outside_the_decision() {
    let mut service = Service::new();
    let key = create_key(&mut service, KeySpec::Hmac256, KeyUsage::GenerateVerifyMac);
    let wrapped = ImportParams::new(&mut service, &key, AES);
    let good = wrapped.request(&[7; 32]);
    let bad = wrapped.request(&[7; 31]);
    for (sent, is_material) in [(bad, false), (good, true)] {
        let request: Request = sent.try_into().unwrap();
        let (caller, store) = (service.caller("ivy"), service.store.clone());
        let first = decide(&mut service.ctx(&store, &caller), &request).unwrap();
        let Decision::Compute(computation) = first else { panic!("{first:?}") };
        computation.run();
        for _ in 0..2 {
            let again = decide(&mut service.ctx(&store, &caller), &request).unwrap();
            let Decision::Plan(plan) = again else { panic!("{again:?}") };
            assert_eq!(plan.reply.is_ok(), is_material);
        }
    }
}
