//! Reads the account's keys with their details, a page at a time.

use std::sync::Arc;

use conclave_client::Client;
use conclave_kms::Action;
use conclave_policy::{Policy, PolicyKind};
use conclave_proto::v1::{KeyDetails, ListKeysRequest, ListKeysResponse};

use crate::calls::retry_throttled;
use crate::error::InspectError;

/// The largest page size that the service accepts.
const PAGE_MAX: usize = 1000;

/// A walk over the keys, in the order of their ids. Each page is one call with one audit entry.
pub struct KeyPages {
    details: Vec<String>,
    /// `None` after the last page.
    marker: Option<String>,
    keys_left: usize,
}

impl KeyPages {
    /// Asks for the answers of `operations` about the first `keys_max` keys.
    pub fn new(operations: &[Action], keys_max: usize) -> Self {
        let details = operations.iter().map(|it| it.name().to_owned()).collect();
        Self { details, marker: Some(String::new()), keys_left: keys_max }
    }

    /// The page of an older node has no details, so its keys need single calls.
    pub async fn read_next(
        &mut self,
        client: &Client,
    ) -> Result<Option<ListKeysResponse>, InspectError> {
        let Some(marker) = self.marker.clone().filter(|_| self.keys_left > 0) else {
            return Ok(None);
        };
        let limit = i32::try_from(self.keys_left.min(PAGE_MAX)).ok();
        let request = ListKeysRequest { limit, marker, details: self.details.clone() };
        let mut page = retry_throttled(client, || client.list_keys(request.clone())).await?.value;
        if !page.details.is_empty() && page.details.len() != page.keys.len() {
            return Err(InspectError::Protocol("the details do not match the listed keys"));
        }
        self.marker = page.next_marker.take();
        self.keys_left = self.keys_left.saturating_sub(page.keys.len());
        Ok(Some(page))
    }

    /// Whether keys follow the pages so far.
    pub fn has_more(&self) -> bool {
        self.marker.is_some()
    }
}

/// A policy of a page, parsed once for all its keys.
pub(crate) struct ListedPolicy {
    pub(crate) text: String,
    pub(crate) policy: Arc<Policy>,
}

impl ListedPolicy {
    pub(crate) fn parse_all(texts: Vec<String>) -> Result<Vec<Self>, InspectError> {
        let parse = |text: String| match Policy::parse(&text, PolicyKind::Key) {
            Ok(policy) => Ok(Self { text, policy: Arc::new(policy) }),
            Err(_) => Err(InspectError::Protocol("a key policy is invalid")),
        };
        texts.into_iter().map(parse).collect()
    }

    /// Returns `None` if the caller may not read the key's policy.
    pub(crate) fn find<'a>(
        all: &'a [Self],
        key: &KeyDetails,
    ) -> Result<Option<&'a Self>, InspectError> {
        let Some(index) = key.policy_index else { return Ok(None) };
        all.get(index as usize).map(Some).ok_or(InspectError::Protocol("a key policy is missing"))
    }
}
