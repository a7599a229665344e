//! The `Drills` service. A commit is the only effect of each call, so a caller may disconnect at
//! any time.

use std::sync::Arc;

use conclave_api::caller::CallMeta;
use conclave_api::error::RequestError;
use conclave_api::grpc::client_caller;
use conclave_kms::AdminAction::RunDrill;
use conclave_proto::v1::drills_server::Drills;
use conclave_proto::v1::{
    AbortDrillRequest, AbortDrillResponse, FinishDrillRequest, FinishDrillResponse,
    ListDrillsRequest, ListDrillsResponse, StartDrillRequest, StartDrillResponse,
    StartRestoreDrillRequest, StartRestoreDrillResponse,
};
use tonic::{Request, Response, Status};

use super::procedure_call::{Gate, ProcedureCall, Quorum};
use crate::drill::procedure::{abort_drill, finish_drill, list_drills, start_drill};
use crate::drill::request::{DrillPlan, ReportedResult, check_id};
use crate::drill::restore::{RestorePlan, start_restore_drill};
use crate::node::Node;

pub(crate) struct DrillsApi(pub(crate) Arc<Node>);

impl DrillsApi {
    fn accept<T>(&self, request: &Request<T>) -> Result<ProcedureCall, RequestError> {
        let caller = client_caller(request, &CallMeta::parse(request.metadata())?)?;
        ProcedureCall::accept(&self.0, caller, Quorum::Required, Gate::Bypass)
    }
}

#[deny(clippy::missing_trait_methods)]
#[tonic::async_trait]
impl Drills for DrillsApi {
    async fn start_drill(
        &self,
        request: Request<StartDrillRequest>,
    ) -> Result<Response<StartDrillResponse>, Status> {
        let call = self.accept(&request)?;
        let plan = DrillPlan::parse(request.into_inner())?;
        let started = call.run(RunDrill, move |procedure| {
            Box::pin(async move { start_drill(procedure, &plan).await })
        });
        Ok(Response::new(started.await?))
    }

    async fn start_restore_drill(
        &self,
        request: Request<StartRestoreDrillRequest>,
    ) -> Result<Response<StartRestoreDrillResponse>, Status> {
        let call = self.accept(&request)?;
        let plan = RestorePlan::parse(request.into_inner())?;
        call.run(RunDrill, |procedure| Box::pin(start_restore_drill(procedure, plan))).await?;
        Ok(Response::new(StartRestoreDrillResponse {}))
    }

    async fn abort_drill(
        &self,
        request: Request<AbortDrillRequest>,
    ) -> Result<Response<AbortDrillResponse>, Status> {
        let call = self.accept(&request)?;
        let id = Some(request.into_inner().id).filter(|id| !id.is_empty());
        id.as_deref().map(check_id).transpose()?;
        let aborted = call.run(RunDrill, move |procedure| {
            Box::pin(async move { abort_drill(procedure, id.as_deref()).await })
        });
        Ok(Response::new(AbortDrillResponse { id: aborted.await? }))
    }

    async fn finish_drill(
        &self,
        request: Request<FinishDrillRequest>,
    ) -> Result<Response<FinishDrillResponse>, Status> {
        let call = self.accept(&request)?;
        let result = ReportedResult::parse(request.into_inner())?;
        let revision =
            call.run(RunDrill, |procedure| Box::pin(finish_drill(procedure, result))).await?;
        Ok(call.respond(FinishDrillResponse {}, revision))
    }

    async fn list_drills(
        &self,
        request: Request<ListDrillsRequest>,
    ) -> Result<Response<ListDrillsResponse>, Status> {
        let call = self.accept(&request)?;
        let (drills, revision) =
            call.run(RunDrill, |procedure| Box::pin(list_drills(procedure))).await?;
        Ok(call.respond(drills, revision))
    }
}
