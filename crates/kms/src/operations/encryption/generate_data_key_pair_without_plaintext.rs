//! GenerateDataKeyPairWithoutPlaintext: returns a new key pair, with the private key in encrypted
//! form only.

use super::generate_data_key_pair::{DataKeyPairParams, GeneratedPair};
use crate::model::material::LazyMaterial;
use crate::operations::prelude::*;

#[derive(Debug)]
pub(crate) struct GenerateDataKeyPairWithoutPlaintext(DataKeyPairParams);

impl GenerateDataKeyPairWithoutPlaintext {
    pub(crate) fn parse(
        request: v1::GenerateDataKeyPairWithoutPlaintextRequest,
    ) -> Result<Self, Refusal> {
        let context = request.encryption_context;
        DataKeyPairParams::parse(
            &request.key_id,
            &request.key_pair_spec,
            context,
            &request.grant_tokens,
            request.dry_run,
        )
        .map(Self)
    }
}

impl Operation for GenerateDataKeyPairWithoutPlaintext {
    fn action(&self) -> Action {
        Action::GenerateDataKeyPairWithoutPlaintext
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        self.0.describe(audit);
    }

    fn material_to_generate(&self) -> Option<&LazyMaterial> {
        Some(&self.0.pair)
    }
}

impl ReadOperation for GenerateDataKeyPairWithoutPlaintext {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let GeneratedPair { public, encrypted, .. } = self.0.generate(txn, self.action())?;
        Ok(Response::GenerateDataKeyPairWithoutPlaintext(
            v1::GenerateDataKeyPairWithoutPlaintextResponse {
                private_key_ciphertext_blob: encrypted.ciphertext,
                public_key: public,
                key_id: encrypted.key_arn,
                key_pair_spec: self.0.spec.name().to_owned(),
                key_material_id: encrypted.material_id,
            },
        ))
    }
}
