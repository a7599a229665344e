//! Where a question finds the audit log.

use std::collections::BTreeMap;
use std::error::Error;
use std::ops::Range;
use std::sync::Arc;

use conclave_archive::read::{Archive, ArchiveQuery, NewestLink};
use conclave_audit::archive::{ARCHIVE_TARGET, Link, SUMMARIES_NOTE};
use conclave_audit::index::{MORE_RESOURCES_MAX, ResourceName};
use conclave_client::Client;
use conclave_kms::audit_filter::Filter;
use conclave_proto::v1::{
    AuditHeadRequest, GetCallerIdentityRequest, ListAuditRequest, UnreadEntries,
};
use futures::future::BoxFuture;
use parking_lot::Mutex;

use crate::error::InspectError;

/// The cluster, and perhaps the archive with the entries that have left the nodes.
#[derive(Clone)]
pub struct AuditSource {
    /// Answers for the entries that the nodes keep.
    pub client: Client,
    /// The location, which only the first account may read.
    pub archive: Option<Arc<Archive>>,
    /// `Some` if the nodes search their archive for a further account. Has what they could not read,
    /// by the first index.
    unread: Option<Arc<Mutex<BTreeMap<u64, UnreadEntries>>>>,
}

/// Tells a reader of the archive which summary the cluster calls the newest.
pub struct ClusterCursor(pub Client);

/// A small account has few entries in each file, so an expiry leaves it many separate gaps.
const GAPS_SHOWN_MAX: usize = 5;

impl From<&Client> for AuditSource {
    fn from(client: &Client) -> Self {
        Self { client: client.clone(), archive: None, unread: None }
    }
}

impl AuditSource {
    /// The log with the archive in a location.
    pub fn with_archive(client: &Client, archive: Arc<Archive>) -> Self {
        Self { archive: Some(archive), ..client.into() }
    }

    /// The log of a further account, with the archive that the nodes search for it.
    pub fn through_nodes(client: &Client) -> Self {
        Self { unread: Some(Arc::default()), ..client.into() }
    }

    /// False if an answer names all older entries as missing.
    pub fn covers_archive(&self) -> bool {
        self.archive.is_some() || self.is_through_nodes()
    }

    /// The archived entries that the answers so far lack: the time of each gap's end, and a clause.
    pub fn gaps(&self) -> Vec<(u64, String)> {
        if let Some(archive) = &self.archive {
            return archive.gaps().iter().map(|gap| (gap.end_ms(), gap.to_string())).collect();
        }
        let unread = self.unread.iter().flat_map(|unread| unread.lock().clone().into_values());
        // One search may have found a part of what another has found as a whole.
        let mut reached = 0;
        let unread = unread.filter(|it| {
            let end = it.entries.unwrap_or_default().end;
            let is_new = end > reached;
            reached = reached.max(end);
            is_new
        });
        let mut gaps = Vec::from_iter(unread.map(|it| (it.end_ms, it.description)));
        let earlier = gaps.len().saturating_sub(GAPS_SHOWN_MAX);
        if let Some(end_ms) = gaps.drain(..earlier).map(|(end_ms, _)| end_ms).max() {
            gaps.insert(0, (end_ms, format!("{earlier} earlier ranges of entries were not read")));
        }
        gaps
    }

    pub(super) fn is_through_nodes(&self) -> bool {
        self.unread.is_some()
    }

    pub(super) fn note_unread(&self, entries: impl IntoIterator<Item = UnreadEntries>) {
        if let Some(unread) = &self.unread {
            let by_first = |it: UnreadEntries| (it.entries.unwrap_or_default().first, it);
            unread.lock().extend(entries.into_iter().map(by_first));
        }
    }

    /// A sentence if the answers so far rest on summaries.
    pub fn note(&self) -> Option<String> {
        self.archive.as_ref()?.has_used_summaries().then(|| SUMMARIES_NOTE.to_owned())
    }

    /// The conditions of `request`, as a node understands them, for the archived `entries`.
    pub(super) async fn to_query(
        &self,
        request: &ListAuditRequest,
        entries: Range<u64>,
    ) -> Result<ArchiveQuery, InspectError> {
        let mut request = request.clone();
        let surplus =
            request.more_resources.split_off(request.more_resources.len().min(MORE_RESOURCES_MAX));
        let mut filter = Filter::parse(&request).map_err(|error| InspectError::Invalid(error.0))?;
        if filter.depends_on_account() {
            let caller = self.client.get_caller_identity(GetCallerIdentityRequest {}).await?.value;
            if caller.further_accounts > 0 {
                filter.read_in(&caller.account, None);
            }
        }
        Arc::make_mut(&mut filter.query)
            .resources
            .extend(surplus.into_iter().map(ResourceName::Exact));
        Ok(ArchiveQuery {
            query: filter.query,
            entries,
            newest_first: request.newest_first,
            actions: &[],
            view: None,
        })
    }
}

impl NewestLink for ClusterCursor {
    fn fetch(&self) -> BoxFuture<'_, Result<Option<Link>, Box<dyn Error + Send + Sync>>> {
        Box::pin(async { Ok(fetch_newest_link(&self.0).await?) })
    }
}

async fn fetch_newest_link(client: &Client) -> Result<Option<Link>, InspectError> {
    let cursors = client.only_open().head(AuditHeadRequest::default()).await?.value.shipped;
    let cursor = cursors.into_iter().find(|cursor| cursor.target == ARCHIVE_TARGET).ok_or_else(|| {
        InspectError::Invalid("the nodes have no audit.archive_to; leave out --audit-archive and CONCLAVE_AUDIT_ARCHIVE".to_owned())
    })?;
    let links = Link::parse_all(&cursor.archive.unwrap_or_default().links);
    Ok(links.map_err(|_| InspectError::Protocol("the cursor of the archive is malformed"))?.pop())
}
