//! DescribeCustomKeyStores: lists the stores of the caller's account, with their objects in use.

use super::common::{NAME_BYTES_MAX, StoreRef};
use crate::model::key_store::{KeyStore, ObjectInUse, StoreName};
use crate::model::spec::Origin;
use crate::operations::prelude::*;

/// A marker is this text and the last name of its page.
const MARKER_PREFIX: &str = "after:";

#[derive(Debug)]
pub(crate) struct DescribeCustomKeyStores {
    id: Option<StoreRef>,
    name: Option<StoreRef>,
    limit: PageLimit,
    after: Option<StoreName>,
}

impl DescribeCustomKeyStores {
    pub(crate) fn parse(request: v1::DescribeCustomKeyStoresRequest) -> Result<Self, Refusal> {
        let after = match request.marker.as_str() {
            "" => None,
            marker => {
                let name = marker.strip_prefix(MARKER_PREFIX).map(StoreName::parse);
                Some(name.and_then(Result::ok).ok_or(Refusal::InvalidMarker)?)
            }
        };
        let id = Some(request.custom_key_store_id).filter(|id| !id.is_empty());
        Ok(Self {
            id: id.map(StoreRef::parse_id).transpose()?,
            name: StoreRef::parse(
                "customKeyStoreName",
                request.custom_key_store_name,
                NAME_BYTES_MAX,
            )?,
            limit: PageLimit::parse(request.limit, 100, 1000)?,
            after,
        })
    }
}

impl Operation for DescribeCustomKeyStores {
    fn action(&self) -> Action {
        Action::DescribeCustomKeyStores
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        if let Some(id) = &self.id {
            id.describe(audit);
        }
        if let Some(name) = &self.name {
            audit.put("CustomKeyStoreName", name.as_str());
        }
        audit.put("Limit", &self.limit.get().to_string());
    }
}

impl ReadOperation for DescribeCustomKeyStores {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let mut stores = match self.id.as_ref().or(self.name.as_ref()) {
            Some(named) => vec![named.find(txn)?],
            None if txn.reads.has(Feature::KeyStores)? => txn.reads.key_stores_of(txn.account())?,
            None => Vec::new(),
        };
        if self.id.as_ref().zip(self.name.as_ref()).is_some_and(|(id, name)| id.id != name.id) {
            let rule = "CustomKeyStoreId and CustomKeyStoreName name different stores";
            return Err(KeyStoreRefusal::Parameters(rule).into());
        }
        stores.retain(|store| Some(&store.name) > self.after.as_ref());
        let truncated = stores.len() > self.limit.get();
        stores.truncate(self.limit.get());
        let last = stores.last().filter(|_| truncated);
        Ok(Response::DescribeCustomKeyStores(v1::DescribeCustomKeyStoresResponse {
            next_marker: last.map(|store| format!("{MARKER_PREFIX}{}", store.name)),
            custom_key_stores: stores.iter().map(|store| describe(txn, store)).collect(),
            truncated,
        }))
    }
}

fn describe(txn: &TxnBuilder<'_>, store: &KeyStore) -> v1::CustomKeyStoresListEntry {
    let kind = if store.is_kms() { Origin::ExternalKeyStore } else { Origin::AwsCloudHsm };
    v1::CustomKeyStoresListEntry {
        custom_key_store_id: store.id.to_string(),
        custom_key_store_name: store.name.to_string(),
        connection_state: if store.is_connected { "CONNECTED" } else { "DISCONNECTED" }.to_owned(),
        creation_date_ms: store.created_ms,
        custom_key_store_type: kind.name().to_owned(),
        hsm_key: store.default_secret.iter().map(|secret| secret.label.as_str()).collect(),
        objects: store.objects.iter().map(ObjectInUse::describe).collect(),
        key_count: txn.reads.unguarded_keys_in(store.id),
    }
}
