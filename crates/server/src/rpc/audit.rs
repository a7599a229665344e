//! The `Audit` service: listing, exporting, archiving, and the public head.
//!
//! The audit log is a hash chain over encrypted entries, and the *head* is the size and the last
//! hash of the chain. A listing returns decrypted entries that match a filter. An export returns
//! the entries from an index on, and ends with a *checkpoint*: a signed statement of the head.
//!
//! A listing or export is authorized and audited before the first entry is sent. Every client of
//! the cluster may read the head, even at a sealed node, which has no keys.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use conclave_audit::{Checkpoint, Origin};
use conclave_kms::{AdminAction, Caller, ReadAudit, Request as KmsRequest};
use conclave_proto::audit::{ChainEntry, Entry, Outcome};
use conclave_proto::record::PublicKeys;
use conclave_proto::v1::audit_server::Audit;
use conclave_proto::v1::export_audit_response::Item;
use conclave_proto::v1::{
    ArchiveAuditRequest, ArchiveAuditResponse, AuditHeadRequest, AuditHeadResponse,
    ExportAuditRequest, ExportAuditResponse, ExportHeader, ListAuditRequest, ListAuditResponse,
};
use conclave_store::{Kind, Revision};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt};
use tonic::{Request, Response, Status};

use crate::admin::archive_audit::archive_audit;
use crate::admin::procedure::AdminProcedure;
use crate::error::{RequestError, invalid, unavailable};
use crate::execute::caller::{CallMeta, caller_of};
use crate::execute::decide::would_succeed;
use crate::execute::principal_queues::{PrincipalQueues, Turn};
use crate::execute::request::commit_request;
use crate::hosted::HostedDomain;
use crate::hosted::audit_log::{
    audit_hash_at, audit_read_failed, decrypt_entry, export_entry, read_chain_entries,
};
use crate::node::Node;
use crate::rpc::metadata::{client_of, connection_of, put_revision};

/// The number of chain entries per disk read.
const PAGE_ENTRIES: u64 = 256;
/// The time between two checkpoints or heartbeats of an export that follows the log.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(500);
/// The buffer for a slow reader.
const BUFFERED_RESPONSES_MAX: usize = 256;

/// Open listings and exports. An unread stream keeps a page and the buffer in memory.
static STREAMS: PrincipalQueues = PrincipalQueues::new("open audit listings or exports", 16, 0);
/// Reads from the disk. A read may load a whole segment file.
static DISK_READS: PrincipalQueues = PrincipalQueues::new("reads of the audit log", 1, 64);

pub(crate) struct AuditApi(pub(crate) Arc<Node>);

type ResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// An authorized and audited listing or export.
struct AuditRead {
    hosted: Arc<HostedDomain>,
    caller: Caller,
    request: KmsRequest,
    revision: Revision,
    /// Counts the stream against the principal's limit.
    _turn: Turn,
}

impl AuditRead {
    /// Reads the entries `first..end`, in turn with the principal's other reads.
    async fn page(&self, first: u64, end: u64) -> Result<Vec<ChainEntry>, RequestError> {
        let _turn = DISK_READS.take_turn(&self.caller.principal).await?;
        read_chain_entries(&self.hosted, first, end).await
    }

    /// Runs `produce` in a task, which ends as soon as the reader goes away.
    fn respond<T: Send + 'static, F: Future<Output = Result<(), Status>> + Send + 'static>(
        self,
        produce: impl FnOnce(Arc<Self>, mpsc::Sender<Result<T, Status>>) -> F,
    ) -> Response<ResponseStream<T>> {
        let (domain, revision, read) = (self.hosted.domain_name(), self.revision, Arc::new(self));
        let (send, receive) = mpsc::channel(BUFFERED_RESPONSES_MAX);
        let producing = produce(Arc::clone(&read), send.clone());
        tokio::spawn(async move {
            tokio::select! {
                () = send.closed() => {}
                produced = producing => if let Err(status) = produced {
                    let _ = send.send(Err(status)).await;
                }
            }
        });
        // The buffer outlives the task, so the stream keeps the turn too.
        let items = ReceiverStream::new(receive).map(move |item| {
            let _held = &read;
            item
        });
        let mut response = Response::new(Box::pin(items) as ResponseStream<T>);
        put_revision(response.metadata_mut(), &domain, revision);
        response
    }
}

