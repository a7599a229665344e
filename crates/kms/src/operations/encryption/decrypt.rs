//! Decrypt: decrypts a ciphertext of a symmetric or RSA key.

#![expect(clippy::disallowed_methods, reason = "returns the plaintext")]

use std::sync::Arc;

use conclave_audit::parameters::KEY_VERSION;
use conclave_crypto::Secret;
use conclave_crypto::rsa::Oaep;

use super::encrypt::{EncryptParams, oaep_padding, parse_encryption_algorithm};
use crate::ciphertext::{Envelope, transit};
use crate::engine::computation::ComputedValue;
use crate::model::algorithm::EncryptionAlgorithm;
use crate::model::material::{Material, material_id_text};
use crate::model::records::BackingKey;
use crate::operations::prelude::*;
use crate::params::CiphertextBlob;

#[derive(Debug)]
pub(crate) struct Decrypt {
    params: DecryptParams,
    dry_run: bool,
}

impl Decrypt {
    pub(crate) fn parse(request: v1::DecryptRequest) -> Result<Self, Refusal> {
        GrantTokens::parse(&request.grant_tokens)?;
        if request.recipient.is_some() {
            return Err(Refusal::unsupported("Recipient"));
        }
        let params = DecryptParams::parse(
            request.ciphertext_blob,
            &request.encryption_algorithm,
            request.encryption_context,
            &request.key_id,
        )?;
        Ok(Self { params, dry_run: request.dry_run })
    }
}

impl Operation for Decrypt {
    fn action(&self) -> Action {
        Action::Decrypt
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        self.params.describe(audit, KEY_VERSION);
        if let Some(key) = &self.params.key {
            audit.put_key_arn("KeyId", key);
        }
        audit.put("EncryptionAlgorithm", self.params.algorithm());
        audit.put_dry_run(self.dry_run);
        audit.set_context(&self.params.context);
    }

    fn payload(&self) -> Option<&[u8]> {
        Some(self.params.ciphertext.bytes())
    }
}

impl ReadOperation for Decrypt {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let decrypted = decrypt(txn, Action::Decrypt, &self.params)?;
        txn.check_dry_run(self.dry_run)?;
        Ok(Response::Decrypt(v1::DecryptResponse {
            key_id: decrypted.key_arn,
            plaintext: decrypted.plaintext.expose().to_vec(),
            encryption_algorithm: decrypted.algorithm.to_owned(),
            key_material_id: decrypted.material_id,
        }))
    }
}

/// A ciphertext with the parameters for decryption.
#[derive(Debug)]
pub(crate) struct DecryptParams {
    pub(crate) ciphertext: CiphertextBlob,
    algorithm: EncryptionAlgorithm,
    pub(crate) context: EncryptionContext,
    /// Optional for symmetric keys, where the ciphertext's header names the key.
    pub(crate) key: Option<KeyRef>,
    /// The result of an RSA decryption, kept between two runs of `perform`. The inner `None` means
    /// an invalid ciphertext.
    decrypted: ComputedValue<Option<Secret>>,
}

pub(crate) struct DecryptOutput {
    pub(crate) plaintext: Secret,
    pub(crate) key_arn: String,
    pub(crate) algorithm: &'static str,
    /// Only set for symmetric keys.
    pub(crate) material_id: Option<String>,
}

impl DecryptParams {
    pub(crate) fn parse(
        ciphertext: Vec<u8>,
        algorithm_name: &str,
        context: impl IntoIterator<Item = (String, String)>,
        key: &str,
    ) -> Result<Self, Refusal> {
        let algorithm = parse_encryption_algorithm("encryptionAlgorithm", algorithm_name)?;
        let context = EncryptionContext::parse(context)?;
        EncryptParams::check_context(algorithm, &context)?;
        let key = KeyRef::parse_optional(key)?;
        if key.is_none() && algorithm != EncryptionAlgorithm::SymmetricDefault {
            return Err(Invalid::Missing { field: "keyId" }.into());
        }
        let ciphertext = CiphertextBlob::parse(ciphertext)?;
        Ok(Self { ciphertext, algorithm, context, key, decrypted: ComputedValue::default() })
    }

