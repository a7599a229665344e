//! Checks every key operation in every key state. The table matches "Key states of AWS KMS keys",
//! except where a row has a comment.
//!
//! The list of operations comes from the protocol, so a new operation needs a row or an entry in
//! `KEYLESS_OPERATIONS`.

mod table;

use std::collections::BTreeSet;

use self::table::{KEYLESS_OPERATIONS, OK, TABLE};
use crate::common::{self, PRINCIPALS, Service, create_alias, decrypt, encrypt, update_alias};
use crate::import_helpers::{
    self, AES, ImportParams, import, material, refusal_text, round_trip, send,
};
use crate::stored_keys::fixtures::{self as stored_keys, KEEPER};
use conclave_input::time::DAY_MS;
use conclave_kms::{AwsEnum, KeySpec, KeyUsage, Refusal, Request};
use conclave_proto::v1;

fn operations() -> BTreeSet<&'static str> {
    macro_rules! names {
        ($($name:ident $method:ident $request:ident $response:ident;)*) => {
            [$(stringify!($name)),*].into()
        };
    }
    conclave_proto::operations!(names)
}

#[test]
fn every_operation_has_its_row() {
    let rows: BTreeSet<_> = TABLE.iter().map(|(row, ..)| row.split(',').next().unwrap()).collect();
    let keyless: BTreeSet<_> = KEYLESS_OPERATIONS.iter().copied().collect();
    assert!(rows.is_disjoint(&keyless));
    assert_eq!(&rows | &keyless, operations());
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Enabled,
    Disabled,
    PendingDeletion,
    PendingImport,
    Destroyed,
}

/// A key, with outputs from the time when the key was enabled.
#[derive(Debug, Clone)]
struct Key {
    usage: KeyUsage,
    external: bool,
    id: String,
    alias: String,
    /// A ciphertext, signature, MAC, public key, or shared secret with ciphertext.
    output: Vec<u8>,
    grant: v1::CreateGrantResponse,
    /// Imports the key's own material again.
    import: v1::ImportKeyMaterialRequest,
    /// The id of a stored key. Empty unless the key is for encryption.
    stored: String,
}

fn spec(usage: KeyUsage) -> KeySpec {
    match usage {
        KeyUsage::EncryptDecrypt => KeySpec::SymmetricDefault,
        KeyUsage::SignVerify | KeyUsage::KeyAgreement => KeySpec::EccNistP256,
        KeyUsage::GenerateVerifyMac => KeySpec::Hmac256,
        KeyUsage::EncapsulateDecapsulate => KeySpec::MlKem512,
    }
}

impl Key {
    fn create(service: &mut Service, usage: KeyUsage, external: bool) -> Self {
        let origin = if external { "EXTERNAL" } else { "AWS_KMS" };
        let alias = format!("alias/{}-{origin}", usage.name());
        let request = v1::CreateKeyRequest {
            key_spec: spec(usage).name().to_owned(),
            key_usage: usage.name().to_owned(),
            origin: origin.to_owned(),
            alias: alias.clone(),
            ..Default::default()
        };
        let id = common::created(service.call("ada", request)).key_id;
        let request = if external {
            let (material, _) = material(spec(usage), usage);
            let request = ImportParams::new(service, &id, AES).request(&material);
            import(service, &request).unwrap();
            request
        } else {
            v1::ImportKeyMaterialRequest {
                key_id: id.clone(),
                import_token: vec![1],
                encrypted_key_material: vec![1],
                expiration_model: "KEY_MATERIAL_DOES_NOT_EXPIRE".to_owned(),
                ..Default::default()
            }
        };
        let output = if usage == KeyUsage::KeyAgreement {
            let request = v1::GetPublicKeyRequest { key_id: id.clone(), ..Default::default() };
            send::<v1::GetPublicKeyResponse>(service, "uma", request).unwrap().public_key
        } else {
            round_trip(service, spec(usage), usage, &id, None).unwrap()
        };
        let grant = send(service, "ada", create_grant(&id)).unwrap();
        let stored = match usage {
            KeyUsage::EncryptDecrypt => service.store_key(stored_keys::create(&id, "")),
            _ => String::new(),
        };
        Self { usage, external, id, alias, output, grant, import: request, stored }
    }

