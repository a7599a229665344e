//! GenerateDataKeyWithoutPlaintext: returns a random key in encrypted form only.

use super::encrypt::EncryptParams;
use super::generate_data_key::DataKeyParams;
use crate::operations::prelude::*;
use crate::params::DataKeyBytes;

#[derive(Debug)]
pub(crate) struct GenerateDataKeyWithoutPlaintext(DataKeyParams);

impl GenerateDataKeyWithoutPlaintext {
    pub(crate) fn parse(
        request: v1::GenerateDataKeyWithoutPlaintextRequest,
    ) -> Result<Self, Refusal> {
        GrantTokens::parse(&request.grant_tokens)?;
        let bytes = DataKeyBytes::parse(request.number_of_bytes, &request.key_spec)?;
        let context = EncryptionContext::parse(request.encryption_context)?;
        let encryption = EncryptParams::symmetric(KeyRef::parse(&request.key_id)?, context);
        Ok(Self(DataKeyParams { bytes, encryption, dry_run: request.dry_run }))
    }
}

impl Operation for GenerateDataKeyWithoutPlaintext {
    fn action(&self) -> Action {
        Action::GenerateDataKeyWithoutPlaintext
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        self.0.describe(audit);
    }
}

impl ReadOperation for GenerateDataKeyWithoutPlaintext {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let (_, encrypted) = self.0.generate(txn, self.action())?;
        Ok(Response::GenerateDataKeyWithoutPlaintext(v1::GenerateDataKeyWithoutPlaintextResponse {
            ciphertext_blob: encrypted.ciphertext,
            key_id: encrypted.key_arn,
            key_material_id: encrypted.material_id,
        }))
    }
}
