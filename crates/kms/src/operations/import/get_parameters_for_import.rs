//! GetParametersForImport: returns a new wrapping key and an import token. The token holds the
//! private key, so no record is written.

use super::checks::check_importable;
use super::token::{IMPORT_TOKEN_LIFETIME_MS, ImportToken};
use super::wrapping::Wrapping;
use crate::model::material::LazyMaterial;
use crate::operations::prelude::*;

#[derive(Debug)]
pub(crate) struct GetParametersForImport {
    key: KeyRef,
    wrapping: Wrapping,
    pair: LazyMaterial,
}

impl GetParametersForImport {
    pub(crate) fn parse(request: v1::GetParametersForImportRequest) -> Result<Self, Refusal> {
        let key = KeyRef::parse_id(&request.key_id)?;
        let wrapping = Wrapping::parse(&request.wrapping_algorithm, &request.wrapping_key_spec)?;
        let pair = LazyMaterial::new(wrapping.key_spec(), KeyUsage::EncryptDecrypt);
        Ok(Self { key, wrapping, pair })
    }
}

impl Operation for GetParametersForImport {
    fn action(&self) -> Action {
        Action::GetParametersForImport
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        let (algorithm, spec) = self.wrapping.names();
        audit.add_key(&self.key);
        audit.put("WrappingAlgorithm", algorithm);
        audit.put("WrappingKeySpec", spec);
    }

    fn material_to_generate(&self) -> Option<&LazyMaterial> {
        Some(&self.pair)
    }
}

impl ReadOperation for GetParametersForImport {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let key = txn.find_key(&self.key)?;
        let arn = txn.key_arn(&key);
        check_importable(&key, &arn)?;
        if !self.wrapping.has_room_for(key.spec) {
            let (algorithm, wrapping_spec) = self.wrapping.names();
            let spec = key.spec.name();
            return Err(Refusal::IncompatibleWrapping { algorithm, wrapping_spec, spec }.into());
        }
        let material = self.pair.get(txn.entropy).map_err(DecideError::from)?;
        let public_key = material.pair().map(KeyPair::spki).unwrap_or_default();
        let token = ImportToken {
            wrapping: self.wrapping,
            expires_ms: txn.now_ms.saturating_add(IMPORT_TOKEN_LIFETIME_MS),
            private_key: material.to_secret(),
        };
        Ok(Response::GetParametersForImport(v1::GetParametersForImportResponse {
            key_id: arn,
            import_token: token.encrypt(key.id, txn),
            public_key,
            parameters_valid_to_ms: token.expires_ms,
        }))
    }
}