    /// Moves the key from Enabled to `state`.
    fn move_to(&self, service: &mut Service, state: State) {
        let key_id = self.id.clone();
        let schedule = v1::ScheduleKeyDeletionRequest {
            key_id: key_id.clone(),
            pending_window_in_days: Some(7),
        };
        let result = match state {
            State::Enabled => return,
            State::Disabled => service.call("ada", v1::DisableKeyRequest { key_id }),
            State::PendingDeletion | State::Destroyed => service.call("ada", schedule),
            State::PendingImport => service
                .call("ada", v1::DeleteImportedKeyMaterialRequest { key_id, ..Default::default() }),
        };
        result.reply.unwrap();
    }
}

fn create_grant(key: &str) -> v1::CreateGrantRequest {
    v1::CreateGrantRequest {
        key_id: key.to_owned(),
        grantee_principal: "uma".to_owned(),
        operations: vec!["DescribeKey".to_owned()],
        ..Default::default()
    }
}

/// The key usage needed by a row.
fn usage_of(row: &str) -> KeyUsage {
    match row {
        "Sign" | "Verify" | "GetPublicKey" => KeyUsage::SignVerify,
        "GenerateMac" | "VerifyMac" => KeyUsage::GenerateVerifyMac,
        "DeriveSharedSecret" => KeyUsage::KeyAgreement,
        "Encapsulate" | "Decapsulate" => KeyUsage::EncapsulateDecapsulate,
        _ => KeyUsage::EncryptDecrypt,
    }
}