impl AuditApi {
    /// Authorizes and audits a read, then waits until all earlier commits are applied here.
    async fn authorize_read<T>(
        &self,
        request: &Request<T>,
        export: bool,
        parameters: Vec<(String, String)>,
    ) -> Result<AuditRead, Status> {
        let meta = CallMeta::parse(request.metadata())?;
        let connection = client_of(request)?;
        let hosted = self.0.require_quorum()?;
        let _request_guard = self.0.gate.enter()?;
        let reading = KmsRequest::from(ReadAudit { export, parameters });
        let caller = caller_of(&connection, &meta);
        let turn = STREAMS.take_turn(&caller.principal).await?;
        let outcome =
            commit_request(&hosted, &self.0.request_counters, &caller, meta.age, &reading, None)
                .await?;
        let (_, revision) = outcome.into_response(&hosted.domain_name())?;
        let deadline = std::time::Instant::now() + Duration::from_secs(8);
        hosted
            .replica
            .wait_applied(revision.log_index.0, deadline)
            .await
            .map_err(|_| unavailable("this node lags behind the quorum; retry"))?;
        Ok(AuditRead { hosted, caller, request: reading, revision, _turn: turn })
    }
}

#[tonic::async_trait]
impl Audit for AuditApi {
    type ListStream = ResponseStream<ListAuditResponse>;
    type ExportStream = ResponseStream<ExportAuditResponse>;

    async fn list(
        &self,
        request: Request<ListAuditRequest>,
    ) -> Result<Response<Self::ListStream>, Status> {
        let filter = Filter::parse(request.get_ref())?;
        let read = self.authorize_read(&request, false, filter.parameters()).await?;
        Ok(read.respond(|read, send| async move { stream_list(&read, &filter, &send).await }))
    }

    async fn export(
        &self,
        request: Request<ExportAuditRequest>,
    ) -> Result<Response<Self::ExportStream>, Status> {
        let export = *request.get_ref();
        let mut parameters = vec![("first".to_owned(), export.first.to_string())];
        parameters.extend(export.follow.then(|| ("follow".to_owned(), true.to_string())));
        let read = self.authorize_read(&request, true, parameters).await?;
        let node = Arc::clone(&self.0);
        Ok(read
            .respond(|read, send| async move { stream_export(&read, &node, export, &send).await }))
    }

    async fn archive(
        &self,
        request: Request<ArchiveAuditRequest>,
    ) -> Result<Response<ArchiveAuditResponse>, Status> {
        let caller = caller_of(&client_of(&request)?, &CallMeta::of_any_age(request.metadata())?);
        let hosted = self.0.require_quorum()?;
        let procedure = AdminProcedure::new(&self.0, &hosted, &caller, AdminAction::ArchiveAudit);
        Ok(Response::new(archive_audit(&procedure, request.get_ref()).await?))
    }

    async fn head(
        &self,
        request: Request<AuditHeadRequest>,
    ) -> Result<Response<AuditHeadResponse>, Status> {
        let hosted = self.0.require_hosted()?;
        let connection = connection_of(&request)?;
        let request = request.get_ref();
        let head = hosted.replica.view().state().head().clone();
        let keys: PublicKeys = hosted.public_record(Kind::PublicKeys).unwrap_or_default();
        let (size, hash) = if request.at_size && request.size < head.size {
            let _turn = DISK_READS.take_turn(connection.identity.name()).await?;
            (request.size, audit_hash_at(&hosted, request.size).await?)
        } else if request.at_size && request.size > head.size {
            return Err(
                unavailable(format!("the log has {} entries here so far", head.size)).into()
            );
        } else {
            (head.size, head.hash.to_vec())
        };
        Ok(Response::new(AuditHeadResponse {
            node: self.0.name.clone(),
            size,
            hash,
            audit_verifier_key: keys.audit_verifier,
            first: hosted.audit_start()?.head.size,
            shipped: hosted.shipping_cursors(self.0.config.audit.target_names())?,
        }))
    }
}

