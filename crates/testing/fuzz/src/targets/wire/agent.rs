//! The targets for the agent: requests of Vault's clients and of Kubernetes, and Vault's responses.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use conclave_agent::kubernetes::v2::key_management_service_server::KeyManagementService;
use conclave_agent::kubernetes::{Provider, v2};
use conclave_agent::transit::import::{ImportError, ImportOptions, Source, import};
use conclave_agent::transit::{Engine, KeyName, Mount};
use conclave_agent::{CallError, Cluster};
use conclave_proto::v1;
use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use prost::Message;
use serde_json::Value;

use crate::Target;

pub(crate) const TRANSIT_REQUEST: Target = Target {
    name: "transit_request",
    run: transit_request,
    valid: transit_requests,
    smoke_cases: 3_000,
};
pub(crate) const TRANSIT_EXPORT: Target = Target {
    name: "transit_export",
    run: transit_export,
    valid: transit_exports,
    smoke_cases: 1_000,
};
pub(crate) const KUBERNETES_SEED: Target = Target {
    name: "kubernetes_seed",
    run: kubernetes_seed,
    valid: kubernetes_seeds,
    smoke_cases: 1_000,
};

const KEY: &str = "44444444-4444-4444-4444-444444444444";

fn ciphertext() -> Vec<u8> {
    [&[0xC0, 0x4E, 0x56, 1][..], &[0x44; 16], &[0, 0, 0, 1], &[0; 72]].concat()
}

fn mount() -> Mount {
    "t".parse().expect("a valid mount")
}

