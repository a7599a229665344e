//! The `Audit` service: listing, exporting, and the public head.
//!
//! The audit log is a hash chain over encrypted entries, and the *head* is the size and the last
//! hash of the chain. A listing returns decrypted entries that match a filter. An export returns
//! all entries from an index on, and ends with a *checkpoint*: a signed statement of the head.
//!
//! A listing or export is authorized and audited before the first entry is sent. Every client of
//! the cluster may read the head, even at a sealed node, which has no keys.

use std::pin::Pin;
use std::sync::Arc;

use conclave_audit::{Checkpoint, Head, Origin};
use conclave_kms::{ReadAudit, Request as KmsRequest};
use conclave_proto::audit::{ChainEntry, Entry, Outcome};
use conclave_proto::record::PublicKeys;
use conclave_proto::v1::audit_server::Audit;
use conclave_proto::v1::export_audit_response::Item;
use conclave_proto::v1::{
    AuditHeadRequest, AuditHeadResponse, ExportAuditRequest, ExportAuditResponse, ExportHeader,
    ExportedEntry, ListAuditRequest, ListAuditResponse,
};
use conclave_store::{Kind, Revision};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt};
use tonic::{Request, Response, Status};

use crate::error::{RequestError, invalid, unavailable};
use crate::execute::caller::{CallMeta, caller_of};
use crate::execute::principal_queues::{PrincipalQueues, Turn};
use crate::execute::request::commit_request;
use crate::hosted::HostedDomain;
use crate::hosted::audit_log::{audit_hash_at, read_chain_entries};
use crate::node::Node;
use crate::rpc::metadata::{client_of, connection_of, put_revision};

/// The number of chain entries per disk read.
const PAGE_ENTRIES: u64 = 256;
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
    principal: String,
    revision: Revision,
    /// Counts the stream against the principal's limit.
    _turn: Turn,
}

impl AuditRead {
    /// Reads the entries `first..end`, in turn with the principal's other reads.
    async fn page(&self, first: u64, end: u64) -> Result<Vec<ChainEntry>, RequestError> {
        let _turn = DISK_READS.take_turn(&self.principal).await?;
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
        let deadline = std::time::Instant::now() + std::time::Duration::from_secs(8);
        hosted
            .replica
            .wait_applied(revision.log_index.0, deadline)
            .await
            .map_err(|_| unavailable("this node lags behind the quorum; retry"))?;
        Ok(AuditRead { hosted, principal: caller.principal, revision, _turn: turn })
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
        let first = request.get_ref().first;
        let parameters = vec![("first".to_owned(), first.to_string())];
        let read = self.authorize_read(&request, true, parameters).await?;
        let (head, time_ms) = {
            let view = read.hosted.replica.view();
            (view.state().head().clone(), view.state().time().0)
        };
        if first > head.size {
            return Err(invalid(format!(
                "the log has {} entries; export from one of them",
                head.size
            ))
            .into());
        }
        let cluster = self.0.cluster.to_string();
        Ok(read.respond(|read, send| async move {
            stream_export(&read, &cluster, first, &head, time_ms, &send).await
        }))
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
        }))
    }
}

async fn stream_export(
    read: &AuditRead,
    cluster: &str,
    first: u64,
    head: &Head,
    time_ms: u64,
    send: &mpsc::Sender<Result<ExportAuditResponse, Status>>,
) -> Result<(), Status> {
    let hosted = &read.hosted;
    let keys: PublicKeys = hosted.public_record(Kind::PublicKeys).unwrap_or_default();
    let origin = Origin::new(cluster, &hosted.domain_name()).map_err(audit_read_failed)?;
    let header = ExportHeader {
        origin: origin.as_str().to_owned(),
        domain_id: hosted.domain_id().0.to_vec(),
        audit_verifier_key: keys.audit_verifier,
    };
    if !send_item(send, Item::Header(header)).await {
        return Ok(());
    }
    let mut next = first;
    while next < head.size {
        let end = head.size.min(next + PAGE_ENTRIES);
        for chain_entry in read.page(next, end).await? {
            if !send_item(send, Item::Entry(export_entry(hosted, &chain_entry)?)).await {
                return Ok(());
            }
        }
        next = end;
    }
    let note = hosted.with_keyring(|keyring| {
        let keyring = keyring.ok_or_else(|| unavailable("this node was sealed meanwhile"))?;
        Ok::<_, Status>(Checkpoint::of(origin, head, time_ms).sign(&keyring.audit_signing_key()))
    })?;
    send_item(send, Item::Checkpoint(note)).await;
    Ok(())
}

/// Returns false if the reader has disconnected.
async fn send_item(send: &mpsc::Sender<Result<ExportAuditResponse, Status>>, item: Item) -> bool {
    send.send(Ok(ExportAuditResponse { item: Some(item) })).await.is_ok()
}

fn export_entry(hosted: &HostedDomain, chain_entry: &ChainEntry) -> Result<ExportedEntry, Status> {
    let encrypted = chain_entry
        .entry
        .as_ref()
        .ok_or_else(|| audit_read_failed("a chain entry has no audit entry"))?;
    let decrypted = decrypt_entry(hosted, encrypted)?;
    Ok(ExportedEntry {
        index: chain_entry.index,
        time_ms: chain_entry.time_ms,
        session: chain_entry.session,
        sequence: chain_entry.sequence,
        log_index: chain_entry.log_index,
        position: chain_entry.position,
        key: encrypted.key,
        salt: decrypted.salt.to_vec(),
        entry: conclave_audit::encode_entry(&decrypted.entry),
        ciphertext_sha256: conclave_crypto::sha256(&[&encrypted.ciphertext]).to_vec(),
        hash: chain_entry.hash.clone(),
    })
}

fn decrypt_entry(
    hosted: &HostedDomain,
    encrypted: &conclave_proto::audit::EncryptedEntry,
) -> Result<conclave_seal::keyring::DecryptedEntry, RequestError> {
    hosted.with_keyring(|keyring| {
        let keyring = keyring.ok_or_else(|| unavailable("this node was sealed meanwhile"))?;
        keyring.decrypt_entry(encrypted).map_err(audit_read_failed)
    })
}

async fn stream_list(
    read: &AuditRead,
    filter: &Filter,
    send: &mpsc::Sender<Result<ListAuditResponse, Status>>,
) -> Result<(), Status> {
    let hosted = &read.hosted;
    let size = hosted.replica.view().state().head().size;
    let mut left = filter.limit;
    let (mut low, mut high) = (filter.first.min(size), size);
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
            let encrypted = chain_entry
                .entry
                .as_ref()
                .ok_or_else(|| audit_read_failed("a chain entry has no audit entry"))?;
            let entry = decrypt_entry(hosted, encrypted)?.entry;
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

fn audit_read_failed(error: impl std::fmt::Display) -> RequestError {
    tracing::error!(%error, "the audit log cannot be shown");
    unavailable("the audit log cannot be shown here; the node's log has the reason")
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
