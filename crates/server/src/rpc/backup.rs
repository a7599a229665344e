//! The `Backup` service. Every call is authorized and audited before any data leaves the node.

use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_api::caller::{CallMeta, caller_of};
use conclave_api::error::{RequestError, invalid, precondition, unavailable};
use conclave_api::grpc::metadata::client_of;
use conclave_audit::action::AuditAction;
use conclave_audit::parameters::Step;
use conclave_kms::{AdminAction, Caller};
use conclave_proto::record::VerifiedBackup;
use conclave_proto::v1::backup_server::Backup;
use conclave_proto::v1::{
    CreateBackupRequest, CreateBackupResponse, ImportKeysRequest, ImportKeysResponse,
    ReadSegmentRequest, ReadSegmentResponse, RecordBackupRequest, RecordBackupResponse,
};
use conclave_replica::ReadPosition;
use futures::StreamExt;
use futures::stream::BoxStream;
use tonic::{Request, Response, Status};

use super::procedure_call::{Gate, ProcedureCall, Quorum, respond_when_saved};
use crate::admin::procedure::AdminProcedure;
use crate::backup::journal::import::import_keys;
use crate::backup::record::{ListUpdate, add_backup, find_data_disk};
use crate::backup::source::{CHUNK_BYTES, segment_file, stream_backup};
use crate::execute::commit::COMMIT_TIMEOUT;
use crate::execute::principal_queues::{PrincipalQueues, Turn};
use crate::hosted::HostedDomain;
use crate::hosted::records::Guards;
use crate::node::Node;

/// An open stream keeps a snapshot on the disk, or a segment in memory.
static STREAMS: PrincipalQueues = PrincipalQueues::new("running backups", 2, 0);

pub(crate) struct BackupApi(pub(crate) Arc<Node>);

/// An authorized and audited read.
struct BackupRead {
    hosted: Arc<HostedDomain>,
    /// The position of the audit entry. The node has applied the log up to here.
    log_index: u64,
    turn: Turn,
}

/// Keeps archived segments during a call of a backup, and until its next call is due.
struct LingeringPosition(Option<ReadPosition>);

impl LingeringPosition {
    const NEXT_CALL_WITHIN: Duration = Duration::from_secs(20);

    fn new(hosted: &HostedDomain, first: u64) -> Self {
        Self(Some(hosted.replica.begin_audit_read(first)))
    }
}

impl Drop for LingeringPosition {
    fn drop(&mut self) {
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        let position = self.0.take();
        runtime.spawn(async move {
            tokio::time::sleep(Self::NEXT_CALL_WITHIN).await;
            drop(position);
        });
    }
}

