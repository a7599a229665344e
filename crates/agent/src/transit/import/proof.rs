//! Proves that a version has arrived: Conclave decrypts or verifies new test data of the source.

use conclave_kms::Exception;
use conclave_kms::ciphertext::transit::CONTEXT;
use conclave_proto::v1::{self, KeyMetadata};
use hyper::Method;
use serde_json::json;

use super::error::ImportError;
use super::plan::ImportPlan;
use super::source::Source;
use crate::cluster::{CallError, Cluster};
use crate::transit::keys::KeyAlgorithm;
use crate::transit::operations::RSA_ALGORITHM;
use crate::transit::wire::{Versioned, to_base64};

/// Says what it is, so that its signature is of no use to anybody.
const MESSAGE: &[u8] = b"test data of conclave key import-transit";

pub(super) async fn prove(
    cluster: &dyn Cluster,
    source: &dyn Source,
    plan: &ImportPlan<'_>,
    target: &KeyMetadata,
    version: u32,
) -> Result<(), ImportError> {
    let sample = fetch_sample(source, plan, version).await?;
    let mismatches =
        [Exception::InvalidCiphertext, Exception::InvalidSignature, Exception::InvalidMac];
    match check_sample(cluster, plan, target.arn.clone(), sample).await {
        Ok(true) => Ok(()),
        Err(error) if !mismatches.iter().any(|exception| error.is(*exception)) => Err(error.into()),
        _ => Err(ImportError::Unproven(format!(
            "{} does not have version {version} of this source's key {}; keep the source, and import with another --to-name",
            target.arn, plan.options.from
        ))),
    }
}

async fn fetch_sample(
    source: &dyn Source,
    plan: &ImportPlan<'_>,
    version: u32,
) -> Result<Versioned, ImportError> {
    let text = to_base64(MESSAGE);
    let hash = format!("sha2-{}", hash_bits(plan));
    let (verb, field, mut body) = match plan.key_type.family {
        _ if plan.encrypts() => ("encrypt", "ciphertext", json!({ "plaintext": text })),
        KeyAlgorithm::Hmac(_) => ("hmac", "hmac", json!({ "input": text, "algorithm": hash })),
        KeyAlgorithm::Ed25519 => ("sign", "signature", json!({ "input": text })),
        _ => (
            "sign",
            "signature",
            json!({ "input": text, "hash_algorithm": hash, "salt_length": "hash" }),
        ),
    };
    body["key_version"] = json!(version);
    if plan.key.derived {
        body["context"] = json!(text);
    }
    let data = source
        .send(Method::POST, plan.path(&format!("{verb}/{}", plan.options.from)), body)
        .await?;
    let sample = data[field].as_str().and_then(|text| Versioned::parse(field, text).ok());
    let missing = || {
        ImportError::Unproven(format!(
            "the source has made no {field} with version {version}; keep the source, and repeat the command"
        ))
    };
    sample.filter(|sample| sample.version == version).ok_or_else(missing)
}

async fn check_sample(
    cluster: &dyn Cluster,
    plan: &ImportPlan<'_>,
    key_id: String,
    sample: Versioned,
) -> Result<bool, CallError> {
    if plan.encrypts() {
        let mut request = v1::DecryptRequest { key_id, ..Default::default() };
        if plan.is_symmetric() {
            request.ciphertext_blob = sample.to_text().into_bytes();
            request
                .encryption_context
                .extend(plan.key.derived.then(|| (CONTEXT.to_owned(), to_base64(MESSAGE))));
        } else {
            request.ciphertext_blob = sample.bytes;
            request.encryption_algorithm = RSA_ALGORITHM.to_owned();
        }
        return Ok(cluster.call(request).await?.plaintext == MESSAGE);
    }
    let message = MESSAGE.to_vec();
    let bits = hash_bits(plan);
    let signing_algorithm = match plan.key_type.family {
        KeyAlgorithm::Hmac(_) => {
            let request = v1::VerifyMacRequest {
                key_id,
                message,
                mac: sample.bytes,
                mac_algorithm: format!("HMAC_SHA_{bits}"),
                ..Default::default()
            };
            return Ok(cluster.call(request).await?.mac_valid);
        }
        KeyAlgorithm::Ecdsa(..) => format!("ECDSA_SHA_{bits}"),
        KeyAlgorithm::Ed25519 => "ED25519_SHA_512".to_owned(),
        _ => format!("RSASSA_PSS_SHA_{bits}"),
    };
    let request = v1::VerifyRequest {
        key_id,
        message,
        signature: sample.bytes,
        signing_algorithm,
        ..Default::default()
    };
    Ok(cluster.call(request).await?.signature_valid)
}

fn hash_bits(plan: &ImportPlan<'_>) -> usize {
    match plan.key_type.family {
        KeyAlgorithm::Ecdsa(_, hash) => 8 * hash.digest_len(),
        KeyAlgorithm::Hmac(bytes) => 8 * bytes as usize,
        _ => 256,
    }
}
