//! DeriveSharedSecret: runs ECDH with the peer's public key.

#![expect(clippy::disallowed_methods, reason = "returns the shared secret")]

use conclave_crypto::ecdh;

use crate::model::algorithm::KeyAgreementAlgorithm;
use crate::operations::prelude::*;

/// The maximum length of the peer's public key.
const PUBLIC_KEY_BYTES_MAX: usize = 8192;

#[derive(Debug)]
pub(crate) struct DeriveSharedSecret {
    key: KeyRef,
    public_key: Vec<u8>,
    dry_run: bool,
}

impl DeriveSharedSecret {
    pub(crate) fn parse(request: v1::DeriveSharedSecretRequest) -> Result<Self, Refusal> {
        GrantTokens::parse(&request.grant_tokens)?;
        if request.recipient.is_some() {
            return Err(Refusal::unsupported("Recipient"));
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

    fn payload(&self) -> Option<&[u8]> {
        Some(&self.public_key)
    }
}

impl ReadOperation for DeriveSharedSecret {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let key = txn.find_usable_key(&self.key, KeyUsage::KeyAgreement, self.action())?;
        let (_, current) = txn.current_version(&key)?;
        let KeyPair::Ecdh(private) = txn.key_pair(&key, current)? else {
            return Err(Invalid::PublicKey.into());
        };
        let peer = ecdh::PublicKey::from_spki(private.public().curve(), &self.public_key)
            .map_err(|_| Invalid::PublicKey)?;
        let shared = private.agree(&peer).map_err(|_| Invalid::PublicKey)?;
        txn.check_dry_run(self.dry_run)?;
        Ok(Response::DeriveSharedSecret(v1::DeriveSharedSecretResponse {
            key_id: txn.key_arn(&key),
            shared_secret: shared.expose().to_vec(),
            key_agreement_algorithm: KeyAgreementAlgorithm::Ecdh.name().to_owned(),
            key_origin: key.origin().name().to_owned(),
        }))
    }
}
