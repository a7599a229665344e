//! A caller's read of the audit log, with the limits that keep callers fair.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_api::error::{RequestError, unavailable};
use conclave_audit::index::{Candidates, Query};
use conclave_crypto::with_wiped_stack;
use conclave_kms::audit_filter::Filter;
use conclave_kms::{Caller, Request as KmsRequest};
use conclave_proto::audit::ChainEntry;
use conclave_proto::v1::{ListAuditProgress, ListAuditResponse, UnreadEntries};
use conclave_store::Revision;
use tokio::sync::mpsc;

use crate::audit::index::host::IndexHost;
use crate::audit::read::read_chain_entries;
use crate::execute::principal_queues::{PrincipalQueues, Turn};
use crate::hosted::HostedDomain;

/// The number of chain entries per disk read.
pub(crate) const PAGE_ENTRIES: u64 = 256;

/// The time between two progress reports. A report also keeps the client's timeout from ending a
/// long search without results.
pub(super) const REPORT_INTERVAL: Duration = Duration::from_millis(250);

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
    pub(crate) async fn take_disk_turn(&self) -> Result<Turn, RequestError> {
        DISK_READS.take_turn(self.hosted.accounts.holder_of(&self.caller)).await
    }

    /// Reads the entries `first..end`, in turn with the principal's other reads.
    pub(crate) async fn page(&self, first: u64, end: u64) -> Result<Vec<ChainEntry>, RequestError> {
        let _turn = self.take_disk_turn().await?;
        read_chain_entries(&self.hosted, first, end).await
    }

    /// Asks the index for the next entries of `rest` that may match, in turn like [`Self::page`].
    pub(crate) async fn candidates(
        &self,
        query: &Arc<Query>,
        rest: Range<u64>,
        newest_first: bool,
    ) -> Result<Candidates, RequestError> {
        let turn = self.take_disk_turn().await?;
        let (hosted, query) = (Arc::clone(&self.hosted), Arc::clone(query));
        let look_up = move || {
            // Hold the turn until the lookup ends, even if the caller has given up.
            let (_held, host) = (turn, IndexHost::new(&hosted));
            with_wiped_stack(|| hosted.audit_index.candidates(&host, &query, rest, newest_first))
        };
        let candidates = tokio::task::spawn_blocking(look_up).await;
        candidates.map_err(|_| unavailable("reading the audit index ended unexpectedly"))
    }
}

/// The responses of a listing, up to its limit.
pub(super) struct ListSender<'a> {
    send: &'a mpsc::Sender<Result<ListAuditResponse, RequestError>>,
    wants_progress: bool,
    entries_left: u64,
    reported: Instant,
}

impl<'a> ListSender<'a> {
    pub(super) fn new(
        send: &'a mpsc::Sender<Result<ListAuditResponse, RequestError>>,
        filter: &Filter,
    ) -> Self {
        let Filter { wants_progress, limit, .. } = *filter;
        Self { send, wants_progress, entries_left: limit, reported: Instant::now() }
    }

    pub(super) fn is_full(&self) -> bool {
        self.entries_left == 0
    }

    pub(super) fn is_report_due(&self) -> bool {
        self.reported.elapsed() >= REPORT_INTERVAL
    }

    pub(super) async fn send_entry(
        &mut self,
        found: ListAuditResponse,
    ) -> Result<(), RequestError> {
        self.entries_left -= 1;
        self.send_response(found).await
    }

    pub(super) async fn report(
        &mut self,
        progress: ListAuditProgress,
        unread: Vec<UnreadEntries>,
    ) -> Result<(), RequestError> {
        self.reported = Instant::now();
        if !self.wants_progress {
            return Ok(());
        }
        self.send_response(ListAuditResponse {
            progress: Some(progress),
            unread,
            ..Default::default()
        })
        .await
    }

    async fn send_response(&self, response: ListAuditResponse) -> Result<(), RequestError> {
        self.send.send(Ok(response)).await.map_err(|_| unavailable("the reader has disconnected"))
    }
}
