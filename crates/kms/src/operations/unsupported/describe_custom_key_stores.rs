//! DescribeCustomKeyStores: returns an empty list.

use crate::operations::prelude::*;
use crate::params::KeyStoreName;

#[derive(Debug)]
pub(crate) struct DescribeCustomKeyStores {
    id: Option<KeyStoreName>,
    name: Option<KeyStoreName>,
    limit: PageLimit,
}

impl DescribeCustomKeyStores {
    pub(crate) fn parse(request: v1::DescribeCustomKeyStoresRequest) -> Result<Self, Refusal> {
        if !request.marker.is_empty() {
            return Err(Refusal::InvalidMarker);
        }
        Ok(Self {
            id: KeyStoreName::parse_id(request.custom_key_store_id)?,
            name: KeyStoreName::parse_name(request.custom_key_store_name)?,
            limit: PageLimit::parse(request.limit, 100, 1000)?,
        })
    }
}

impl Operation for DescribeCustomKeyStores {
    fn action(&self) -> Action {
        Action::DescribeCustomKeyStores
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        if let Some(id) = &self.id {
            audit.put("CustomKeyStoreId", id.as_str());
        }
        if let Some(name) = &self.name {
            audit.put("CustomKeyStoreName", name.as_str());
        }
        audit.put("Limit", &self.limit.get().to_string());
    }
}

impl ReadOperation for DescribeCustomKeyStores {
    fn perform(&self, _: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        match self.id.as_ref().or(self.name.as_ref()) {
            Some(store) => Err(unknown_key_store(store).into()),
            None => Ok(Response::DescribeCustomKeyStores(Default::default())),
        }
    }
}

pub(super) fn unknown_key_store(store: &KeyStoreName) -> Refusal {
    Refusal::UnknownCustomKeyStore { given: store.as_str().to_owned() }
}
