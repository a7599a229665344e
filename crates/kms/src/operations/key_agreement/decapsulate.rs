//! Decapsulate: recovers the shared secret from an ML-KEM ciphertext.

#![expect(clippy::disallowed_methods, reason = "returns the shared secret")]

use super::encapsulate::check_encapsulation_algorithm;
use crate::model::algorithm::EncapsulationAlgorithm;
use crate::operations::prelude::*;
use crate::params::BinaryParam;

#[derive(Debug)]
pub(crate) struct Decapsulate {
    key: KeyRef,
    ciphertext: BinaryParam,
    dry_run: bool,
}

impl Decapsulate {
    pub(crate) fn parse(request: v1::DecapsulateRequest) -> Result<Self, Refusal> {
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

    fn payload(&self) -> Option<&[u8]> {
        Some(self.ciphertext.bytes())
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
        Ok(Response::Decapsulate(v1::DecapsulateResponse {
            key_id: txn.key_arn(&key),
            shared_secret: shared.expose().to_vec(),
            encapsulation_algorithm: EncapsulationAlgorithm::MlKem.name().to_owned(),
        }))
    }
}
