//! ListAliases: returns a page of aliases, after a ReadIndex.

use conclave_store::{Kind, RecordId};

use crate::model::records::AliasRecord;
use crate::operations::prelude::*;
use crate::params::{parse_record_marker, record_marker};

#[derive(Debug)]
pub(crate) struct ListAliases {
    /// `None` lists the aliases of all keys of the account.
    key: Option<KeyRef>,
    limit: PageLimit,
    after: Option<RecordId>,
}

impl ListAliases {
    pub(crate) fn parse(request: v1::ListAliasesRequest) -> Result<Self, Refusal> {
        let after = parse_record_marker(Kind::Alias, &request.marker)?;
        let key = match request.key_id.as_str() {
            "" => None,
            key => Some(KeyRef::parse_id(key)?),
        };
        Ok(Self { key, limit: PageLimit::parse(request.limit, 50, 100)?, after })
    }
}

impl Operation for ListAliases {
    fn action(&self) -> Action {
        Action::ListAliases
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        if let Some(key) = &self.key {
            // As in AWS KMS, the key is only a filter, and the key policy has no say.
            audit.add_resource(key.arn(audit.domain));
        }
        audit.put("Limit", &self.limit.get().to_string());
    }
}

impl ReadOperation for ListAliases {
    /// The order is by record id and not alphabetical: the store knows only the id, which is a MAC
    /// of the name.
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let (limit, after) = (self.limit.get(), self.after.as_ref());
        let (page, truncated) = match &self.key {
            None => txn.reads.unguarded_page_in_account(Kind::Alias, after, limit)?,
            Some(key) => {
                let key = txn.resolve_key(key)?;
                txn.reads.unguarded_page_of_aliases(key.id, after, limit)
            }
        };
        let mut aliases = Vec::with_capacity(page.len());
        for record in &page {
            aliases.push(list_entry(&*txn.reads.unguarded_alias(*record)?, txn.domain));
        }
        let last = page.last().filter(|_| truncated);
        Ok(Response::ListAliases(v1::ListAliasesResponse {
            aliases,
            next_marker: last.map(record_marker),
            truncated,
            read_index: txn.reads.read_index(),
        }))
    }
}

fn list_entry(alias: &AliasRecord, domain: &DomainInfo) -> v1::AliasListEntry {
    v1::AliasListEntry {
        alias_name: alias.name.clone(),
        alias_arn: domain.stored_alias_arn(&alias.name),
        target_key_id: alias.key.to_string(),
        creation_date_ms: alias.created_ms,
        // Creation counts as the first update.
        last_updated_date_ms: alias.updated_ms.max(alias.created_ms),
    }
}
