//! Verify: checks a signature.

use super::signature::SignatureParams;
use crate::model::material::{Material, VerifyingKeyRef};
use crate::operations::prelude::*;
use crate::params::BinaryParam;

#[derive(Debug)]
pub(crate) struct Verify {
    params: SignatureParams,
    signature: BinaryParam,
}

impl Verify {
    pub(crate) fn parse(request: v1::VerifyRequest) -> Result<Self, Refusal> {
        let v1::VerifyRequest { key_id, message, message_type, signature, grant_tokens, .. } =
            request;
        let algorithm = &request.signing_algorithm;
        let params = SignatureParams::parse(
            &key_id,
            message,
            &message_type,
            algorithm,
            &grant_tokens,
            request.dry_run,
        )?;
        Ok(Self { params, signature: BinaryParam::parse("signature", signature)? })
    }
}

impl Operation for Verify {
    fn action(&self) -> Action {
        Action::Verify
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        self.params.describe(audit);
    }
}

impl ReadOperation for Verify {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let key = self.params.key(txn, self.action())?;
        let (_, current) = txn.current_version(&key)?;
        if let Some(Material::StorePair { spki, .. }) = &current.material {
            let verified = VerifyingKeyRef::with_spki(key.spec, spki, |public| self.verify(public));
            verified.map_err(|_| Refusal::InvalidSignature)??;
        } else {
            self.verify(txn.key_pair(&key, current)?.public().ok_or(Refusal::InvalidSignature)?)?;
        }
        txn.check_dry_run(self.params.dry_run)?;
        Ok(Response::Verify(self.response(txn.key_arn(&key))))
    }
}

impl Verify {
    fn verify(&self, public: VerifyingKeyRef<'_>) -> Result<(), Refusal> {
        self.params.input().verify(public, self.signature.bytes())
    }

    fn response(&self, key_id: String) -> v1::VerifyResponse {
        v1::VerifyResponse {
            key_id,
            signature_valid: true,
            signing_algorithm: self.params.algorithm.name().to_owned(),
        }
    }
}

/// Runs Verify with a DER-encoded SubjectPublicKeyInfo instead of a stored key. Published test
/// vectors lack the private key needed for a record. Only the key lookup is skipped, and no API
/// calls the function.
///
/// # Errors
/// The refusals of Verify, or [`Invalid::PublicKey`] if `spki` is not a public key of `spec`.
#[doc(hidden)]
pub fn verify_published(
    request: v1::VerifyRequest,
    spec: KeySpec,
    spki: &[u8],
) -> Result<v1::VerifyResponse, Refusal> {
    let key_id = request.key_id.clone();
    let operation = Verify::parse(request)?;
    operation.params.check_algorithm(spec)?;
    let verified = VerifyingKeyRef::with_spki(spec, spki, |public| operation.verify(public));
    verified.map_err(|_| Invalid::PublicKey)??;
    if operation.params.dry_run {
        return Err(Refusal::DryRun);
    }
    Ok(operation.response(key_id))
}
