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

use conclave_api::caller::{CallMeta, caller_of};
use conclave_api::error::{RequestError, invalid, unavailable};
use conclave_api::grpc::metadata::{client_of, connection_of, put_revision};
use conclave_api::grpc::{SessionCall, client_caller};
use conclave_kms::audit_filter::Filter;
use conclave_kms::{AdminAction, ReadAudit, Request as KmsRequest};
use conclave_proto::audit::{ArchiveLink, ArchiveState};
use conclave_proto::record::PublicKeys;
use conclave_proto::v1::audit_server::Audit;
use conclave_proto::v1::{
    ArchiveAuditRequest, ArchiveAuditResponse, AuditHeadRequest, AuditHeadResponse,
    ExportAuditRequest, ExportAuditResponse, ListAuditRequest, ListAuditResponse,
};
use conclave_store::public;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt};
use tonic::{Request, Response, Status};

use super::procedure_call::{Gate, ProcedureCall, Quorum};
use super::route_scope::FurtherAccount;
use crate::audit::archive::archive_audit;
use crate::audit::cursors::target_settings;
use crate::audit::export::stream_export;
use crate::audit::list::stream_list;
use crate::audit::read::audit_hash_at;
use crate::audit::reader::{AuditRead, DISK_READS};
use crate::execute::principal_queues::PrincipalQueues;
use crate::execute::request::commit_request;
use crate::node::Node;

/// The buffer for a slow reader.
const BUFFERED_RESPONSES_MAX: usize = 256;

/// Open listings and exports. An unread stream keeps a page and the buffer in memory.
static STREAMS: PrincipalQueues = PrincipalQueues::new("open audit listings or exports", 16, 0);

pub(crate) struct AuditApi(pub(crate) Arc<Node>);

type ResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

impl AuditRead {
    /// Runs `produce` in a task, which ends as soon as the reader goes away.
    fn respond<T: Send + 'static, F: Future<Output = Result<(), RequestError>> + Send + 'static>(
        self,
        produce: impl FnOnce(Arc<Self>, mpsc::Sender<Result<T, RequestError>>) -> F,
    ) -> Response<ResponseStream<T>> {
        let (domain, revision, read) = (self.hosted.domain_name(), self.revision, Arc::new(self));
        let (send, receive) = mpsc::channel(BUFFERED_RESPONSES_MAX);
        let producing = produce(Arc::clone(&read), send.clone());
        tokio::spawn(async move {
            tokio::select! {
                () = send.closed() => {}
                produced = producing => if let Err(error) = produced {
                    let _ = send.send(Err(error)).await;
                }
            }
        });
        // The buffer outlives the task, so the stream keeps the turn too.
        let items = ReceiverStream::new(receive).map(move |item| {
            let _held = &read;
            item.map_err(Status::from)
        });
        let mut response = Response::new(Box::pin(items) as ResponseStream<T>);
        put_revision(response.metadata_mut(), &domain, revision);
        response
    }
}

