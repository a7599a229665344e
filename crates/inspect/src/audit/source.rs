//! Where a question finds the audit log.

use std::ops::Range;
use std::sync::Arc;

use conclave_audit::archive::SUMMARIES_NOTE;
use conclave_audit::index::{MORE_RESOURCES_MAX, ResourceName};
use conclave_client::Client;
use conclave_kms::audit_filter::Filter;
use conclave_proto::v1::{GetCallerIdentityRequest, ListAuditRequest};

use super::archive::{Archive, ArchiveQuery};
use crate::error::InspectError;

/// The cluster, and perhaps the archive with the entries that have left the nodes.
#[derive(Clone)]
pub struct AuditSource {
    /// Answers for the entries that the nodes keep.
    pub client: Client,
    /// `None`: an answer names the older entries as missing.
    pub archive: Option<Arc<Archive>>,
}

impl From<&Client> for AuditSource {
    fn from(client: &Client) -> Self {
        Self { client: client.clone(), archive: None }
    }
}

impl AuditSource {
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
        })
    }
}
