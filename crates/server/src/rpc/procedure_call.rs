//! The one way in which a handler starts an [`AdminProcedure`].
//!
//! A handler makes three choices: whether the node needs a [`Quorum`], whether the call passes the
//! request [`Gate`], and whether the procedure outlives a caller who disconnects.

use std::sync::Arc;

use conclave_api::error::{RequestError, internal};
use conclave_api::grpc::metadata::put_revision;
use conclave_audit::action::AuditAction;
use conclave_kms::{AdminAction, Caller};
use conclave_store::Revision;
use futures::future::BoxFuture;
use tokio_util::task::task_tracker::TaskTrackerToken;
use tonic::Response;

use crate::admin::procedure::AdminProcedure;
use crate::execute::follow_up::wait_until_all_saved;
use crate::node::Node;
use crate::node::domain_host::DomainHost;

/// Whether a node without a quorum refuses the call at once, so that the client tries another node.
#[derive(Clone, Copy)]
pub(super) enum Quorum {
    Required,
    /// For a call that only this process can serve, because it is encrypted to the start key.
    NotRequired,
}

/// How a call relates to a drain or a shutdown of the node.
#[derive(Clone, Copy)]
pub(super) enum Gate {
    /// A drained node refuses the call, and a drain waits until the [`ProcedureCall`] is dropped.
    Enter,
    /// A drained node serves the call, and a drain does not wait for it.
    Bypass,
}

/// The steps of a procedure, which borrow the procedure.
type Steps<'a, T> = BoxFuture<'a, Result<T, RequestError>>;

/// A call that this node has accepted. Nothing is authorized or audited yet.
pub(super) struct ProcedureCall {
    host: DomainHost,
    caller: Caller,
    audited_as: Option<AuditAction>,
    _request_guard: Option<TaskTrackerToken>,
}

impl ProcedureCall {
    pub(super) fn accept(
        node: &Arc<Node>,
        caller: Caller,
        quorum: Quorum,
        gate: Gate,
    ) -> Result<Self, RequestError> {
        let hosted = match quorum {
            Quorum::Required => node.require_quorum()?,
            Quorum::NotRequired => node.require_hosted()?,
        };
        let _request_guard = match gate {
            Gate::Enter => Some(node.gate.enter()?),
            Gate::Bypass => None,
        };
        let host = DomainHost { node: Arc::clone(node), hosted };
        Ok(Self { host, caller, audited_as: None, _request_guard })
    }

    /// See [`AdminProcedure::audited_as`].
    pub(super) fn audited_as(self, action: AuditAction) -> Self {
        Self { audited_as: Some(action), ..self }
    }

    /// Runs `steps` with the rights of `action`. A disconnect of the caller stops them.
    pub(super) async fn run<T>(
        &self,
        action: AdminAction,
        steps: impl for<'a> FnOnce(&'a AdminProcedure<'a>) -> Steps<'a, T>,
    ) -> Result<T, RequestError> {
        let DomainHost { node, hosted } = &self.host;
        let mut procedure = AdminProcedure::new(node, hosted, &self.caller, action);
        if let Some(audited) = self.audited_as {
            procedure = procedure.audited_as(audited.name());
        }
        procedure.run(steps(&procedure)).await
    }

    /// Like [`Self::run`], but the steps go on after a disconnect. They do not hold the gate then.
    pub(super) async fn run_to_completion<T: Send + 'static>(
        &self,
        action: AdminAction,
        steps: impl for<'a> FnOnce(&'a AdminProcedure<'a>) -> Steps<'a, T> + Send + 'static,
    ) -> Result<T, RequestError> {
        let call = Self {
            host: self.host.clone(),
            caller: self.caller.clone(),
            audited_as: self.audited_as,
            _request_guard: None,
        };
        run_to_completion(async move { call.run(action, steps).await }).await
    }

    /// A response that names the revision of the procedure's commit.
    pub(super) fn respond<T>(&self, message: T, revision: Revision) -> Response<T> {
        let mut response = Response::new(message);
        put_revision(response.metadata_mut(), &self.host.hosted.domain_name(), revision);
        response
    }
}

/// The response to a procedure that has changed records. It may wait for the key journal, and says if
/// that was in vain.
pub(super) async fn respond_when_saved<T>(node: &Node, message: T) -> Response<T> {
    let mut response = Response::new(message);
    if let Ok(hosted) = node.require_hosted() {
        let is_unsaved = !wait_until_all_saved(node, &hosted).await;
        conclave_aws::put_unsaved(response.metadata_mut().as_mut(), is_unsaved);
    }
    response
}

/// Runs `work` in its own task, so a disconnect of the caller cannot stop it halfway.
pub(super) async fn run_to_completion<T: Send + 'static>(
    work: impl Future<Output = Result<T, RequestError>> + Send + 'static,
) -> Result<T, RequestError> {
    tokio::spawn(work)
        .await
        .unwrap_or_else(|_| Err(internal("the procedure ended unexpectedly; see the node's log")))
}