impl BackupApi {
    /// A single step without a closing entry, and so no [`ProcedureCall`].
    async fn authorize_read(
        &self,
        caller: Caller,
        parameters: &[(&'static str, String)],
        copies_keys: bool,
    ) -> Result<BackupRead, RequestError> {
        let hosted = self.0.require_quorum()?;
        hosted.require_complete_history()?;
        let _request_guard = self.0.gate.enter()?;
        let turn = STREAMS.take_turn(hosted.accounts.holder_of(&caller)).await?;
        let procedure = AdminProcedure::new(&self.0, &hosted, &caller, AdminAction::CreateBackup);
        // The result of a backup follows with the call `Record`.
        let writes = Vec::from_iter(hosted.note_manual_backup().filter(|_| copies_keys));
        let revision = procedure.commit_result(Guards::new(), writes, parameters, &[]).await?;
        drop(procedure);
        let log_index = revision.log_index.0;
        let applied = hosted.replica.wait_applied(log_index, Instant::now() + COMMIT_TIMEOUT);
        applied.await.map_err(|_| unavailable("this node lags behind the quorum; retry"))?;
        Ok(BackupRead { hosted, log_index, turn })
    }
}

#[deny(clippy::missing_trait_methods)]
#[tonic::async_trait]
impl Backup for BackupApi {
    type CreateStream = BoxStream<'static, Result<CreateBackupResponse, Status>>;
    type ReadSegmentStream = BoxStream<'static, Result<ReadSegmentResponse, Status>>;

    async fn create(
        &self,
        request: Request<CreateBackupRequest>,
    ) -> Result<Response<Self::CreateStream>, Status> {
        let BackupRead { hosted, log_index, turn } =
            self.authorize_read(caller(&request)?, &[Step::Begin.to_parameter()], true).await?;
        let position = LingeringPosition::new(&hosted, 0);
        let responses = stream_backup(hosted, log_index, false).map(move |chunk| {
            let _held = (&turn, &position);
            Ok(CreateBackupResponse { chunk: Some(chunk?) })
        });
        Ok(Response::new(responses.boxed()))
    }

    async fn read_segment(
        &self,
        request: Request<ReadSegmentRequest>,
    ) -> Result<Response<Self::ReadSegmentStream>, Status> {
        let ReadSegmentRequest { number, end } = *request.get_ref();
        let parameters = [Step::Read.to_parameter(), ("segment", number.to_string())];
        let BackupRead { hosted, turn, .. } =
            self.authorize_read(caller(&request)?, &parameters, false).await?;
        let position = LingeringPosition::new(&hosted, end.saturating_sub(1));
        let file = segment_file(&hosted, number, end).await?;
        let chunks: Vec<_> = file.chunks(CHUNK_BYTES).map(<[u8]>::to_vec).collect();
        let responses = futures::stream::iter(chunks).map(move |chunk| {
            let _held = (&turn, &position);
            Ok(ReadSegmentResponse { chunk })
        });
        Ok(Response::new(responses.boxed()))
    }

    async fn record(
        &self,
        request: Request<RecordBackupRequest>,
    ) -> Result<Response<RecordBackupResponse>, Status> {
        let call =
            ProcedureCall::accept(&self.0, caller(&request)?, Quorum::Required, Gate::Enter)?;
        call.run(AdminAction::CreateBackup, |procedure| {
            Box::pin(record_backup(procedure, request.into_inner()))
        })
        .await?;
        Ok(Response::new(RecordBackupResponse {}))
    }

    async fn import_keys(
        &self,
        request: Request<ImportKeysRequest>,
    ) -> Result<Response<ImportKeysResponse>, Status> {
        let call =
            ProcedureCall::accept(&self.0, caller(&request)?, Quorum::Required, Gate::Enter)?
                .audited_as(AuditAction::RestoreKey);
        let imported = call.run_to_completion(AdminAction::CreateBackup, |procedure| {
            Box::pin(import_keys(procedure, request.into_inner()))
        });
        Ok(respond_when_saved(&self.0, imported.await?).await)
    }
}

/// Records a verified backup, or audits the failure that the caller reports.
async fn record_backup(
    procedure: &AdminProcedure<'_>,
    RecordBackupRequest { backup, failure }: RecordBackupRequest,
) -> Result<(), RequestError> {
    if backup.is_some() != failure.is_empty() {
        return Err(invalid("give either the backup or the reason of its failure"));
    }
    procedure.refresh().await?;
    let Some(backup) = backup else {
        let failure = precondition(format!("the caller reports a failed backup: {failure}"));
        procedure.end(Some(&failure), Vec::new()).await;
        return Ok(());
    };
    // The caller may run on this node's machine.
    let folder = std::path::Path::new(&backup.location);
    let data_disk_of = match folder.is_absolute() {
        true => find_data_disk(procedure.hosted, &backup, folder).await,
        false => String::new(),
    };
    // The caller's repository need not be the one that the nodes use.
    let backup = VerifiedBackup { journal: None, data_disk_of, ..backup };
    let ListUpdate { guards, writes, parameters } = add_backup(procedure.hosted, backup)?;
    procedure.commit_result(guards, writes, &parameters, &[]).await?;
    Ok(())
}

fn caller<T>(request: &Request<T>) -> Result<Caller, Status> {
    Ok(caller_of(&client_of(request)?, &CallMeta::parse(request.metadata())?))
}
