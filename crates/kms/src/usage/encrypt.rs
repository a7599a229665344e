use conclave_crypto::Secret;
use conclave_crypto::rsa::{EncryptError, Oaep};
use conclave_proto::v1;

use crate::action::Action;
use crate::audit_entry::AuditFields;
use crate::ciphertext::{self, Header};
use crate::fields::{EncryptionContext, GrantTokens, Plaintext};
use crate::invalid::Invalid;
use crate::key_ref::KeyRef;
use crate::material::KeyPair;
use crate::operation::{Operation, ReadOperation};
use crate::plan::DecideError;
use crate::refusal::Refusal;
use crate::response::Response;
use crate::spec::{EncryptionAlgorithm, KeyUsage};
use crate::work::{Abort, TxnBuilder};

#[derive(Debug)]
pub(crate) struct Encrypt {
    plaintext: Plaintext,
    encryption: EncryptParams,
    dry_run: bool,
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

impl TryFrom<v1::EncryptRequest> for Encrypt {
    type Error = Refusal;

    fn try_from(request: v1::EncryptRequest) -> Result<Self, Refusal> {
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
        Ok(v1::EncryptResponse {
            ciphertext_blob: encrypted.ciphertext,
            key_id: encrypted.key_arn,
            encryption_algorithm: encrypted.algorithm.to_owned(),
        }
        .into())
    }
}

pub(crate) fn encrypt(
    txn: &mut TxnBuilder<'_>,
    action: Action,
    encryption: &EncryptParams,
    plaintext: &Secret,
) -> Result<EncryptOutput, Abort> {
    let key = txn.find_usable_key(&encryption.key, KeyUsage::EncryptDecrypt, action)?;
    let (arn, algorithm) = (txn.domain.key_arn(key.id), encryption.algorithm.name());
    if !key.spec.encryption_algorithms().contains(&encryption.algorithm) {
        return Err(Refusal::IncompatibleAlgorithm { algorithm, spec: key.spec.name() }.into());
    }
    let (version, current) = txn.current_version(&key)?;
    if let Some(oaep) = oaep_padding(encryption.algorithm) {
        let KeyPair::RsaDecrypt(pair) = txn.key_pair(&key, current)? else {
            return Err(Refusal::IncompatibleAlgorithm { algorithm, spec: key.spec.name() }.into());
        };
        let ciphertext =
            pair.public().encrypt(oaep, plaintext.expose()).map_err(|error| match error {
                EncryptError::TooLong { max, .. } => {
                    let spec = key.spec.name();
                    Abort::from(Refusal::from(Invalid::RsaPlaintext { algorithm, spec, max }))
                }
                error => DecideError::from(error).into(),
            })?;
        return Ok(EncryptOutput { ciphertext, key_arn: arn, algorithm, material_id: None });
    }
    let Some(material) = current.material.as_ref().and_then(|material| material.symmetric()) else {
        return Err(Refusal::IncompatibleAlgorithm { algorithm, spec: key.spec.name() }.into());
    };
    let header = Header { key: key.id, version };
    let ciphertext =
        ciphertext::seal(header, material, &encryption.context, plaintext, txn.entropy);
    let material_id = Some(hex::encode(current.id));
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
