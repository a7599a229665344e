//! A request for every action.

use conclave_kms::access::Settings;
use conclave_kms::{AdminAction, AdminStep, ReadAudit, Request};
use conclave_proto::v1;

use crate::certificates::orders::{client_order, node_order};
use crate::common::certificates::{new_request, sign_ca};
use crate::common::{create_alias, decrypt, encrypt, tags, update_alias};
use crate::stored_keys::fixtures as stored_keys;

/// Builds a request for every action. `key` is a key id, and `alias` is used wherever aliases are
/// allowed.
pub(crate) fn every_request(key: &str, alias: &str, ciphertext: &[u8]) -> Vec<Request> {
    let key = key.to_owned();
    let alias_name = if alias.starts_with("alias/") { alias } else { "alias/none" }.to_owned();
    let alias = alias.to_owned();
    let ciphertext = ciphertext.to_vec();
    let mut requests: Vec<Request> = Vec::new();
    for action in [
        AdminAction::AddNodes,
        AdminAction::RemoveNode,
        AdminAction::SealNode,
        AdminAction::ChangeSeal,
        AdminAction::DrainNode,
        AdminAction::UndrainNode,
        AdminAction::RotateRoot,
        AdminAction::ExcludeNode,
        AdminAction::DealOperatorShares,
        AdminAction::CreateBackup,
        AdminAction::ProveShare,
        AdminAction::RunDrill,
        AdminAction::ArchiveAudit,
        AdminAction::RaiseFeatureLevel,
    ] {
        requests.push(Request::from(AdminStep {
            action,
            resources: vec!["node/node-2".to_owned()],
            parameters: Vec::new(),
            guards: Default::default(),
            writes: Vec::new(),
        }));
    }
    let roles = vec!["key-user".to_owned()];
    macro_rules! add {
        ($($message:expr),* $(,)?) => { $(requests.push($message.try_into().unwrap());)* };
    }
    add![
        v1::SetPrincipalRolesRequest { name: "aud".to_owned(), roles: roles.clone() },
        v1::CreatePrincipalRequest { name: "new".to_owned(), roles, ..Default::default() },
        v1::DeletePrincipalRequest { name: "aud".to_owned() },
        v1::ListPrincipalsRequest::default(),
        v1::GetCallerIdentityRequest {},
        v1::CreateAccessKeyRequest { nonce: vec![1; 16], for_xks: false },
        v1::DeleteAccessKeyRequest { access_key_id: format!("CK{}", "0".repeat(48)) },
        v1::CreateKeyRequest { alias: "alias/new".to_owned(), ..Default::default() },
        v1::DescribeKeyRequest { key_id: alias.clone(), ..Default::default() },
        v1::ListKeysRequest::default(),
        v1::SearchKeysRequest::default(),
        v1::EnableKeyRotationRequest { key_id: key.clone(), rotation_period_in_days: None },
        v1::DisableKeyRotationRequest { key_id: key.clone() },
        v1::GetKeyRotationStatusRequest { key_id: key.clone() },
        v1::ListKeyRotationsRequest { key_id: key.clone(), ..Default::default() },
        v1::GetKeyTombstoneRequest { key_id: key.clone() },
        v1::EnableKeyRequest { key_id: key.clone() },
        v1::DisableKeyRequest { key_id: key.clone() },
        v1::RotateKeyOnDemandRequest { key_id: key.clone() },
        v1::ScheduleKeyDeletionRequest { key_id: key.clone(), pending_window_in_days: Some(7) },
        v1::CancelKeyDeletionRequest { key_id: key.clone() },
        v1::GetParametersForImportRequest {
            key_id: key.clone(),
            wrapping_algorithm: "RSAES_OAEP_SHA_256".to_owned(),
            wrapping_key_spec: "RSA_2048".to_owned(),
        },
        v1::ImportKeyMaterialRequest {
            key_id: key.clone(),
            import_token: b"import token".to_vec(),
            encrypted_key_material: b"key material".to_vec(),
            expiration_model: "KEY_MATERIAL_DOES_NOT_EXPIRE".to_owned(),
            ..Default::default()
        },
        v1::ImportTransitKeyRequest {
            key_id: key.clone(),
            import_token: b"import token".to_vec(),
            cipher: "aes256-gcm96".to_owned(),
            versions: vec![v1::TransitVersion { version: 1, encrypted_key_material: vec![1] }],
            ..Default::default()
        },
        v1::RegisterServiceRequest { name: "s3".to_owned(), principal: "uma".to_owned() },
        v1::RemoveServiceRequest { name: "s3".to_owned() },
        v1::ListServicesRequest {},
        v1::SetBackupJournalRequest { mode: "follow".to_owned(), adopt: false },
        v1::DeleteImportedKeyMaterialRequest { key_id: key.clone(), ..Default::default() },
        encrypt(&alias, b"plaintext"),
        decrypt(&ciphertext),
        v1::ReEncryptRequest {
            ciphertext_blob: ciphertext.clone(),
            destination_key_id: alias.clone(),
            ..Default::default()
        },
        v1::GenerateDataKeyRequest {
            key_id: alias.clone(),
            number_of_bytes: Some(32),
            ..Default::default()
        },
        v1::GenerateDataKeyWithoutPlaintextRequest {
            key_id: alias.clone(),
            number_of_bytes: Some(32),
            ..Default::default()
        },
        v1::GenerateRandomRequest { number_of_bytes: Some(16), ..Default::default() },
        v1::RotateDomainKeyRequest {},
        v1::GetPublicKeyRequest { key_id: alias.clone(), ..Default::default() },
        v1::GetKeyLastUsageRequest { key_id: key.clone() },
        v1::GenerateDataKeyPairRequest {
            key_id: alias.clone(),
            key_pair_spec: "ECC_NIST_P256".to_owned(),
            ..Default::default()
        },
        v1::GenerateDataKeyPairWithoutPlaintextRequest {
            key_id: alias.clone(),
            key_pair_spec: "ECC_NIST_P256".to_owned(),
            ..Default::default()
        },
        v1::SignRequest {
            key_id: alias.clone(),
            message: b"message".to_vec(),
            signing_algorithm: "ECDSA_SHA_256".to_owned(),
            ..Default::default()
        },
        v1::VerifyRequest {
            key_id: alias.clone(),
            message: b"message".to_vec(),
            signature: b"signature".to_vec(),
            signing_algorithm: "ECDSA_SHA_256".to_owned(),
            ..Default::default()
        },
        v1::GenerateMacRequest {
            key_id: alias.clone(),
            message: b"message".to_vec(),
            mac_algorithm: "HMAC_SHA_256".to_owned(),
            ..Default::default()
        },
        v1::VerifyMacRequest {
            key_id: alias.clone(),
            message: b"message".to_vec(),
            mac: b"mac".to_vec(),
            mac_algorithm: "HMAC_SHA_256".to_owned(),
            ..Default::default()
        },
        v1::DeriveSharedSecretRequest {
            key_id: alias.clone(),
            key_agreement_algorithm: "ECDH".to_owned(),
            public_key: b"public key".to_vec(),
            ..Default::default()
        },
        v1::EncapsulateRequest {
            key_id: alias.clone(),
            encapsulation_algorithm: "ML_KEM".to_owned(),
            ..Default::default()
        },
        v1::DecapsulateRequest {
            key_id: alias,
            encapsulation_algorithm: "ML_KEM".to_owned(),
            shared_secret_ciphertext_blob: b"ciphertext".to_vec(),
            ..Default::default()
        },
    ];
    let grantee = "uma".to_owned();
    let operations = vec!["Encrypt".to_owned()];
    let grant_id = "0123456789abcdef0123456789abcdef".to_owned();
    add![
        v1::GetKeyPolicyRequest { key_id: key.clone(), ..Default::default() },
        v1::PutKeyPolicyRequest {
            key_id: key.clone(),
            policy: r#"{"Statement": {"Effect": "Allow", "Principal": "*", "Action": "*", "Resource": "*"}}"#
                .to_owned(),
            ..Default::default()
        },
        v1::ListKeyPoliciesRequest { key_id: key.clone(), ..Default::default() },
        v1::CreateGrantRequest {
            key_id: key.clone(),
            grantee_principal: grantee.clone(),
            operations,
            ..Default::default()
        },
        v1::ListGrantsRequest { key_id: key.clone(), ..Default::default() },
        v1::ListRetirableGrantsRequest { retiring_principal: grantee, ..Default::default() },
        v1::RetireGrantRequest {
            key_id: key.clone(),
            grant_id: grant_id.clone(),
            ..Default::default()
        },
        v1::RevokeGrantRequest { key_id: key.clone(), grant_id, ..Default::default() },
    ];
    let (name, id) = (|| "new".to_owned(), || "0".repeat(32));
    let settings = Some(Settings::default().info().clone());
    add![
        v1::SetPrincipalTagsRequest { name: "aud".to_owned(), tags: [].into() },
        crate::account_admin::plan_of("key-user", "pod:planned"),
        v1::SetPrincipalMarkRequest { name: "aud".to_owned(), ..Default::default() },
        crate::authorization::suspension::suspend("aud"),
        crate::authorization::suspension::resume("aud"),
        v1::CreateRoleRequest { name: name(), ..Default::default() },
        v1::UpdateRoleRequest { name: name(), ..Default::default() },
        v1::DeleteRoleRequest { name: name() },
        v1::ListRolesRequest::default(),
        v1::GetAccessSettingsRequest {},
        v1::PutAccessSettingsRequest { settings },
        v1::ListApprovalsRequest::default(),
        v1::ApproveRequest { id: id(), signature: vec![1], ..Default::default() },
        v1::DeleteApprovalRequest { id: id() },
        v1::RequestRoleRequest { role: name(), duration_seconds: 60, reason: name() },
        v1::EndRoleRequest { principal: name(), role: name() },
        v1::PutIssuerRequest {
            name: name(),
            url: "https://issuer.test".to_owned(),
            audience: name(),
            jwks: format!(r#"{{"keys":[{{"kty":"OKP","crv":"Ed25519","x":"{:A<43}"}}]}}"#, ""),
            ..Default::default()
        },
        v1::RemoveIssuerRequest { name: name() },
        v1::UnfollowIssuerRequest { name: name() },
        v1::EndIssuerSessionsRequest { name: name() },
        v1::ListIssuersRequest {},
        v1::AddTrustRequest {
            role: name(),
            trust: Some(v1::TrustInfo {
                issuer: name(),
                subject: name(),
                claims: [].into(),
                duration_seconds_max: 900,
                has_claim_paths: false
            }),
            approvals: Vec::new()
        },
        v1::RemoveTrustRequest { role: name(), issuer: name(), subject: name(), claims: [].into() },
        v1::EnrollMfaRequest { nonce: vec![1; 16] },
        v1::VerifyMfaRequest { code: "123456".to_owned() },
        v1::ResetMfaRequest { name: "aud".to_owned() },
        v1::GetResidencyRulesRequest { keys: vec![key.clone(), alias_name.clone()] },
        v1::PutResidencyRulesRequest { residency: Some(Default::default()), approvals: Vec::new() },
        v1::ListResidencyViolationsRequest::default(),
        v1::AddLinkRequest {
            name: name(),
            domain_id: id(),
            regions: vec!["iad".to_owned()],
            endpoints: vec!["https://new:7400".to_owned()],
            approvals: Vec::new(),
        },
        v1::SuspendLinkRequest { name: name() },
        v1::RemoveLinkRequest { name: name(), approvals: Vec::new() },
        v1::ListLinksRequest {},
        v1::ListCertificatesRequest::default(),
        v1::RevokeCertificateRequest {
            name: name(),
            serial: "0a".to_owned(),
            ..Default::default()
        },
        v1::RenewCertificateRequest { request_pem: new_request(), keeps_previous: false },
        v1::CreateEnrolmentTokenRequest { name: name(), ..Default::default() },
        v1::EnrolClientRequest { request_pem: new_request() },
        v1::PrepareCertificateRequest { order: Some(node_order("n4")) },
        v1::IssueCertificateRequest { order: Some(client_order(&name())), approvals: Vec::new() },
        v1::CreateIssuingCaRequest {},
        v1::EnableIssuingCaRequest {
            chain_pem: sign_ca(&new_request(), false),
            client_lifetime_seconds: 60,
            ..Default::default()
        },
        v1::RetireIssuingCaRequest {},
        v1::GetIssuingCaRequest {},
    ];
    let operators = vec!["new.ada".to_owned(), "new.ben".to_owned()];
    add![
        v1::CreateAccountRequest { name: name(), operators, ..Default::default() },
        v1::ListAccountsRequest::default(),
        v1::UpdateAccountRequest { name: name(), keys_max: 1 },
        v1::AddAccountOperatorRequest { name: name(), operator: "new.cyd".to_owned() },
        v1::RemoveAccountRequest { name: name() },
        v1::SuspendAccountRequest { name: name(), reason: name() },
        v1::ResumeAccountRequest { name: name() },
    ];
    add_names(&mut requests, &key, &alias_name);
    for export in [false, true] {
        requests.push(Request::from(ReadAudit { export, parameters: Vec::new() }));
    }
    add![
        stored_keys::create(&key, "new"),
        stored_keys::get(&key, &id()),
        stored_keys::list(&key),
        stored_keys::rename(&key, &id(), "", "new"),
        stored_keys::destroy(&key, &id()),
    ];
    requests
}

/// Adds the requests for aliases, tags, descriptions, replicas and custom key stores.
fn add_names(requests: &mut Vec<Request>, key: &str, alias: &str) {
    let (key_id, alias_name) = (key.to_owned(), alias.to_owned());
    let store = "cks-1".to_owned();
    macro_rules! add {
        ($($message:expr),* $(,)?) => { $(requests.push($message.try_into().unwrap());)* };
    }
    add![
        create_alias("alias/other", key),
        update_alias(alias, key),
        v1::DeleteAliasRequest { alias_name },
        v1::ListAliasesRequest::default(),
        v1::ListAliasesRequest { key_id: key_id.clone(), ..Default::default() },
        v1::TagResourceRequest { key_id: key_id.clone(), tags: tags(&[("a", "b")]) },
        v1::UntagResourceRequest { key_id: key_id.clone(), tag_keys: vec!["a".to_owned()] },
        v1::ListResourceTagsRequest { key_id: key_id.clone(), ..Default::default() },
        v1::UpdateKeyDescriptionRequest { key_id: key_id.clone(), description: "d".to_owned() },
        v1::ReplicateKeyRequest {
            key_id: key_id.clone(),
            replica_region: "us".to_owned(),
            ..Default::default()
        },
        v1::UpdatePrimaryRegionRequest { key_id, primary_region: "us".to_owned() },
        v1::CreateCustomKeyStoreRequest {
            custom_key_store_name: "store".to_owned(),
            ..Default::default()
        },
        v1::DescribeCustomKeyStoresRequest::default(),
        v1::ConnectCustomKeyStoreRequest { custom_key_store_id: store.clone() },
        v1::DisconnectCustomKeyStoreRequest { custom_key_store_id: store.clone() },
        v1::UpdateCustomKeyStoreRequest {
            custom_key_store_id: store.clone(),
            ..Default::default()
        },
        v1::DeleteCustomKeyStoreRequest { custom_key_store_id: store },
    ];
}
