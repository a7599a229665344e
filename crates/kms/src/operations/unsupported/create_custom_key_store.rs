//! CreateCustomKeyStore: always refused.

use crate::operations::prelude::*;
use crate::params::KeyStoreName;

#[derive(Debug)]
pub(crate) struct CreateCustomKeyStore {
    name: KeyStoreName,
}

impl CreateCustomKeyStore {
    pub(crate) fn parse(request: v1::CreateCustomKeyStoreRequest) -> Result<Self, Refusal> {
        let name = KeyStoreName::parse_name(request.custom_key_store_name)?;
        Ok(Self { name: name.ok_or(Invalid::Missing { field: "customKeyStoreName" })? })
    }
}

impl Operation for CreateCustomKeyStore {
    fn action(&self) -> Action {
        Action::CreateCustomKeyStore
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.put("CustomKeyStoreName", self.name.as_str());
    }
}

impl ReadOperation for CreateCustomKeyStore {
    fn perform(&self, _: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        Err(Refusal::unsupported("A custom key store").into())
    }
}
