//! GenerateDataKey: returns a random key, in plaintext and encrypted.

#![expect(clippy::disallowed_methods, reason = "returns the data key")]

use conclave_crypto::Secret;

use super::encrypt::{EncryptOutput, EncryptParams, encrypt};
use super::generate_random::generate_secret;
use crate::operations::prelude::*;
use crate::params::DataKeyBytes;

#[derive(Debug)]
pub(crate) struct GenerateDataKey(DataKeyParams);

impl GenerateDataKey {
    pub(crate) fn parse(request: v1::GenerateDataKeyRequest) -> Result<Self, Refusal> {
        if request.recipient.is_some() {
            return Err(Refusal::unsupported("Recipient"));
        }
        GrantTokens::parse(&request.grant_tokens)?;
        let bytes = DataKeyBytes::parse(request.number_of_bytes, &request.key_spec)?;
        let context = EncryptionContext::parse(request.encryption_context)?;
        let encryption = EncryptParams::symmetric(KeyRef::parse(&request.key_id)?, context);
        Ok(Self(DataKeyParams { bytes, encryption, dry_run: request.dry_run }))
    }
}

impl Operation for GenerateDataKey {
    fn action(&self) -> Action {
        Action::GenerateDataKey
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        self.0.describe(audit);
    }
}

impl ReadOperation for GenerateDataKey {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let (plaintext, encrypted) = self.0.generate(txn, self.action())?;
        Ok(Response::GenerateDataKey(v1::GenerateDataKeyResponse {
            ciphertext_blob: encrypted.ciphertext,
            plaintext: plaintext.expose().to_vec(),
            key_id: encrypted.key_arn,
            key_material_id: encrypted.material_id,
        }))
    }
}

/// The parameters shared with GenerateDataKeyWithoutPlaintext.
#[derive(Debug)]
pub(super) struct DataKeyParams {
    pub(super) bytes: DataKeyBytes,
    pub(super) encryption: EncryptParams,
    pub(super) dry_run: bool,
}

impl DataKeyParams {
    pub(super) fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key(&self.encryption.key);
        audit.put("NumberOfBytes", &self.bytes.get().to_string());
        audit.put_dry_run(self.dry_run);
        audit.set_context(&self.encryption.context);
    }

    pub(super) fn generate(
        &self,
        txn: &mut TxnBuilder<'_>,
        action: Action,
    ) -> Result<(Secret, EncryptOutput), Abort> {
        let plaintext = generate_secret(txn, self.bytes.get());
        let encrypted = encrypt(txn, action, &self.encryption, &plaintext)?;
        txn.check_dry_run(self.dry_run)?;
        Ok((plaintext, encrypted))
    }
}