    /// Adds the key, and its version as the parameter `version_name`.
    pub(crate) fn describe(&self, audit: &mut AuditFields<'_>, version_name: &str) {
        if let Some(version) = self.key_version() {
            audit.put(version_name, &version.to_string());
        }
        match (&self.key, self.algorithm) {
            (_, EncryptionAlgorithm::SymmetricDefault) if !self.ciphertext.is_transit() => {
                audit.add_ciphertext_key(self.ciphertext.bytes());
            }
            (Some(key), _) => audit.add_key_arn(key),
            (None, _) => {}
        }
    }

    pub(crate) fn algorithm(&self) -> &'static str {
        self.algorithm.name()
    }

    /// The version that a symmetric ciphertext names. Policies rely on it before the decryption, so
    /// [`decrypt`] must try only material with this number.
    fn key_version(&self) -> Option<u32> {
        let bytes = self.ciphertext.bytes();
        if self.algorithm != EncryptionAlgorithm::SymmetricDefault {
            None
        } else if self.ciphertext.is_transit() {
            transit::split_version(bytes).map(|(version, _)| version)
        } else {
            Envelope::parse(bytes).map(|envelope| envelope.header.version)
        }
    }
}

/// Decrypts a ciphertext. A key named in the request must match the key in the ciphertext's header.
pub(crate) fn decrypt(
    txn: &mut TxnBuilder<'_>,
    action: Action,
    params: &DecryptParams,
) -> Result<DecryptOutput, Abort> {
    let algorithm = params.algorithm.name();
    if let (Some(oaep), Some(key_ref)) = (oaep_padding(params.algorithm), &params.key) {
        return decrypt_oaep(txn, action, key_ref, oaep, params);
    }
    if params.ciphertext.is_transit() {
        return decrypt_transit(txn, action, params);
    }
    let envelope = Envelope::parse(params.ciphertext.bytes());
    let envelope = envelope.ok_or(Refusal::InvalidCiphertext)?;
    let id = envelope.header.key;
    if let Some(key_ref) = &params.key {
        let named = txn.resolve_key(key_ref).map_err(|it| txn.explain_missing_key(key_ref, it))?;
        txn.add_resource(txn.key_arn(&named));
        if named.id != id {
            return Err(Refusal::IncorrectKey.into());
        }
    }
    let key_ref = KeyRef::in_any_account(id);
    let key = match txn.find_key(&key_ref) {
        Err(Abort::Refused(_)) => {
            return Err(txn.explain_missing_key(&key_ref, Refusal::InvalidCiphertext.into()));
        }
        found => found?,
    };
    txn.use_key(&key, KeyUsage::EncryptDecrypt, action)?;
    if params.algorithm != EncryptionAlgorithm::SymmetricDefault {
        return Err(Refusal::IncompatibleAlgorithm { algorithm, spec: key.spec.name() }.into());
    }
    let key_arn = txn.key_arn(&key);
    let mut versions = key.versions_numbered(envelope.header.version);
    match decrypt_envelope(txn, &key, &envelope, &params.context)? {
        Some((plaintext, version)) => {
            let material_id = Some(material_id_text(&version.id));
            Ok(DecryptOutput { plaintext, key_arn, algorithm, material_id })
        }
        None if versions.any(|version| version.material.is_none()) => {
            Err(Refusal::PendingImport { arn: key_arn }.into())
        }
        None => Err(Refusal::InvalidCiphertext.into()),
    }
}

