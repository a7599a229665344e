//! GetPublicKey: returns the public key of an asymmetric key.

use crate::model::key_state::check_usable;
use crate::model::material::Material;
use crate::operations::metadata::Algorithms;
use crate::operations::prelude::*;

#[derive(Debug)]
pub(crate) struct GetPublicKey {
    key: KeyRef,
}

impl GetPublicKey {
    pub(crate) fn parse(request: v1::GetPublicKeyRequest) -> Result<Self, Refusal> {
        GrantTokens::parse(&request.grant_tokens)?;
        Ok(Self { key: KeyRef::parse(&request.key_id)? })
    }
}

impl Operation for GetPublicKey {
    fn action(&self) -> Action {
        Action::GetPublicKey
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key(&self.key);
    }
}

impl ReadOperation for GetPublicKey {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let key = txn.find_key(&self.key)?;
        let arn = txn.key_arn(&key);
        check_usable(key.state, &arn)?;
        key.check_created(&arn)?;
        txn.device_of(&key)?;
        if !key.spec.is_asymmetric() {
            let feature = format!("A public key of {}", key.spec.name());
            return Err(Refusal::Unsupported { feature }.into());
        }
        let (_, current) = txn.current_version(&key)?;
        let algorithms = Algorithms::new(key.properties());
        let public_key = match &current.material {
            Some(Material::StorePair { spki, .. }) => spki.clone(),
            _ => txn.key_pair(&key, current)?.spki(),
        };
        Ok(Response::GetPublicKey(v1::GetPublicKeyResponse {
            key_id: arn,
            public_key,
            customer_master_key_spec: key
                .spec
                .is_customer_master_key_spec()
                .then(|| key.spec.name().to_owned()),
            key_spec: key.spec.name().to_owned(),
            key_usage: key.usage.name().to_owned(),
            encryption_algorithms: algorithms.encryption,
            signing_algorithms: algorithms.signing,
            key_agreement_algorithms: algorithms.key_agreement,
            encapsulation_algorithms: algorithms.encapsulation,
        }))
    }
}
