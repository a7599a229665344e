//! ListStoredKeys: returns a page of the stored keys that pass the filters, after a ReadIndex.

use conclave_audit::parameters::{STORED_KEY_ID, STORED_KEY_NAME};
use conclave_proto::record::{StoredKeyAttribute, StoredKeyState, StoredKeyType};

use super::common::find_parent;
use crate::model::refusal::bounds::check_len;
use crate::model::stored_key::{StoredKeyId, StoredKeyRecord};
use crate::operations::prelude::*;
use crate::params::stored_key::{
    StoredKeyName, StoredKeyRef, check_type_fields, parse_attribute, parse_parent, parse_state,
};

/// The limits on the records that one page decrypts while other requests wait. The second also
/// bounds the response.
const SCANNED_KEYS_MAX: usize = 1_000;
const SCANNED_BYTES_MAX: usize = 1 << 20;
/// Each of these filters is compared with each attribute of a page.
const ATTRIBUTE_FILTERS_MAX: usize = 64;

#[derive(Debug)]
pub(crate) struct ListStoredKeys {
    parent: KeyRef,
    filter: StoredKeyFilter,
    include_attributes: bool,
    limit: PageLimit,
    after: Option<StoredKeyId>,
}

/// An empty field matches every stored key.
#[derive(Debug)]
struct StoredKeyFilter {
    /// An id or an external id. Any other text names nothing.
    id: Option<String>,
    name: StoredKeyName,
    value_type: StoredKeyType,
    state: Option<StoredKeyState>,
    attributes: Vec<StoredKeyAttribute>,
    include_destroyed: bool,
}

#[derive(Default)]
struct StoredKeyPage {
    found: Vec<StoredKeyRecord>,
    /// The last examined stored key, if more follow.
    next: Option<StoredKeyId>,
}

impl ListStoredKeys {
    pub(crate) fn parse(request: v1::ListStoredKeysRequest) -> Result<Self, Refusal> {
        check_len("attributes", request.attributes.len(), 0, ATTRIBUTE_FILTERS_MAX, "")?;
        let attributes = request.attributes.into_iter().map(parse_attribute);
        let id = Some(request.stored_key_id).filter(|id| !id.is_empty());
        let filter = StoredKeyFilter {
            id,
            name: StoredKeyName::parse(request.name)?,
            value_type: request.r#type.unwrap_or_default(),
            state: parse_state(request.state)?,
            attributes: attributes.collect::<Result<_, _>>()?,
            include_destroyed: request.include_destroyed,
        };
        check_type_fields(&filter.value_type)?;
        let after = match request.marker.as_str() {
            "" => None,
            marker => Some(StoredKeyId::parse(marker).ok_or(Refusal::InvalidMarker)?),
        };
        Ok(Self {
            parent: parse_parent(&request.key_id)?,
            filter,
            include_attributes: request.include_attributes,
            limit: PageLimit::parse(request.limit, 100, SCANNED_KEYS_MAX as u32)?,
            after,
        })
    }

    /// An id or a held name leads to its stored key without a scan.
    fn read_page(&self, txn: &mut TxnBuilder<'_>, parent: KeyId) -> Result<StoredKeyPage, Abort> {
        let name = self.filter.name.as_str();
        let single = match &self.filter.id {
            Some(id) => txn.reads.stored_key_known_as(parent, id)?,
            None if name.is_empty() || self.filter.include_destroyed => {
                return Ok(self.scan(txn, parent)?);
            }
            None => txn.reads.holder_of_name(parent, name)?,
        };
        let single = single.filter(|it| self.filter.matches(it));
        Ok(StoredKeyPage { found: Vec::from_iter(single), next: None })
    }

    fn scan(&self, txn: &TxnBuilder<'_>, parent: KeyId) -> Result<StoredKeyPage, DecideError> {
        let ids = txn.reads.unguarded_stored_keys(parent, self.after, SCANNED_KEYS_MAX + 1);
        let mut page = StoredKeyPage::default();
        let mut bytes = 0;
        for (scanned, id) in ids.iter().enumerate() {
            if page.found.len() == self.limit.get()
                || scanned == SCANNED_KEYS_MAX
                || bytes >= SCANNED_BYTES_MAX
            {
                page.next = ids[..scanned].last().copied();
                break;
            }
            let Some(stored) = txn.reads.unguarded_stored_key(*id)? else { continue };
            bytes += stored.ciphertext.len() + stored.attributes.bytes();
            page.found.extend(Some(stored).filter(|it| self.filter.matches(it)));
        }
        Ok(page)
    }
}

impl Operation for ListStoredKeys {
    fn action(&self) -> Action {
        Action::ListStoredKeys
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key(&self.parent);
        audit.put_non_empty(STORED_KEY_NAME, self.filter.name.as_str());
        if let Some(id) = &self.filter.id {
            audit.put(STORED_KEY_ID, &StoredKeyRef::parse(id).to_string());
        }
        if let Some(after) = self.after {
            audit.put("Marker", &after.to_string());
        }
    }
}

impl ReadOperation for ListStoredKeys {
    /// Works in every state of the parent. An empty answer would make a client create a new key.
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let parent = find_parent(txn, &self.parent)?;
        let StoredKeyPage { found, next } = self.read_page(txn, parent.id)?;
        let mut stored_keys = Vec::with_capacity(found.len());
        for stored in &found {
            let deletion_date_ms = txn.stored_key_deletion_ms(parent.account, stored)?.unwrap_or(0);
            let last_read_ms = txn.reads.unguarded_last_read_ms(stored.id).unwrap_or(0);
            stored_keys.push(v1::StoredKeyMetadata {
                deletion_date_ms,
                last_read_ms,
                ..stored.to_metadata()
            });
        }
        if !self.include_attributes {
            stored_keys.iter_mut().for_each(|listed| listed.attributes.clear());
        }
        Ok(Response::ListStoredKeys(v1::ListStoredKeysResponse {
            key_id: txn.key_arn(&parent),
            stored_keys,
            next_marker: next.map(|id| id.to_string()),
            truncated: next.is_some(),
            version: txn.reads.unguarded_stored_keys_version(parent.id),
        }))
    }
}

impl StoredKeyFilter {
    fn matches(&self, stored: &StoredKeyRecord) -> bool {
        let StoredKeyType { kind, algorithm, bits, format } = &self.value_type;
        let own = &stored.value_type;
        (self.include_destroyed || !stored.is_destroyed())
            && (self.name.as_str().is_empty() || self.name.as_str() == stored.name)
            && self.state.is_none_or(|state| state == stored.state)
            && (*kind == 0 || *kind == own.kind)
            && (algorithm.is_empty() || *algorithm == own.algorithm)
            && (*bits == 0 || *bits == own.bits)
            && (format.is_empty() || *format == own.format)
            && self.attributes.iter().all(|wanted| stored.attributes.contains(wanted))
    }
}