/// Sends the entries from `first` on, and a checkpoint. With `follow`, sends later entries and
/// checkpoints until the reader goes away or loses the permission.
async fn stream_export(
    read: &AuditRead,
    node: &Node,
    ExportAuditRequest { first, follow }: ExportAuditRequest,
    send: &mpsc::Sender<Result<ExportAuditResponse, Status>>,
) -> Result<(), Status> {
    let hosted = &read.hosted;
    let origin = Origin::new(node.cluster.as_ref(), &hosted.domain_name());
    let origin = origin.map_err(audit_read_failed)?;
    let header = export_header(read, &origin, first).await?;
    let mut next = header.first;
    let mut checkpoint = current_checkpoint(hosted, &origin);
    send_item(send, Some(Item::Header(header))).await?;
    loop {
        while next < checkpoint.size {
            let end = checkpoint.size.min(next + PAGE_ENTRIES);
            for chain_entry in read.page(next, end).await? {
                send_item(send, Some(Item::Entry(export_entry(hosted, &chain_entry)?))).await?;
            }
            next = end;
        }
        let note =
            hosted.with_keyring(|keyring| Some(checkpoint.sign(&keyring?.audit_signing_key())));
        let note = note.ok_or_else(|| unavailable("this node was sealed meanwhile"))?;
        send_item(send, Some(Item::Checkpoint(note))).await?;
        if !follow {
            return Ok(());
        }
        while next == checkpoint.size {
            tokio::time::sleep(FOLLOW_INTERVAL).await;
            // The records are now at least as new as the checkpoint, so the reader gets no entry
            // that follows the loss of the permission. The reader's next call is denied and audited.
            checkpoint = current_checkpoint(hosted, &origin);
            if node.not_ready_reason().is_some()
                || !would_succeed(hosted, &read.caller, &read.request)?
            {
                return Err(unavailable("this export cannot continue; call again").into());
            }
            send_item(send, None).await?;
        }
    }
}

/// The header of an export from entry `first` on, or from the oldest kept entry if `first` is 0.
async fn export_header(
    read: &AuditRead,
    origin: &Origin,
    first: u64,
) -> Result<ExportHeader, RequestError> {
    let hosted = &read.hosted;
    let (start, size) = (hosted.audit_start()?.head, hosted.replica.view().state().head().size);
    if first > size {
        return Err(invalid(format!("the log has {size} entries; export from one of them")));
    }
    let first = if first == 0 { start.size } else { first };
    let frontier = start.frontier().iter().filter(|_| first == start.size);
    let keys: PublicKeys = hosted.public_record(Kind::PublicKeys).unwrap_or_default();
    let _turn = DISK_READS.take_turn(&read.caller.principal).await?;
    Ok(ExportHeader {
        origin: origin.as_str().to_owned(),
        domain_id: hosted.domain_id().0.to_vec(),
        audit_verifier_key: keys.audit_verifier,
        first,
        previous_hash: audit_hash_at(hosted, first).await?,
        frontier: frontier.map(|node| node.to_vec()).collect(),
        account: hosted.info().map(|info| info.account.clone()).unwrap_or_default(),
    })
}

fn current_checkpoint(hosted: &HostedDomain, origin: &Origin) -> Checkpoint {
    let view = hosted.replica.view();
    Checkpoint::of(origin.clone(), view.state().head(), view.state().time().0)
}

async fn send_item(
    send: &mpsc::Sender<Result<ExportAuditResponse, Status>>,
    item: Option<Item>,
) -> Result<(), Status> {
    let sent = send.send(Ok(ExportAuditResponse { item })).await;
    sent.map_err(|_| Status::cancelled("the reader has disconnected"))
}

async fn stream_list(
    read: &AuditRead,
    filter: &Filter,
    send: &mpsc::Sender<Result<ListAuditResponse, Status>>,
) -> Result<(), Status> {
    let hosted = &read.hosted;
    let first = filter.first.max(hosted.audit_start()?.head.size);
    let size = hosted.replica.view().state().head().size;
    let mut left = filter.limit;
    let (mut low, mut high) = (first.min(size), size);
    while low < high && left > 0 {
        let (from, to) = if filter.newest_first {
            (low.max(high.saturating_sub(PAGE_ENTRIES)), high)
        } else {
            (low, high.min(low + PAGE_ENTRIES))
        };
        let mut entries = read.page(from, to).await?;
        if filter.newest_first {
            entries.reverse();
            high = from;
        } else {
            low = to;
        }
        for chain_entry in entries {
            let entry = decrypt_entry(hosted, &chain_entry)?.entry;
            if !filter.matches(chain_entry.time_ms, &entry) {
                continue;
            }
            let found = ListAuditResponse {
                index: chain_entry.index,
                time_ms: chain_entry.time_ms,
                log_index: chain_entry.log_index,
                position: chain_entry.position,
                entry: Some(entry),
            };
            if send.send(Ok(found)).await.is_err() {
                return Ok(());
            }
            left -= 1;
            if left == 0 {
                return Ok(());
            }
        }
    }
    Ok(())
}

