use conclave_crypto::ecdh;
use conclave_proto::v1;

use crate::action::Action;
use crate::audit_entry::AuditFields;
use crate::fields::{BinaryParam, GrantTokens};
use crate::invalid::Invalid;
use crate::key_ref::KeyRef;
use crate::material::KeyPair;
use crate::operation::{Operation, ReadOperation};
use crate::plan::DecideError;
use crate::refusal::Refusal;
use crate::response::Response;
use crate::spec::{EncapsulationAlgorithm, KeyAgreementAlgorithm, KeyUsage};
use crate::work::{Abort, TxnBuilder};

/// The maximum length of the peer's public key.
const PUBLIC_KEY_BYTES_MAX: usize = 8192;

#[derive(Debug)]
pub(crate) struct DeriveSharedSecret {
    key: KeyRef,
    public_key: Vec<u8>,
    dry_run: bool,
}

impl TryFrom<v1::DeriveSharedSecretRequest> for DeriveSharedSecret {
    type Error = Refusal;

    fn try_from(request: v1::DeriveSharedSecretRequest) -> Result<Self, Refusal> {
        GrantTokens::parse(&request.grant_tokens)?;
        if request.recipient.is_some() {
            return Err(Refusal::Unsupported { feature: "Recipient".to_owned() });
        }
        if request.key_agreement_algorithm.is_empty() {
            return Err(Invalid::Missing { field: "keyAgreementAlgorithm" }.into());
        }
        KeyAgreementAlgorithm::parse("keyAgreementAlgorithm", &request.key_agreement_algorithm)?;
        if !(1..=PUBLIC_KEY_BYTES_MAX).contains(&request.public_key.len()) {
            return Err(Invalid::PublicKey.into());
        }
        let key = KeyRef::parse(&request.key_id)?;
        Ok(Self { key, public_key: request.public_key, dry_run: request.dry_run })
    }
}

impl Operation for DeriveSharedSecret {
    fn action(&self) -> Action {
        Action::DeriveSharedSecret
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key(&self.key);
        audit.put("KeyAgreementAlgorithm", KeyAgreementAlgorithm::Ecdh.name());
        audit.put_dry_run(self.dry_run);
    }
}

impl ReadOperation for DeriveSharedSecret {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let key = txn.find_usable_key(&self.key, KeyUsage::KeyAgreement, self.action())?;
        let (_, current) = txn.current_version(&key)?;
        let KeyPair::Ecdh(private) = txn.key_pair(&key, current)? else {
            return Err(Refusal::from(Invalid::PublicKey).into());
        };
        let peer = ecdh::PublicKey::from_spki(private.public().curve(), &self.public_key)
            .map_err(|_| Refusal::from(Invalid::PublicKey))?;
        let shared = private.agree(&peer).map_err(|_| Refusal::from(Invalid::PublicKey))?;
        txn.check_dry_run(self.dry_run)?;
        Ok(v1::DeriveSharedSecretResponse {
            key_id: txn.domain.key_arn(key.id),
            shared_secret: shared.expose().to_vec(),
            key_agreement_algorithm: KeyAgreementAlgorithm::Ecdh.name().to_owned(),
            key_origin: if key.external { "EXTERNAL" } else { "AWS_KMS" }.to_owned(),
        }
        .into())
    }
}

fn check_encapsulation_algorithm(text: &str) -> Result<(), Refusal> {
    if text.is_empty() {
        return Err(Invalid::Missing { field: "encapsulationAlgorithm" }.into());
    }
    EncapsulationAlgorithm::parse("encapsulationAlgorithm", text).map(|_| ())
}

#[derive(Debug)]
pub(crate) struct Encapsulate {
    key: KeyRef,
    dry_run: bool,
}

impl TryFrom<v1::EncapsulateRequest> for Encapsulate {
    type Error = Refusal;

    fn try_from(request: v1::EncapsulateRequest) -> Result<Self, Refusal> {
        GrantTokens::parse(&request.grant_tokens)?;
        check_encapsulation_algorithm(&request.encapsulation_algorithm)?;
        Ok(Self { key: KeyRef::parse(&request.key_id)?, dry_run: request.dry_run })
    }
}

impl Operation for Encapsulate {
    fn action(&self) -> Action {
        Action::Encapsulate
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key(&self.key);
        audit.put_dry_run(self.dry_run);
    }
}

impl ReadOperation for Encapsulate {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let key =
            txn.find_usable_key(&self.key, KeyUsage::EncapsulateDecapsulate, self.action())?;
        let (_, current) = txn.current_version(&key)?;
        let KeyPair::MlKem(private) = txn.key_pair(&key, current)? else {
            return Err(Refusal::InvalidCiphertext.into());
        };
        let encapsulated = private.public().encapsulate().map_err(DecideError::from)?;
        txn.check_dry_run(self.dry_run)?;
        Ok(v1::EncapsulateResponse {
            key_id: txn.domain.key_arn(key.id),
            shared_secret: encapsulated.shared_secret.expose().to_vec(),
            shared_secret_ciphertext_blob: encapsulated.ciphertext,
            encapsulation_algorithm: EncapsulationAlgorithm::MlKem.name().to_owned(),
        }
        .into())
    }
}

#[derive(Debug)]
pub(crate) struct Decapsulate {
    key: KeyRef,
    ciphertext: BinaryParam,
    dry_run: bool,
}

impl TryFrom<v1::DecapsulateRequest> for Decapsulate {
    type Error = Refusal;

    fn try_from(request: v1::DecapsulateRequest) -> Result<Self, Refusal> {
        GrantTokens::parse(&request.grant_tokens)?;
        check_encapsulation_algorithm(&request.encapsulation_algorithm)?;
        let ciphertext = BinaryParam::parse(
            "sharedSecretCiphertextBlob",
            request.shared_secret_ciphertext_blob,
        )?;
        Ok(Self { key: KeyRef::parse(&request.key_id)?, ciphertext, dry_run: request.dry_run })
    }
}

impl Operation for Decapsulate {
    fn action(&self) -> Action {
        Action::Decapsulate
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key(&self.key);
        audit.put_dry_run(self.dry_run);
    }
}

impl ReadOperation for Decapsulate {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let key =
            txn.find_usable_key(&self.key, KeyUsage::EncapsulateDecapsulate, self.action())?;
        let (_, current) = txn.current_version(&key)?;
        let KeyPair::MlKem(private) = txn.key_pair(&key, current)? else {
            return Err(Refusal::InvalidCiphertext.into());
        };
        let shared = private.decapsulate(self.ciphertext.bytes());
        let shared = shared.map_err(|_| Refusal::InvalidCiphertext)?;
        txn.check_dry_run(self.dry_run)?;
        Ok(v1::DecapsulateResponse {
            key_id: txn.domain.key_arn(key.id),
            shared_secret: shared.expose().to_vec(),
            encapsulation_algorithm: EncapsulationAlgorithm::MlKem.name().to_owned(),
        }
        .into())
    }
}
