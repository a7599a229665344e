//! Custom key stores, which Conclave does not support.

use conclave_proto::v1;

use crate::action::Action;
use crate::audit_entry::AuditFields;
use crate::fields::{KeyStoreName, PageLimit};
use crate::invalid::Invalid;
use crate::operation::{Operation, ReadOperation};
use crate::refusal::Refusal;
use crate::response::Response;
use crate::work::{Abort, TxnBuilder};

#[derive(Debug)]
pub(crate) struct CreateCustomKeyStore {
    name: KeyStoreName,
}

impl TryFrom<v1::CreateCustomKeyStoreRequest> for CreateCustomKeyStore {
    type Error = Refusal;

    fn try_from(request: v1::CreateCustomKeyStoreRequest) -> Result<Self, Refusal> {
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
        Err(Refusal::Unsupported { feature: "A custom key store".to_owned() }.into())
    }
}

#[derive(Debug)]
pub(crate) struct DescribeCustomKeyStores {
    id: Option<KeyStoreName>,
    name: Option<KeyStoreName>,
    limit: PageLimit,
}

impl TryFrom<v1::DescribeCustomKeyStoresRequest> for DescribeCustomKeyStores {
    type Error = Refusal;

    fn try_from(request: v1::DescribeCustomKeyStoresRequest) -> Result<Self, Refusal> {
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
            None => Ok(v1::DescribeCustomKeyStoresResponse::default().into()),
        }
    }
}

/// Any of the four operations. All are refused, since no custom key store exists.
#[derive(Debug)]
pub(crate) struct UseCustomKeyStore {
    action: Action,
    id: KeyStoreName,
}

macro_rules! messages {
    ($($message:ident => $action:ident,)*) => {$(
        impl TryFrom<v1::$message> for UseCustomKeyStore {
            type Error = Refusal;

            fn try_from(request: v1::$message) -> Result<Self, Refusal> {
                let id = KeyStoreName::parse_id(request.custom_key_store_id)?;
                let id = id.ok_or(Invalid::Missing { field: "customKeyStoreId" })?;
                Ok(Self { action: Action::$action, id })
            }
        }
    )*};
}
messages! {
    ConnectCustomKeyStoreRequest => ConnectCustomKeyStore,
    DisconnectCustomKeyStoreRequest => DisconnectCustomKeyStore,
    UpdateCustomKeyStoreRequest => UpdateCustomKeyStore,
    DeleteCustomKeyStoreRequest => DeleteCustomKeyStore,
}

impl Operation for UseCustomKeyStore {
    fn action(&self) -> Action {
        self.action
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.put("CustomKeyStoreId", self.id.as_str());
    }
}

impl ReadOperation for UseCustomKeyStore {
    fn perform(&self, _: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        Err(unknown_key_store(&self.id).into())
    }
}

fn unknown_key_store(store: &KeyStoreName) -> Refusal {
    Refusal::UnknownCustomKeyStore { given: store.as_str().to_owned() }
}
