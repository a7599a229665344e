//! Encrypt: encrypts a plaintext under a symmetric or RSA key.
//!
//! `perform` changes no record, but still builds a transaction (`txn`) with the audit entry. The
//! server releases the ciphertext only after the transaction has committed. The commit fails if the
//! key has changed since `perform` read the key.

use std::sync::Arc;

use conclave_audit::parameters::{DESTINATION_KEY_VERSION, KEY_VERSION};
use conclave_crypto::Secret;
use conclave_crypto::rsa::{EncryptError, Oaep};

use crate::ciphertext::{self, Header};
use crate::model::algorithm::EncryptionAlgorithm;
use crate::model::material::{Material, material_id_text};
use crate::operations::prelude::*;
use crate::params::Plaintext;

#[derive(Debug)]
pub(crate) struct Encrypt {
    plaintext: Plaintext,
    encryption: EncryptParams,
    dry_run: bool,
}

impl Encrypt {
    pub(crate) fn parse(request: v1::EncryptRequest) -> Result<Self, Refusal> {
        // Wrap the plaintext first, so the bytes are wiped even if a later field is invalid.
        let plaintext = Plaintext::parse(request.plaintext);
        GrantTokens::parse(&request.grant_tokens)?;
        let algorithm =
            parse_encryption_algorithm("encryptionAlgorithm", &request.encryption_algorithm)?;
        let context = EncryptionContext::parse(request.encryption_context)?;
        EncryptParams::check_context(algorithm, &context)?;
        let encryption = EncryptParams { key: KeyRef::parse(&request.key_id)?, algorithm, context };
        Ok(Self { plaintext: plaintext?, encryption, dry_run: request.dry_run })
    }
}

impl Operation for Encrypt {
    fn action(&self) -> Action {
        Action::Encrypt
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key(&self.encryption.key);
        audit.put("EncryptionAlgorithm", self.encryption.algorithm.name());
        audit.put_dry_run(self.dry_run);
        audit.set_context(&self.encryption.context);
    }
}

impl ReadOperation for Encrypt {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let encrypted = encrypt(txn, Action::Encrypt, &self.encryption, self.plaintext.secret())?;
        txn.check_dry_run(self.dry_run)?;
        Ok(Response::Encrypt(v1::EncryptResponse {
            ciphertext_blob: encrypted.ciphertext,
            key_id: encrypted.key_arn,
            encryption_algorithm: encrypted.algorithm.to_owned(),
        }))
    }
}

/// The key, algorithm and context for an encryption.
#[derive(Debug)]
pub(crate) struct EncryptParams {
    pub(crate) key: KeyRef,
    pub(crate) algorithm: EncryptionAlgorithm,
    pub(crate) context: EncryptionContext,
}

pub(crate) struct EncryptOutput {
    pub(crate) ciphertext: Vec<u8>,
    pub(crate) key_arn: String,
    pub(crate) algorithm: &'static str,
    /// Only set for symmetric keys.
    pub(crate) material_id: Option<String>,
}

impl EncryptParams {
    pub(crate) fn symmetric(key: KeyRef, context: EncryptionContext) -> Self {
        Self { key, algorithm: EncryptionAlgorithm::SymmetricDefault, context }
    }

    /// Finds the key, and checks that it can encrypt with the algorithm.
    pub(super) fn find_key(
        &self,
        txn: &mut TxnBuilder<'_>,
        action: Action,
    ) -> Result<Arc<KeyRecord>, Abort> {
        let key = txn.find_usable_key(&self.key, KeyUsage::EncryptDecrypt, action)?;
        if !key.spec.encryption_algorithms().contains(&self.algorithm) {
            let algorithm = self.algorithm.name();
            return Err(Refusal::IncompatibleAlgorithm { algorithm, spec: key.spec.name() }.into());
        }
        txn.current_version(&key)?;
        Ok(key)
    }

    pub(crate) fn check_context(
        algorithm: EncryptionAlgorithm,
        context: &EncryptionContext,
    ) -> Result<(), Refusal> {
        if algorithm == EncryptionAlgorithm::SymmetricDefault || context.pairs().is_empty() {
            Ok(())
        } else {
            Err(Invalid::ContextWithAsymmetricKey.into())
        }
    }
}

/// The default is `SYMMETRIC_DEFAULT`.
pub(crate) fn parse_encryption_algorithm(
    field: &'static str,
    text: &str,
) -> Result<EncryptionAlgorithm, Refusal> {
    match text {
        "" => Ok(EncryptionAlgorithm::SymmetricDefault),
        text => EncryptionAlgorithm::parse(field, text),
    }
}

/// Encrypts under the key's current version. ReEncrypt and the data key operations call this too.
pub(crate) fn encrypt(
    txn: &mut TxnBuilder<'_>,
    action: Action,
    encryption: &EncryptParams,
    plaintext: &Secret,
) -> Result<EncryptOutput, Abort> {
    let key = encryption.find_key(txn, action)?;
    let (arn, algorithm) = (txn.key_arn(&key), encryption.algorithm.name());
    let (version, current) = txn.current_version(&key)?;
    if let Some(oaep) = oaep_padding(encryption.algorithm) {
        let KeyPair::RsaDecrypt(pair) = txn.key_pair(&key, current)? else {
            return Err(Refusal::IncompatibleAlgorithm { algorithm, spec: key.spec.name() }.into());
        };
        let ciphertext = match pair.public().encrypt_secret(oaep, plaintext) {
            Ok(ciphertext) => ciphertext,
            Err(EncryptError::TooLong { max, .. }) => {
                return Err(Invalid::RsaPlaintext { algorithm, spec: key.spec.name(), max }.into());
            }
            Err(error) => return Err(DecideError::from(error).into()),
        };
        return Ok(EncryptOutput { ciphertext, key_arn: arn, algorithm, material_id: None });
    }
    let header = Header { key: key.id, version };
    let context = &encryption.context;
    let ciphertext = match &current.material {
        Some(Material::Symmetric(material)) => {
            ciphertext::encrypt(header, material, context, plaintext, txn.entropy)
        }
        Some(Material::StoreHalf { key: half, secret }) => {
            let device = txn.device_of_store_key(&key)?;
            let salt = txn.salt();
            let ask = |challenge| device.mac(secret, challenge);
            ciphertext::encrypt_with_store(
                header,
                half,
                &salt,
                context,
                plaintext,
                txn.entropy,
                ask,
            )?
        }
        _ => return Err(Refusal::IncompatibleAlgorithm { algorithm, spec: key.spec.name() }.into()),
    };
    let name = if action == Action::ReEncrypt { DESTINATION_KEY_VERSION } else { KEY_VERSION };
    txn.add_parameter(name, version.to_string());
    let material_id = Some(material_id_text(&current.id));
    Ok(EncryptOutput { ciphertext, key_arn: arn, algorithm, material_id })
}

/// The padding of an RSA algorithm, or `None` for other algorithms.
pub(crate) fn oaep_padding(algorithm: EncryptionAlgorithm) -> Option<Oaep> {
    match algorithm {
        EncryptionAlgorithm::RsaesOaepSha1 => Some(Oaep::Sha1),
        EncryptionAlgorithm::RsaesOaepSha256 => Some(Oaep::Sha256),
        EncryptionAlgorithm::SymmetricDefault | EncryptionAlgorithm::Sm2Pke => None,
    }
}