impl AuditApi {
    /// Authorizes and audits a read, then waits until all earlier commits are applied here.
    /// Refuses before the stream begins if this node lacks an entry from `needed` on, because a
    /// client resumes no stream at another node.
    async fn authorize_read<T>(
        &self,
        request: &Request<T>,
        export: bool,
        needed: u64,
        parameters: Vec<(String, String)>,
    ) -> Result<AuditRead, Status> {
        let meta = CallMeta::parse(request.metadata())?;
        let caller = client_caller(request, &meta)?;
        let hosted = self.0.require_quorum()?;
        hosted.require_history_from(needed)?;
        let _request_guard = self.0.gate.enter()?;
        let reading = KmsRequest::from(ReadAudit { export, parameters });
        let turn = STREAMS.take_turn(hosted.accounts.holder_of(&caller)).await?;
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

#[deny(clippy::missing_trait_methods)]
#[tonic::async_trait]
impl Audit for AuditApi {
    type ListStream = ResponseStream<ListAuditResponse>;
    type ExportStream = ResponseStream<ExportAuditResponse>;

    async fn list(
        &self,
        request: Request<ListAuditRequest>,
    ) -> Result<Response<Self::ListStream>, Status> {
        let filter = Filter::parse(request.get_ref()).map_err(|error| invalid(error.0))?;
        let read = self.authorize_read(&request, false, 0, filter.parameters()).await?;
        let archive = self.0.archive.clone();
        Ok(read.respond(|read, send| async move {
            stream_list(&read, filter, archive.as_ref(), &send).await
        }))
    }

    async fn export(
        &self,
        request: Request<ExportAuditRequest>,
    ) -> Result<Response<Self::ExportStream>, Status> {
        let export = *request.get_ref();
        if export.follow && export.receipt {
            return Err(invalid("a receipt has one entry; set either follow or receipt").into());
        }
        let mut parameters = vec![("first".to_owned(), export.first.to_string())];
        parameters.extend(export.follow.then(|| ("follow".to_owned(), true.to_string())));
        parameters.extend(export.receipt.then(|| ("receipt".to_owned(), true.to_string())));
        // The header has the hash of the entry before the first.
        let needed = export.first.saturating_sub(1);
        let read = self.authorize_read(&request, true, needed, parameters).await?;
        let node = Arc::clone(&self.0);
        Ok(read
            .respond(|read, send| async move { stream_export(&read, &node, export, &send).await }))
    }

    async fn archive(
        &self,
        request: Request<ArchiveAuditRequest>,
    ) -> Result<Response<ArchiveAuditResponse>, Status> {
        let caller = caller_of(&client_of(&request)?, &CallMeta::of_any_age(request.metadata())?);
        let call = ProcedureCall::accept(&self.0, caller, Quorum::Required, Gate::Bypass)?;
        let archived = call.run(AdminAction::ArchiveAudit, |procedure| {
            Box::pin(async move { archive_audit(procedure, request.get_ref()).await })
        });
        Ok(Response::new(archived.await?))
    }

    async fn head(
        &self,
        request: Request<AuditHeadRequest>,
    ) -> Result<Response<AuditHeadResponse>, Status> {
        let hosted = self.0.require_hosted()?;
        let reader = match request.extensions().get::<SessionCall>() {
            Some(call) => call.quota_name(),
            None => connection_of(&request)?.identity.name().to_owned(),
        };
        let is_of_first_account = request.extensions().get::<FurtherAccount>().is_none();
        let request = request.get_ref();
        let head = hosted.replica.view().state().head().clone();
        let keys: PublicKeys = hosted
            .public_record(&public::PUBLIC_KEYS)
            .map_err(RequestError::from)?
            .unwrap_or_default();
        let (size, hash) = if request.at_size && request.size < head.size {
            let _turn = DISK_READS.take_turn(hosted.accounts.holder(&reader)).await?;
            (request.size, audit_hash_at(&hosted, request.size).await?)
        } else if request.at_size && request.size > head.size {
            return Err(
                unavailable(format!("the log has {} entries here so far", head.size)).into()
            );
        } else {
            (head.size, head.hash.to_vec())
        };
        let config = &self.0.config.audit;
        let mut shipped = match is_of_first_account {
            true => hosted.shipping_cursors(config.target_names())?,
            false => Vec::new(),
        };
        for cursor in &mut shipped {
            cursor.settings = Some(target_settings(config, &cursor.target));
            // Every client may ask, and the links would show the load and the actions of each hour.
            cursor.archive = cursor.archive.take().map(|mut state| {
                let newest = state
                    .links
                    .pop()
                    .map(|link| ArchiveLink { actions: vec![u8::MAX; link.actions.len()], ..link });
                ArchiveState { links: Vec::from_iter(newest), ..ArchiveState::default() }
            });
        }
        Ok(Response::new(AuditHeadResponse {
            node: self.0.name.clone(),
            size,
            hash,
            audit_verifier_key: keys.audit_verifier,
            first: hosted.audit_start()?.head.size,
            shipped,
        }))
    }
}
