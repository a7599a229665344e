//! Targets for the requests of the key service.

use conclave_kms::{Refusal, Request};
use conclave_proto::v1;
use prost::Message;

use crate::Target;
use crate::input::{decode_message, split_selector, with_selector};
use crate::targets::{policy, share};

pub(crate) const KMS_REQUEST: Target =
    Target { name: "kms_request", run: kms_request, valid: kms_requests, smoke_cases: 36_000 };

pub(crate) const CERTIFICATE_REQUEST: Target = Target {
    name: "certificate_request",
    run: kms_request,
    valid: certificate_requests,
    smoke_cases: 6_000,
};

/// Whether a message from the gRPC API or the AWS API is a valid request. Refusals must be short.
pub(crate) fn is_request<M>(message: M) -> bool
where
    Request: TryFrom<M, Error = Refusal>,
{
    match Request::try_from(message) {
        Ok(request) => {
            let _ = (request.action(), request.is_mutation(), request.needs_read_index());
            true
        }
        Err(refusal) => {
            assert!(refusal.to_string().len() < 4_096, "the error message is too long");
            false
        }
    }
}

/// Parses a message of the gRPC API into a checked request.
fn kms_request(input: &[u8]) -> bool {
    fn accepts<M: Message + Default + PartialEq>(bytes: &[u8]) -> bool
    where
        Request: TryFrom<M, Error = Refusal>,
    {
        let Some(sent) = decode_message::<M>(bytes) else { return false };
        is_request(sent)
    }
    macro_rules! by_operation {
        ($($name:ident $method:ident $request:ident $response:ident;)*) => {
            &[$(accepts::<v1::$request>),*]
        };
    }
    let parsers: &[fn(&[u8]) -> bool] = conclave_proto::operations!(by_operation);
    let (selector, bytes) = split_selector(input);
    parsers[usize::from(selector) % parsers.len()](bytes)
}

/// Encodes a request as an input of [`kms_request`].
fn kms_input(operation: &str, request: &impl Message) -> Vec<u8> {
    macro_rules! names {
        ($($name:ident $method:ident $request:ident $response:ident;)*) => {
            &[$(stringify!($name)),*]
        };
    }
    let names: &[&str] = conclave_proto::operations!(names);
    let number = names.iter().position(|name| *name == operation).expect("an operation's name");
    with_selector(
        u8::try_from(number).expect("fewer than 256 operations"),
        &request.encode_to_vec(),
    )
}

/// The requests that carry a signing request, the chain of a CA or a serial.
fn certificate_requests() -> Vec<Vec<u8>> {
    let request_pem = include_str!("../../../certificates/renewal.csr").to_owned();
    let enable = v1::EnableIssuingCaRequest {
        chain_pem: include_str!("../../../certificates/issuing-ca.pem").to_owned(),
        client_lifetime_seconds: 3_600,
        ..Default::default()
    };
    let (name, serial) = ("alice".to_owned(), "serial=0A:1b:2c".to_owned());
    let revoke = v1::RevokeCertificateRequest { name, serial, ..Default::default() };
    let order = Some(v1::CertificateOrder {
        kind: "node".to_owned(),
        name: "n4".to_owned(),
        hosts: vec!["n4.example.test".to_owned(), "192.0.2.4".to_owned()],
        region: "eu".to_owned(),
        request_pem: request_pem.clone(),
    });
    vec![
        kms_input(
            "IssueCertificate",
            &v1::IssueCertificateRequest { order, approvals: Vec::new() },
        ),
        kms_input(
            "RenewCertificate",
            &v1::RenewCertificateRequest { request_pem, keeps_previous: false },
        ),
        kms_input("EnableIssuingCa", &enable),
        kms_input("RevokeCertificate", &revoke),
    ]
}

