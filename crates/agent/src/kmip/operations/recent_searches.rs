//! The results of recent searches, so that a further page of Locate needs no further scan.
//!
//! A result counts only while the cluster reports the same version of the parent's stored keys. So
//! each page is authorized and audited, and is exactly what a new scan would give.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::kmip::objects::Attribute;

/// A client loads its keys with one or two searches. A result with 100,000 ids takes about 6 MB.
const SEARCHES_MAX: usize = 8;

/// The newest is first.
#[derive(Default)]
pub(in crate::kmip) struct RecentSearches(Mutex<VecDeque<Arc<SearchResult>>>);

pub(super) struct SearchResult {
    pub(super) filter: Vec<Attribute>,
    /// Empty if the cluster reports none, or if it has changed during the scan.
    pub(super) version: Vec<u8>,
    /// The matches, newest first.
    pub(super) ids: Vec<String>,
}

impl RecentSearches {
    pub(super) fn find(&self, filter: &[Attribute]) -> Option<Arc<SearchResult>> {
        self.0.lock().iter().find(|result| result.filter == filter).cloned()
    }

    pub(super) fn remember(&self, result: &Arc<SearchResult>) {
        let mut results = self.0.lock();
        results.retain(|earlier| earlier.filter != result.filter);
        if !result.version.is_empty() {
            results.push_front(Arc::clone(result));
            results.truncate(SEARCHES_MAX);
        }
    }
}
