//! Sign: signs a message or a digest.

use std::sync::Arc;

use conclave_crypto::SignError;

use super::signature::SignatureParams;
use super::store_pair::sign_with_store;
use crate::engine::computation::ComputedValue;
use crate::model::material::Material;
use crate::model::records::BackingKey;
use crate::operations::prelude::*;

#[derive(Debug)]
pub(crate) struct Sign {
    params: Arc<SignatureParams>,
    signed: ComputedValue<Result<Vec<u8>, SignError>>,
}

impl Sign {
    pub(crate) fn parse(request: v1::SignRequest) -> Result<Self, Refusal> {
        let v1::SignRequest { key_id, message, message_type, grant_tokens, .. } = request;
        let algorithm = &request.signing_algorithm;
        let params = SignatureParams::parse(
            &key_id,
            message,
            &message_type,
            algorithm,
            &grant_tokens,
            request.dry_run,
        )?;
        Ok(Self { params: Arc::new(params), signed: ComputedValue::default() })
    }
}

impl Operation for Sign {
    fn action(&self) -> Action {
        Action::Sign
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        self.params.describe(audit);
    }

    fn payload(&self) -> Option<&[u8]> {
        Some(self.params.message.bytes())
    }
}

impl ReadOperation for Sign {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let key = self.params.key(txn, self.action())?;
        let (version, current) = txn.current_version(&key)?;
        let signature = match &current.material {
            Some(Material::StorePair { spki, pair }) => {
                let device = txn.device_of_store_key(&key)?;
                sign_with_store(&device, key.spec, spki, pair, self.params.input())?
            }
            _ => self.sign_here(txn, &key, version, current)?,
        };
        txn.check_dry_run(self.params.dry_run)?;
        Ok(Response::Sign(v1::SignResponse {
            key_id: txn.key_arn(&key),
            signature,
            signing_algorithm: self.params.algorithm.name().to_owned(),
        }))
    }
}

impl Sign {
    fn sign_here(
        &self,
        txn: &TxnBuilder<'_>,
        key: &Arc<KeyRecord>,
        version: u32,
        current: &BackingKey,
    ) -> Result<Vec<u8>, Abort> {
        let signed = match txn.key_pair(key, current)? {
            // RSA signing is slow. On the first run, `signed.get` returns the closure to the
            // server. The server runs the closure on another thread, and then calls `perform`
            // again.
            KeyPair::RsaSign(_) => {
                let (key, params) = (Arc::clone(key), Arc::clone(&self.params));
                let sign = move || match key.pair(version) {
                    Some(pair) => params.input().sign(pair),
                    None => Err(SignError::Failed),
                };
                (*self.signed.get(current.id, sign)?).clone()
            }
            pair => self.params.input().sign(pair),
        };
        signed.map_err(|error| match error {
            SignError::Digest(_) => Abort::from(self.params.input().wrong_digest_length()),
            error @ SignError::Failed => DecideError::from(error).into(),
        })
    }
}
