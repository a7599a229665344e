//! The calls of AWS's external key store (XKS).
//!
//! The calls have the ordinary actions, so every existing Deny covers them. The facts that AWS
//! reports about its own caller become parameters of the audit entry, and so condition keys.

#![expect(clippy::disallowed_methods, reason = "returns the plaintext to AWS KMS")]

use conclave_audit::parameters::KEY_VERSION;
use conclave_crypto::{Secret, sha256};

use crate::ciphertext::xks::XksCiphertext;
use crate::engine::request::{Request, RequestKind};
use crate::model::material::Material;
use crate::model::refusal::bounds::{check_len, truncated};
use crate::operations::encryption::try_versions;
use crate::operations::metadata::describe_with_store;
use crate::operations::prelude::*;

/// The size that the specification demands for a plaintext.
pub const XKS_PLAINTEXT_BYTES_MAX: usize = 4300;
/// The size that the specification demands for associated data.
pub const XKS_AAD_BYTES_MAX: usize = 8192;
/// The longest ARN in AWS.
const FACT_BYTES_MAX: usize = 2048;

/// What AWS reports about the request behind a call. An empty text is an absent fact.
#[derive(Debug, Clone, Default)]
#[expect(missing_docs, reason = "docs/condition-keys.md describes the facts")]
pub struct XksCaller {
    pub principal_arn: String,
    pub key_arn: String,
    pub operation: String,
    pub request_id: String,
    pub via_service: String,
    pub source_vpc: String,
    pub source_vpce: String,
}

impl Request {
    /// Shows that the node is open, has a quorum, and knows the caller.
    pub fn xks_health(caller: XksCaller) -> Result<Self, Refusal> {
        XksOperation { caller, call: XksCall::Health }.into_request()
    }

    /// Describes the key with this id.
    pub fn xks_describe(key: &str, caller: XksCaller) -> Result<Self, Refusal> {
        XksOperation { caller, call: XksCall::Describe(parse_key(key)?) }.into_request()
    }

    /// Encrypts under the current version, and checks that the result decrypts.
    pub fn xks_encrypt(
        key: &str,
        caller: XksCaller,
        aad: Vec<u8>,
        plaintext: Vec<u8>,
    ) -> Result<Self, Refusal> {
        let plaintext = Secret::from_vec(plaintext);
        check_len("plaintext", plaintext.len(), 0, XKS_PLAINTEXT_BYTES_MAX, "")?;
        let call = XksCall::Encrypt { key: parse_key(key)?, aad: parse_aad(aad)?, plaintext };
        XksOperation { caller, call }.into_request()
    }

    /// Decrypts a result of [`Self::xks_encrypt`].
    pub fn xks_decrypt(
        key: &str,
        caller: XksCaller,
        aad: Vec<u8>,
        parts: XksCiphertext,
    ) -> Result<Self, Refusal> {
        check_len("ciphertext", parts.ciphertext.len(), 0, XKS_PLAINTEXT_BYTES_MAX, "")?;
        let call = XksCall::Decrypt { key: parse_key(key)?, aad: parse_aad(aad)?, parts };
        XksOperation { caller, call }.into_request()
    }
}

#[derive(Debug)]
struct XksOperation {
    caller: XksCaller,
    call: XksCall,
}

#[derive(Debug)]
enum XksCall {
    Health,
    Describe(KeyRef),
    Encrypt { key: KeyRef, aad: Vec<u8>, plaintext: Secret },
    Decrypt { key: KeyRef, aad: Vec<u8>, parts: XksCiphertext },
}

impl XksOperation {
    /// The request has no digest, because AWS would not wait for approvals.
    fn into_request(self) -> Result<Request, Refusal> {
        for (name, value) in self.facts() {
            check_len(name, value.len(), 0, FACT_BYTES_MAX, "")?;
        }
        // The specification exempts the health check from authorization.
        Ok(Request::internal(match self.call {
            XksCall::Health => RequestKind::HealthCheck(Box::new(self)),
            _ => RequestKind::Read(Box::new(self)),
        }))
    }

