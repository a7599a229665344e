//! Encapsulate: generates a shared secret and the ML-KEM ciphertext.

#![expect(clippy::disallowed_methods, reason = "returns the shared secret")]

use crate::model::algorithm::EncapsulationAlgorithm;
use crate::operations::prelude::*;

#[derive(Debug)]
pub(crate) struct Encapsulate {
    key: KeyRef,
    dry_run: bool,
}

impl Encapsulate {
    pub(crate) fn parse(request: v1::EncapsulateRequest) -> Result<Self, Refusal> {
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
        Ok(Response::Encapsulate(v1::EncapsulateResponse {
            key_id: txn.key_arn(&key),
            shared_secret: encapsulated.shared_secret.expose().to_vec(),
            shared_secret_ciphertext_blob: encapsulated.ciphertext,
            encapsulation_algorithm: EncapsulationAlgorithm::MlKem.name().to_owned(),
        }))
    }
}

pub(super) fn check_encapsulation_algorithm(text: &str) -> Result<(), Refusal> {
    if text.is_empty() {
        return Err(Invalid::Missing { field: "encapsulationAlgorithm" }.into());
    }
    EncapsulationAlgorithm::parse("encapsulationAlgorithm", text).map(|_| ())
}
