//! ListKeys: returns a page of the account's keys, with their details on request, after a ReadIndex.

use super::detailed_page::DetailedPage;
use crate::operations::prelude::*;

#[derive(Debug)]
pub(crate) struct ListKeys {
    limit: PageLimit,
    after: Option<KeyId>,
    detailed: Option<DetailedPage>,
}

impl ListKeys {
    pub(crate) fn parse(request: v1::ListKeysRequest) -> Result<Self, Refusal> {
        let after = match request.marker.as_str() {
            "" => None,
            marker => Some(KeyId::parse(marker).ok_or(Refusal::InvalidMarker)?),
        };
        let detailed = DetailedPage::parse(&request.details)?;
        Ok(Self { limit: PageLimit::parse(request.limit, 100, 1000)?, after, detailed })
    }
}

impl Operation for ListKeys {
    fn action(&self) -> Action {
        Action::ListKeys
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.put("Limit", &self.limit.get().to_string());
        if let Some(after) = self.after {
            audit.put("Marker", &after.to_string());
        }
        if let Some(detailed) = &self.detailed {
            detailed.describe(audit);
        }
    }
}

impl ReadOperation for ListKeys {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        if let Some(detailed) = &self.detailed {
            return detailed.read(txn, self.after, self.limit.get()).map(Response::ListKeys);
        }
        let (page, truncated) = txn.reads.unguarded_page_of_keys(self.after, self.limit.get());
        let ids: Vec<_> = page.iter().map(|record| KeyId::new(*record.id())).collect();
        let entry = |id: &KeyId| v1::KeyListEntry {
            key_id: id.to_string(),
            key_arn: txn.domain.key_arn(*id),
        };
        Ok(Response::ListKeys(v1::ListKeysResponse {
            keys: ids.iter().map(entry).collect(),
            next_marker: ids.last().filter(|_| truncated).map(KeyId::to_string),
            truncated,
            read_index: txn.reads.read_index(),
            ..Default::default()
        }))
    }
}