    fn facts(&self) -> [(&'static str, &str); 7] {
        let caller = &self.caller;
        [
            ("XksPrincipalArn", &caller.principal_arn),
            ("XksKeyArn", &caller.key_arn),
            ("XksOperation", &caller.operation),
            ("XksRequestId", &caller.request_id),
            ("XksViaService", &caller.via_service),
            ("XksSourceVpc", &caller.source_vpc),
            ("XksSourceVpce", &caller.source_vpce),
        ]
    }
}

impl Operation for XksOperation {
    fn action(&self) -> Action {
        match self.call {
            XksCall::Health => Action::GetCallerIdentity,
            XksCall::Describe(_) => Action::DescribeKey,
            XksCall::Encrypt { .. } => Action::Encrypt,
            XksCall::Decrypt { .. } => Action::Decrypt,
        }
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        match &self.call {
            XksCall::Health => {}
            XksCall::Describe(key)
            | XksCall::Encrypt { key, .. }
            | XksCall::Decrypt { key, .. } => {
                audit.add_key(key);
            }
        }
        if let XksCall::Decrypt { parts, .. } = &self.call
            && let Some(version) = parts.version()
        {
            audit.put(KEY_VERSION, &version.to_string());
        }
        for (name, value) in self.facts() {
            audit.put_non_empty(name, value);
        }
    }
}

impl ReadOperation for XksOperation {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        match &self.call {
            XksCall::Health => Ok(Response::Done),
            XksCall::Describe(key) => {
                let key = txn.find_key(key)?;
                let key_metadata = Some(describe_with_store(txn, &key)?);
                Ok(Response::DescribeKey(v1::DescribeKeyResponse { key_metadata }))
            }
            XksCall::Encrypt { key, aad, plaintext } => encrypt(txn, key, aad, plaintext),
            XksCall::Decrypt { key, aad, parts } => decrypt(txn, key, aad, parts),
        }
    }
}

fn encrypt(
    txn: &mut TxnBuilder<'_>,
    key: &KeyRef,
    aad: &[u8],
    plaintext: &Secret,
) -> Result<Response, Abort> {
    let key = txn.find_usable_key(key, KeyUsage::EncryptDecrypt, Action::Encrypt)?;
    let (number, version) = txn.current_version(&key)?;
    let material = version.material.as_ref().ok_or_else(|| not_symmetric(&key))?;
    let parts = match material {
        Material::Symmetric(material) => {
            XksCiphertext::encrypt((key.id, number), material, aad, plaintext, txn.entropy)
        }
        Material::StoreHalf { key: half, secret } => {
            let device = txn.device_of_store_key(&key)?;
            // The nonce stays across decisions, and so does the plaintext.
            let nonce = txn.salt();
            let ask = |challenge| device.mac(secret, challenge);
            XksCiphertext::encrypt_with_store((key.id, number), half, aad, plaintext, &nonce, ask)?
        }
        _ => return Err(not_symmetric(&key).into()),
    };
    txn.add_parameter(KEY_VERSION, number.to_string());
    // The integrity value in the answer promises AWS that these bytes decrypt.
    let integrity_value = sha256(&[aad, &parts.metadata, &parts.iv, &parts.ciphertext, &parts.tag]);
    match decrypt_parts(txn, &key, material, aad, &parts)? {
        Some(again) if again.ct_eq_secret(plaintext) => {
            Ok(Response::XksEncrypt { parts, integrity_value })
        }
        _ => Err(DecideError::RoundTrip.into()),
    }
}

fn decrypt(
    txn: &mut TxnBuilder<'_>,
    key: &KeyRef,
    aad: &[u8],
    parts: &XksCiphertext,
) -> Result<Response, Abort> {
    let key = txn.find_usable_key(key, KeyUsage::EncryptDecrypt, Action::Decrypt)?;
    if key.spec != KeySpec::SymmetricDefault {
        return Err(not_symmetric(&key).into());
    }
    let number = parts.version().ok_or(Refusal::InvalidCiphertext)?;
    let decrypted = try_versions(&key, number, |it| decrypt_parts(txn, &key, it, aad, parts))?;
    let (plaintext, _) = decrypted.ok_or(Refusal::InvalidCiphertext)?;
    Ok(Response::Decrypt(v1::DecryptResponse {
        key_id: txn.key_arn(&key),
        plaintext: plaintext.expose().to_vec(),
        ..Default::default()
    }))
}

fn decrypt_parts(
    txn: &mut TxnBuilder<'_>,
    key: &KeyRecord,
    material: &Material,
    aad: &[u8],
    parts: &XksCiphertext,
) -> Result<Option<Secret>, Abort> {
    match material {
        Material::StoreHalf { key: half, secret } => {
            let device = txn.device_of_store_key(key)?;
            parts.decrypt_with_store(key.id, half, aad, |challenge| device.mac(secret, challenge))
        }
        material => Ok(material.symmetric().and_then(|it| parts.decrypt(key.id, it, aad))),
    }
}

fn not_symmetric(key: &KeyRecord) -> Refusal {
    Refusal::IncompatibleAlgorithm { algorithm: "AES_GCM", spec: key.spec.name() }
}

/// Accepts no alias. AWS keeps the id for good, and a moved alias would lose all data in AWS.
fn parse_key(text: &str) -> Result<KeyRef, Refusal> {
    KeyId::parse(text)
        .map(KeyRef::from_id)
        .ok_or_else(|| Refusal::UnknownKey { arn: truncated(text) })
}

fn parse_aad(aad: Vec<u8>) -> Result<Vec<u8>, Refusal> {
    check_len("additionalAuthenticatedData", aad.len(), 0, XKS_AAD_BYTES_MAX, "")?;
    Ok(aad)
}