/// Builds a row's request for `key`. Operations on two keys also use the enabled key `other`.
#[allow(clippy::needless_update, reason = "some messages have no further fields")]
fn request(row: &str, key: &Key, other: &Key) -> Result<Request, Refusal> {
    let key_id = key.id.clone();
    let output = key.output.clone();
    let message = b"message".to_vec();
    let grant_id = key.grant.grant_id.clone();
    let replica_region = "us".to_owned();
    macro_rules! about {
        ($message:ident) => { about!($message {}) };
        ($message:ident { $($field:ident $(: $value:expr)?),* }) => {
            v1::$message { key_id, $($field $(: $value)?,)* ..Default::default() }.try_into()
        };
    }
    match row {
        "DescribeKey" => about!(DescribeKeyRequest),
        "GetKeyLastUsage" => v1::GetKeyLastUsageRequest { key_id }.try_into(),
        "GetKeyTombstone" => v1::GetKeyTombstoneRequest { key_id }.try_into(),
        "GetPublicKey" => about!(GetPublicKeyRequest),
        "EnableKey" => v1::EnableKeyRequest { key_id }.try_into(),
        "DisableKey" => v1::DisableKeyRequest { key_id }.try_into(),
        "ScheduleKeyDeletion" => about!(ScheduleKeyDeletionRequest),
        "CancelKeyDeletion" => v1::CancelKeyDeletionRequest { key_id }.try_into(),
        "EnableKeyRotation" => about!(EnableKeyRotationRequest),
        "DisableKeyRotation" => v1::DisableKeyRotationRequest { key_id }.try_into(),
        "GetKeyRotationStatus" => v1::GetKeyRotationStatusRequest { key_id }.try_into(),
        "ListKeyRotations" => about!(ListKeyRotationsRequest),
        "RotateKeyOnDemand" => v1::RotateKeyOnDemandRequest { key_id }.try_into(),
        "GetParametersForImport" => import_helpers::parameters_request(&key_id, AES).try_into(),
        "ImportKeyMaterial" => {
            v1::ImportKeyMaterialRequest { key_id, ..key.import.clone() }.try_into()
        }
        "ImportTransitKey" => about!(ImportTransitKeyRequest {
            import_token: vec![1],
            cipher: "aes256-gcm96".to_owned(),
            versions: vec![v1::TransitVersion { version: 1, encrypted_key_material: vec![1] }]
        }),
        "DeleteImportedKeyMaterial" => about!(DeleteImportedKeyMaterialRequest),
        "Encrypt" => encrypt(&key_id, b"plaintext").try_into(),
        "Decrypt" => decrypt(&output).try_into(),
        "Decrypt, named" => about!(DecryptRequest { ciphertext_blob: output }),
        "ReEncrypt, from" => v1::ReEncryptRequest {
            ciphertext_blob: output,
            destination_key_id: other.id.clone(),
            ..Default::default()
        }
        .try_into(),
        "ReEncrypt, to" => v1::ReEncryptRequest {
            ciphertext_blob: other.output.clone(),
            destination_key_id: key_id,
            ..Default::default()
        }
        .try_into(),
        "GenerateDataKey" => about!(GenerateDataKeyRequest { number_of_bytes: Some(32) }),
        "GenerateDataKeyWithoutPlaintext" => {
            about!(GenerateDataKeyWithoutPlaintextRequest { number_of_bytes: Some(32) })
        }
        "GenerateDataKeyPair" => {
            about!(GenerateDataKeyPairRequest { key_pair_spec: "ECC_NIST_P256".to_owned() })
        }
        "GenerateDataKeyPairWithoutPlaintext" => {
            about!(GenerateDataKeyPairWithoutPlaintextRequest {
                key_pair_spec: "ECC_NIST_P256".to_owned()
            })
        }
        "Sign" => {
            about!(SignRequest { message, signing_algorithm: "ECDSA_SHA_256".to_owned() })
        }
        "Verify" => about!(VerifyRequest {
            message,
            signature: output,
            signing_algorithm: "ECDSA_SHA_256".to_owned()
        }),
        "GenerateMac" => {
            about!(GenerateMacRequest { message, mac_algorithm: "HMAC_SHA_256".to_owned() })
        }
        "VerifyMac" => about!(VerifyMacRequest {
            message,
            mac: output,
            mac_algorithm: "HMAC_SHA_256".to_owned()
        }),
        "DeriveSharedSecret" => about!(DeriveSharedSecretRequest {
            public_key: output,
            key_agreement_algorithm: "ECDH".to_owned()
        }),
        "Encapsulate" => {
            about!(EncapsulateRequest { encapsulation_algorithm: "ML_KEM".to_owned() })
        }
        "Decapsulate" => about!(DecapsulateRequest {
            shared_secret_ciphertext_blob: output[32..].to_vec(),
            encapsulation_algorithm: "ML_KEM".to_owned()
        }),
        "CreateStoredKey" => stored_keys::create(&key_id, "").try_into(),
        "GetStoredKey" => stored_keys::get(&key_id, &key.stored).try_into(),
        "ListStoredKeys" => stored_keys::list(&key_id).try_into(),
        "UpdateStoredKey" => stored_keys::rename(&key_id, &key.stored, "", "new").try_into(),
        "DestroyStoredKey" => stored_keys::destroy(&key_id, &key.stored).try_into(),
        "GetKeyPolicy" => about!(GetKeyPolicyRequest),
        "PutKeyPolicy" => about!(PutKeyPolicyRequest { policy: POLICY.to_owned() }),
        "ListKeyPolicies" => about!(ListKeyPoliciesRequest),
        "CreateGrant" => create_grant(&key_id).try_into(),
        "ListGrants" => about!(ListGrantsRequest),
        "RetireGrant" => about!(RetireGrantRequest { grant_id }),
        "RetireGrant, by token" => {
            let grant_token = key.grant.grant_token.clone();
            v1::RetireGrantRequest { grant_token, ..Default::default() }.try_into()
        }
        "RevokeGrant" => about!(RevokeGrantRequest { grant_id }),
        "CreateAlias" => create_alias("alias/new", &key_id).try_into(),
        "UpdateAlias, to" => update_alias(&other.alias, &key_id).try_into(),
        "UpdateAlias, from" => update_alias(&key.alias, &other.id).try_into(),
        "DeleteAlias" => v1::DeleteAliasRequest { alias_name: key.alias.clone() }.try_into(),
        "ListAliases" => about!(ListAliasesRequest),
        "TagResource" => about!(TagResourceRequest { tags: common::tags(&[("a", "b")]) }),
        "UntagResource" => about!(UntagResourceRequest { tag_keys: vec!["a".to_owned()] }),
        "ListResourceTags" => about!(ListResourceTagsRequest),
        "UpdateKeyDescription" => {
            about!(UpdateKeyDescriptionRequest { description: "d".to_owned() })
        }
        "ReplicateKey" => about!(ReplicateKeyRequest { replica_region }),
        "UpdatePrimaryRegion" => {
            about!(UpdatePrimaryRegionRequest { primary_region: replica_region })
        }
        _ => panic!("{row} has no request"),
    }
}

const POLICY: &str = r#"{"Version": "2012-10-17", "Statement":
    {"Effect": "Allow", "Principal": "*", "Action": "kms:*", "Resource": "*"}}"#;

