//! A caller's read of the audit log, with the limits that keep callers fair.

use std::sync::Arc;

use conclave_kms::{Caller, Request as KmsRequest};
use conclave_proto::audit::ChainEntry;
use conclave_store::Revision;

use crate::audit::read::read_chain_entries;
use crate::error::RequestError;
use crate::execute::principal_queues::{PrincipalQueues, Turn};
use crate::hosted::HostedDomain;

/// The number of chain entries per disk read.
pub(crate) const PAGE_ENTRIES: u64 = 256;

/// Reads from the disk. A read may load a whole segment file.
pub(crate) static DISK_READS: PrincipalQueues =
    PrincipalQueues::new("reads of the audit log", 1, 64);

/// An authorized and audited listing or export.
pub(crate) struct AuditRead {
    pub(crate) hosted: Arc<HostedDomain>,
    pub(crate) caller: Caller,
    pub(crate) request: KmsRequest,
    pub(crate) revision: Revision,
    /// Counts the stream against the principal's limit.
    pub(crate) _turn: Turn,
}

impl AuditRead {
    /// Reads the entries `first..end`, in turn with the principal's other reads.
    pub(crate) async fn page(&self, first: u64, end: u64) -> Result<Vec<ChainEntry>, RequestError> {
        let _turn = DISK_READS.take_turn(&self.caller.principal).await?;
        read_chain_entries(&self.hosted, first, end).await
    }
}