fn kms_requests() -> Vec<Vec<u8>> {
    let key = "alias/demo".to_owned();
    let arn = "arn:aws:kms:eu:000000000001:key/12345678-1234-4234-9234-123456789012";
    let pairs = [("purpose", "test"), ("tenant", "a")];
    let context: std::collections::BTreeMap<_, _> =
        pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    let tags = vec![v1::Tag { tag_key: "team".to_owned(), tag_value: "blue".to_owned() }];
    let ciphertext = share::ciphertext_of(&[("purpose", "test")]);
    let create = v1::CreateKeyRequest {
        alias: key.clone(),
        description: "a key".to_owned(),
        tags,
        ..Default::default()
    };
    let sign = v1::SignRequest {
        key_id: key.clone(),
        message: vec![1; 32],
        message_type: "DIGEST".to_owned(),
        signing_algorithm: "ECDSA_SHA_256".to_owned(),
        ..Default::default()
    };
    let mac = v1::VerifyMacRequest {
        key_id: key.clone(),
        message: vec![1; 32],
        mac: vec![2; 32],
        mac_algorithm: "HMAC_SHA_256".to_owned(),
        ..Default::default()
    };
    let encrypt = v1::EncryptRequest {
        key_id: arn.to_owned(),
        plaintext: vec![1; 64],
        encryption_context: context.clone(),
        ..Default::default()
    };
    let decrypt = v1::DecryptRequest {
        ciphertext_blob: ciphertext.clone(),
        encryption_context: context.clone(),
        ..Default::default()
    };
    let again = v1::ReEncryptRequest {
        ciphertext_blob: ciphertext,
        destination_key_id: key.clone(),
        ..Default::default()
    };
    let data_key = v1::GenerateDataKeyRequest {
        key_id: key.clone(),
        number_of_bytes: Some(32),
        encryption_context: context,
        ..Default::default()
    };
    let roles = vec!["key-user".to_owned(), "auditor".to_owned()];
    let grant_id = "0123456789abcdef0123456789abcdef".to_owned();
    let bound = std::collections::BTreeMap::from([("tenant".to_owned(), "a".to_owned())]);
    let grant = v1::CreateGrantRequest {
        key_id: arn.to_owned(),
        grantee_principal: "uma".to_owned(),
        retiring_principal: "arn:aws:iam::000000000001:user/ada".to_owned(),
        operations: vec!["Encrypt".to_owned(), "RetireGrant".to_owned()],
        constraints: Some(v1::GrantConstraints {
            encryption_context_subset: bound,
            ..Default::default()
        }),
        name: "a-name".to_owned(),
        ..Default::default()
    };
    let policy = v1::PutKeyPolicyRequest {
        key_id: arn.to_owned(),
        policy: policy::DOCUMENT.to_owned(),
        ..Default::default()
    };
    let retire = v1::RetireGrantRequest {
        key_id: arn.to_owned(),
        grant_id,
        dry_run: true,
        ..Default::default()
    };
    let alias = v1::UpdateAliasRequest { alias_name: key.clone(), target_key_id: arn.to_owned() };
    let tag = v1::TagResourceRequest { key_id: arn.to_owned(), tags: create.tags.clone() };
    let tag_keys = vec!["team".to_owned(), "tenant".to_owned()];
    let untag = v1::UntagResourceRequest { key_id: arn.to_owned(), tag_keys };
    let tags_page = v1::ListResourceTagsRequest {
        key_id: arn.to_owned(),
        limit: Some(10),
        marker: "7465616d".to_owned(),
    };
    let describe = v1::DescribeKeyRequest { key_id: arn.to_owned(), ..Default::default() };
    let list = v1::ListKeysRequest { limit: Some(10), ..Default::default() };
    let search = v1::SearchKeysRequest {
        marker: format!("0000{:032}616c6961732f61", 0),
        states: vec!["Enabled".to_owned()],
        tags: vec![v1::TagFilter { tag_key: "team".to_owned(), tag_value: None }],
        alias_contains: "alias/a".to_owned(),
        ..Default::default()
    };
    let deletion =
        v1::ScheduleKeyDeletionRequest { key_id: arn.to_owned(), pending_window_in_days: Some(7) };
    let random = v1::GenerateRandomRequest { number_of_bytes: Some(32), ..Default::default() };
    let principal =
        v1::CreatePrincipalRequest { name: "bob".to_owned(), roles, ..Default::default() };
    vec![
        kms_input("PutKeyPolicy", &policy),
        kms_input("CreateGrant", &grant),
        kms_input("RetireGrant", &retire),
        kms_input("UpdateAlias", &alias),
        kms_input("TagResource", &tag),
        kms_input("UntagResource", &untag),
        kms_input("ListResourceTags", &tags_page),
        kms_input("CreateKey", &create),
        kms_input("DescribeKey", &describe),
        kms_input("ListKeys", &list),
        kms_input("SearchKeys", &search),
        kms_input("ScheduleKeyDeletion", &deletion),
        kms_input("Encrypt", &encrypt),
        kms_input("Decrypt", &decrypt),
        kms_input("ReEncrypt", &again),
        kms_input("GenerateDataKey", &data_key),
        kms_input("GenerateRandom", &random),
        kms_input("Sign", &sign),
        kms_input("VerifyMac", &mac),
        kms_input("CreatePrincipal", &principal),
    ]
}
