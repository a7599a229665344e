//! GetPublicKey.

use conclave_proto::v1;

use crate::action::Action;
use crate::audit_entry::AuditFields;
use crate::fields::GrantTokens;
use crate::key_ref::KeyRef;
use crate::keys::check_usable;
use crate::keys::metadata::Algorithms;
use crate::operation::{Operation, ReadOperation};
use crate::refusal::Refusal;
use crate::response::Response;
use crate::work::{Abort, TxnBuilder};

#[derive(Debug)]
pub(crate) struct GetPublicKey {
    key: KeyRef,
}

impl TryFrom<v1::GetPublicKeyRequest> for GetPublicKey {
    type Error = Refusal;

    fn try_from(request: v1::GetPublicKeyRequest) -> Result<Self, Refusal> {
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
        let arn = txn.domain.key_arn(key.id);
        if !key.spec.is_asymmetric() {
            let feature = format!("A public key of {}", key.spec.name());
            return Err(Refusal::Unsupported { feature }.into());
        }
        check_usable(key.state, &arn)?;
        let (_, current) = txn.current_version(&key)?;
        let algorithms = Algorithms::new(key.spec, key.usage);
        Ok(v1::GetPublicKeyResponse {
            key_id: arn,
            public_key: txn.key_pair(&key, current)?.spki(),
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
        }
        .into())
    }
}
