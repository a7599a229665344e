//! GetParametersForImport: a new key pair to wrap key material with, and the token that remembers it.
//! Nothing of it is kept here.

use conclave_crypto::Secret;
use conclave_proto::v1;

use crate::action::Action;
use crate::audit_entry::AuditFields;
use crate::importing::check_importable;
use crate::importing::token::{IMPORT_TOKEN_LIFETIME_MS, ImportToken};
use crate::importing::wrapping::Wrapping;
use crate::key_ref::KeyRef;
use crate::material::{KeyPair, LazyMaterial};
use crate::operation::{Operation, ReadOperation};
use crate::plan::DecideError;
use crate::refusal::Refusal;
use crate::response::Response;
use crate::spec::KeyUsage;
use crate::work::{Abort, TxnBuilder};

#[derive(Debug)]
pub(crate) struct GetParametersForImport {
    key: KeyRef,
    wrapping: Wrapping,
    pair: LazyMaterial,
}

impl TryFrom<v1::GetParametersForImportRequest> for GetParametersForImport {
    type Error = Refusal;

    fn try_from(request: v1::GetParametersForImportRequest) -> Result<Self, Refusal> {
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
        let arn = txn.domain.key_arn(key.id);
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
            private_key: Secret::copy_from(material.bytes()),
        };
        Ok(v1::GetParametersForImportResponse {
            key_id: arn,
            import_token: token.encrypt(key.id, txn),
            public_key,
            parameters_valid_to_ms: token.expires_ms,
        }
        .into())
    }
}