/// The validated parameters of a listing.
struct Filter {
    first: u64,
    limit: u64,
    principal: String,
    action: String,
    resource: String,
    request_id: String,
    outcome: Option<Outcome>,
    since_ms: u64,
    until_ms: u64,
    newest_first: bool,
    emergency: bool,
}

/// Longest filter value, bytes.
const FILTER_LEN_MAX: usize = 2_048;

impl Filter {
    fn parse(request: &ListAuditRequest) -> Result<Self, Status> {
        let texts = [&request.principal, &request.action, &request.resource, &request.request_id];
        if texts.iter().any(|text| text.len() > FILTER_LEN_MAX) {
            return Err(invalid("a filter has at most 2048 bytes").into());
        }
        let outcome = match request.outcome.as_str() {
            "" => None,
            "success" => Some(Outcome::Success),
            "denied" => Some(Outcome::Denied),
            "refused" => Some(Outcome::Refused),
            _ => return Err(invalid("outcome is success, denied or refused").into()),
        };
        Ok(Self {
            first: request.first,
            limit: if request.limit == 0 { u64::MAX } else { request.limit },
            principal: request.principal.clone(),
            action: request.action.clone(),
            resource: request.resource.clone(),
            request_id: request.request_id.clone(),
            outcome,
            since_ms: request.since_ms,
            until_ms: if request.until_ms == 0 { u64::MAX } else { request.until_ms },
            newest_first: request.newest_first,
            emergency: request.emergency,
        })
    }

    fn parameters(&self) -> Vec<(String, String)> {
        [
            ("principal", &self.principal),
            ("action", &self.action),
            ("resource", &self.resource),
            ("requestId", &self.request_id),
        ]
        .into_iter()
        .filter(|(_, value)| !value.is_empty())
        .map(|(name, value)| (name.to_owned(), value.clone()))
        .collect()
    }

    fn matches(&self, time_ms: u64, entry: &Entry) -> bool {
        let is = |wanted: &str, found: &str| wanted.is_empty() || wanted == found;
        let is_emergency = !entry.temporary_roles.is_empty() || entry.action == "RequestRole";
        // The checks have the key behind an alias, also for a denial. A key id stands for its ARN.
        let checked = entry.checks.iter().map(|check| &check.resource);
        let is_wanted = |found: &String| {
            found
                .strip_suffix(&self.resource)
                .is_some_and(|rest| rest.is_empty() || rest.ends_with(":key/"))
        };
        is(&self.principal, &entry.principal)
            && is(&self.action, &entry.action)
            && is(&self.request_id, &entry.request_id)
            && (self.resource.is_empty() || entry.resources.iter().chain(checked).any(is_wanted))
            && self.outcome.is_none_or(|outcome| outcome == entry.outcome())
            && (!self.emergency || is_emergency)
            && (self.since_ms..=self.until_ms).contains(&time_ms)
    }
}

/// For the fuzzer.
pub(crate) fn is_valid_audit_filter(request: &ListAuditRequest) -> bool {
    Filter::parse(request).is_ok()
}

#[cfg(test)]
mod tests {
    use conclave_proto::audit::Pair;

    use super::*;

    #[test]
    fn the_emergency_filter_finds_temporary_roles_and_their_requests() {
        let filter =
            Filter::parse(&ListAuditRequest { emergency: true, ..Default::default() }).unwrap();
        let found = [("Decrypt", 0), ("Decrypt", 1), ("RequestRole", 0)].map(|(action, roles)| {
            let temporary_roles = vec![Pair::default(); roles];
            filter.matches(0, &Entry { action: action.into(), temporary_roles, ..Entry::default() })
        });
        assert_eq!(found, [false, true, true]);
    }
}