/// The plaintext, and the version that has decrypted it.
pub(crate) fn decrypt_envelope<'k>(
    txn: &mut TxnBuilder<'_>,
    key: &'k KeyRecord,
    envelope: &Envelope<'_>,
    context: &EncryptionContext,
) -> Result<Option<(Secret, &'k BackingKey)>, Abort> {
    try_versions(key, envelope.header.version, |material| match material {
        Material::StoreHalf { key: half, secret } => {
            let device = txn.device_of_store_key(key)?;
            envelope.decrypt_with_store(half, context, |challenge| device.mac(secret, challenge))
        }
        material => Ok(material.symmetric().and_then(|it| envelope.decrypt(it, context))),
    })
}

/// Tries each version with this number. After a restore, two of them can need different objects,
/// so a failing object matters only if no other version decrypts.
pub(crate) fn try_versions(
    key: &KeyRecord,
    number: u32,
    mut decrypt: impl FnMut(&Material) -> Result<Option<Secret>, Abort>,
) -> Result<Option<(Secret, &BackingKey)>, Abort> {
    let mut failure = None;
    for version in key.versions_numbered(number) {
        match version.material.as_ref().map_or(Ok(None), &mut decrypt) {
            Ok(Some(plaintext)) => return Ok(Some((plaintext, version))),
            Ok(None) => {}
            Err(Abort::Refused(refusal)) => failure = Some(refusal),
            Err(other) => return Err(other),
        }
    }
    failure.map_or(Ok(None), |refusal| Err(refusal.into()))
}

fn decrypt_transit(
    txn: &mut TxnBuilder<'_>,
    action: Action,
    params: &DecryptParams,
) -> Result<DecryptOutput, Abort> {
    let Some(key_ref) = &params.key else {
        return Err(IntegrationRefusal::TransitCiphertext("names no key; give the key too").into());
    };
    let key = txn.find_usable_key(key_ref, KeyUsage::EncryptDecrypt, action);
    let key = key.map_err(|it| txn.explain_missing_key(key_ref, it))?;
    let algorithm = params.algorithm.name();
    if params.algorithm != EncryptionAlgorithm::SymmetricDefault {
        return Err(Refusal::IncompatibleAlgorithm { algorithm, spec: key.spec.name() }.into());
    }
    let (plaintext, version) = transit::decrypt(&key, params.ciphertext.bytes(), &params.context)?;
    // Shows auditors who still has ciphertexts of Vault.
    txn.add_parameter("CiphertextFormat", "transit".to_owned());
    let (key_arn, material_id) = (txn.key_arn(&key), Some(material_id_text(&version.id)));
    Ok(DecryptOutput { plaintext, key_arn, algorithm, material_id })
}

fn decrypt_oaep(
    txn: &mut TxnBuilder<'_>,
    action: Action,
    key_ref: &KeyRef,
    oaep: Oaep,
    params: &DecryptParams,
) -> Result<DecryptOutput, Abort> {
    let key = txn.find_usable_key(key_ref, KeyUsage::EncryptDecrypt, action);
    let key = key.map_err(|it| txn.explain_missing_key(key_ref, it))?;
    let (algorithm, spec) = (params.algorithm.name(), key.spec.name());
    let (version, current) = txn.current_version(&key)?;
    let Some(KeyPair::RsaDecrypt(_)) = key.pair(version) else {
        return Err(Refusal::IncompatibleAlgorithm { algorithm, spec }.into());
    };
    let (shared_key, ciphertext) = (Arc::clone(&key), params.ciphertext.clone());
    let compute = move || match shared_key.pair(version) {
        Some(KeyPair::RsaDecrypt(pair)) => pair.decrypt(oaep, ciphertext.bytes()).ok(),
        _ => None,
    };
    // RSA decryption is slow. On the first run, `?` returns `compute` to the server. The server
    // runs `compute` on another thread, and then runs the operation again.
    let decrypted = params.decrypted.get(current.id, compute)?;
    let plaintext = decrypted.as_ref().as_ref().ok_or(Refusal::InvalidCiphertext)?;
    let plaintext = plaintext.duplicate();
    Ok(DecryptOutput { plaintext, key_arn: txn.key_arn(&key), algorithm, material_id: None })
}