/// The reply to an authorized caller, with placeholders for key and alias.
fn outcome(service: &mut Service, row: &str, key: &Key, other: &Key) -> String {
    let request = request(row, key, other).unwrap();
    let roles = request.action().roles();
    let may = |(_, of): &&(&str, &str)| roles.iter().any(|role| role.name() == *of);
    let caller = service.caller(PRINCIPALS.iter().find(may).map_or(KEEPER, |(who, _)| who));
    let Err(refusal) = service.call_as(&caller, &request).reply else { return OK.to_owned() };
    let mut text = refusal_text(&refusal);
    // Leaves out the time of a destruction.
    text.truncate(text.find(" on 20").unwrap_or(text.len()));
    text.replace(&format!("arn:aws:kms:eu:{}:key/{}", common::ACCOUNT, key.id), "KEY")
        .replace(&format!("arn:aws:kms:eu:{}:{}", common::ACCOUNT, key.alias), "ALIAS")
}

#[test]
fn every_operation_in_every_state() {
    let mut service = Service::new().with_keeper();
    let mut keys = Vec::new();
    for external in [false, true] {
        keys.extend(KeyUsage::ALL.iter().map(|usage| Key::create(&mut service, *usage, external)));
    }
    // A second key stays enabled throughout.
    let other = v1::CreateKeyRequest { alias: "alias/other".to_owned(), ..Default::default() };
    let other = common::created(service.call("ada", other)).key_id;
    let output = service.encrypt(&other, b"plaintext");
    let other = Key { id: other, alias: "alias/other".to_owned(), output, ..keys[0].clone() };
    let never = uuid(7);
    let (enabled, now_ms) = (service.store.clone(), service.now_ms);

    let mut outcomes: Vec<Vec<String>> = vec![Vec::new(); TABLE.len()];
    use State::{Destroyed, Disabled, Enabled, PendingDeletion, PendingImport};
    let generated_states =
        [Some(Enabled), Some(Disabled), Some(PendingDeletion), Some(Destroyed), None];
    let imported_states = [Enabled, Disabled, PendingDeletion, PendingImport, Destroyed].map(Some);
    for (external, states) in [(false, generated_states), (true, imported_states)] {
        for state in states {
            (service.store, service.now_ms) = (enabled.clone(), now_ms);
            for key in keys.iter().filter(|key| key.external == external) {
                key.move_to(&mut service, state.unwrap_or(Enabled));
            }
            if state == Some(Destroyed) {
                service.now_ms += 7 * DAY_MS;
                let now_ms = service.now_ms;
                service.run_due_actions(now_ms);
            }
            let there = service.store.clone();
            for ((row, ..), outcomes) in TABLE.iter().zip(&mut outcomes) {
                let is_selected =
                    |key: &&Key| key.external == external && key.usage == usage_of(row);
                let mut key = keys.iter().find(is_selected).unwrap().clone();
                if state.is_none() {
                    key.grant.grant_token = of_other_key(&key.grant.grant_token, &never);
                    (key.id, key.alias) = (never.clone(), "alias/never".to_owned());
                    if key.usage == KeyUsage::EncryptDecrypt {
                        key.output = vec![1; 100];
                    }
                }
                service.store = there.clone();
                outcomes.push(outcome(&mut service, row, &key, &other));
            }
        }
    }
    let rows: Vec<_> = TABLE.iter().zip(&outcomes).collect();
    let differs = rows
        .iter()
        .filter(|((_, ours, theirs), outcomes)| !ours.iter().chain(theirs).eq(outcomes.iter()));
    let differs: Vec<_> = differs.map(|((row, ..), outcomes)| (row, outcomes)).collect();
    assert!(differs.is_empty(), "{differs:#?}");
}

/// Replaces the key id in a grant token.
fn of_other_key(token: &str, key: &str) -> String {
    use base64::prelude::*;
    let mut bytes = BASE64_STANDARD.decode(token).unwrap();
    bytes[1..17].copy_from_slice(&hex::decode(key.replace('-', "")).unwrap());
    BASE64_STANDARD.encode(bytes)
}

fn uuid(byte: u8) -> String {
    let hex = format!("{byte:02x}").repeat(16);
    [&hex[..8], &hex[8..12], "4000", "8000", &hex[20..]].join("-")
}