/// The method, the target and the body, with spaces between them.
fn transit_requests() -> Vec<Vec<u8>> {
    use base64::Engine;
    let envelope = [&[0xC0, 0x4E, 0x54, 1][..], &ciphertext(), &[0; 40]].concat();
    let envelope = base64::engine::general_purpose::STANDARD.encode(envelope);
    let jws = "A".repeat(86);
    let requests = [
        "GET /v1/auth/token/lookup-self ",
        "GET /v1/sys/health?activecode=299 ",
        "GET /v1/t/keys/aes?list=false&a=%41 ",
        "PUT /v1/t%2Fencrypt/%61es plaintext=YQ%3D%3D&key_version=0x1",
        r#"PUT /v1/t/keys/aes {"type":"aes128-gcm96","derived":1,"auto_rotate_period":"8760h"}"#,
        r#"PUT /v1/t/encrypt/aes {"batch_input":[{"plaintext":"YQ==","context":"Yg=="}]}"#,
        r#"PUT /v1/t/decrypt/aes {"ciphertext":"vault:v1:AAAA","associated_data":"YQ=="}"#,
        &format!(r#"PUT /v1/t/rewrap/aes {{"ciphertext":"vault:v1:{envelope}"}}"#),
        r#"PUT /v1/t/datakey/wrapped/aes {"bits":"128"}"#,
        r#"PUT /v1/t/sign/rsa/sha2-384 {"input":"YQ==","salt_length":48,"key_version":"0"}"#,
        r#"PUT /v1/t/verify/ec {"input":"","signature":"vault:v1:MAYCAQECAQE="}"#,
        &format!(
            r#"PUT /v1/t/verify/ec {{"input":"","marshaling_algorithm":"jws","signature":"vault:v1:{jws}"}}"#
        ),
        r#"PUT /v1/t/verify/mac {"input":"YQ==","hmac":"vault:v1:AAAA"}"#,
    ];
    requests.map(Vec::from).into()
}

fn transit_request(input: &[u8]) -> bool {
    let parts: Vec<_> = input.splitn(3, |byte| *byte == b' ').collect();
    let [method, target, body] = parts[..] else { return false };
    let [method, target] = [method, target].map(String::from_utf8_lossy);
    let engine = Engine::new(Arc::new(FixedCluster), vec![mount()]);
    if let Some(reply) = engine.answer_status(&method, &target) {
        return reply.status.is_success();
    }
    let reply = complete(engine.execute_form(&method, &target, body));
    assert!(reply.body["data"].is_object() != reply.body["errors"].is_array());
    reply.status.is_success()
}

fn transit_exports() -> Vec<Vec<u8>> {
    let common = r#""latest_version":1,"keys":{"1":"AAAA"},"signature":"vault:v1:AAAA""#;
    let kinds = [r#""ecdsa-p256""#, r#""hmac","key_size":32,"hmac":"vault:v1:AAAA""#];
    kinds.map(|kind| format!(r#"{{{common},"type":{kind}}}"#).into_bytes()).into()
}

fn transit_export(input: &[u8]) -> bool {
    let Ok(data) = serde_json::from_slice(input) else { return false };
    let name = KeyName::new(&mount(), "new").expect("a valid name");
    let options = ImportOptions {
        from: name.clone(),
        to: name,
        make_exportable: true,
        ignore_context: false,
        rsa_encrypts: None,
        hmac_algorithm: None,
    };
    complete(import(&FixedCluster, &FixedSource(data), &options)).is_ok()
}

fn kubernetes_seeds() -> Vec<Vec<u8>> {
    let request = v2::DecryptRequest {
        ciphertext: ciphertext(),
        key_id: format!("{KEY}/v1"),
        ..Default::default()
    };
    vec![request.encode_to_vec()]
}

fn kubernetes_seed(input: &[u8]) -> bool {
    let Ok(request) = v2::DecryptRequest::decode(input) else { return false };
    let provider =
        Provider::new(Arc::new(FixedCluster), KEY.parse().expect("a key id"), Duration::ZERO);
    complete(provider.decrypt(tonic::Request::new(request))).is_ok()
}

/// Runs a future that waits for nothing.
fn complete<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    loop {
        if let Some(output) = future.as_mut().now_or_never() {
            return output;
        }
    }
}

/// Gives the same data for every path.
struct FixedSource(Value);

impl Source for FixedSource {
    fn send(
        &self,
        _: http::Method,
        _: String,
        _: Value,
    ) -> BoxFuture<'_, Result<Value, ImportError>> {
        ready(Ok(self.0.clone())).boxed()
    }
}

/// Has a key of each family, accepts every call and keeps no state, so each input runs alike.
struct FixedCluster;

impl Cluster for FixedCluster {
    fn execute(
        &self,
        operation: &'static str,
        request: Vec<u8>,
    ) -> BoxFuture<'_, Result<Vec<u8>, CallError>> {
        let response = match operation {
            "DescribeKey" => return ready(describe(&request)).boxed(),
            "CreateKey" => v1::CreateKeyResponse {
                key_metadata: Some(Default::default()),
                ..Default::default()
            }
            .encode_to_vec(),
            // The responses of each arm have the field under the same number.
            "Verify" | "VerifyMac" => {
                v1::VerifyResponse { signature_valid: true, ..Default::default() }.encode_to_vec()
            }
            "Encrypt" | "ReEncrypt" | "GenerateDataKeyWithoutPlaintext" => {
                v1::EncryptResponse { ciphertext_blob: ciphertext(), ..Default::default() }
                    .encode_to_vec()
            }
            "Decrypt" => {
                v1::DecryptResponse { plaintext: vec![0; 32], ..Default::default() }.encode_to_vec()
            }
            _ => Vec::new(),
        };
        ready(Ok(response)).boxed()
    }
}

fn describe(request: &[u8]) -> Result<Vec<u8>, CallError> {
    let spec = match v1::DescribeKeyRequest::decode(request)
        .expect("the agent's own message")
        .key_id
        .as_str()
    {
        "alias/t/aes" => "SYMMETRIC_DEFAULT",
        "alias/t/ec" => "ECC_NIST_P256",
        "alias/t/rsa" => "RSA_2048",
        "alias/t/mac" => "HMAC_256",
        _ => {
            return Err(CallError::Refused {
                name: "NotFoundException".to_owned(),
                cause: None,
                message: String::new(),
            });
        }
    };
    let key = v1::KeyMetadata {
        key_spec: spec.to_owned(),
        enabled: true,
        versions: 1,
        encryption_algorithms: vec![String::new()],
        signing_algorithms: vec![String::new()],
        ..Default::default()
    };
    Ok(v1::DescribeKeyResponse { key_metadata: Some(key) }.encode_to_vec())
}
