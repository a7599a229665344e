//! The `Standby` service, the header that keeps clients away from an old group, and the notice
//! that stops the revoked nodes of such a group.

pub(super) mod recovery_time;
pub(super) mod revoked_node;

use std::sync::Arc;
use std::time::Instant;

use conclave_api::caller::{CallMeta, caller_of};
use conclave_api::grpc::metadata::client_of;
use conclave_proto::v1::standby_server::Standby;
use conclave_proto::v1::{ListFencesRequest, ListFencesResponse, ResumeRequest, ResumeResponse};
use tonic::{Request, Response, Status};

use crate::execute::rate_limit::check_rate;
use crate::node::Node;
use crate::standby::resume::{list_fences, resume_standby};

pub(crate) struct StandbyApi(pub(crate) Arc<Node>);

#[deny(clippy::missing_trait_methods)]
#[tonic::async_trait]
impl Standby for StandbyApi {
    async fn list_fences(
        &self,
        request: Request<ListFencesRequest>,
    ) -> Result<Response<ListFencesResponse>, Status> {
        client_of(&request)?;
        let hosted = self.0.require_hosted()?;
        Ok(Response::new(list_fences(&hosted).await?))
    }

    /// Only a failed attempt counts towards the caller's rate limit.
    async fn resume(
        &self,
        request: Request<ResumeRequest>,
    ) -> Result<Response<ResumeResponse>, Status> {
        let caller = caller_of(&client_of(&request)?, &CallMeta::of_any_age(request.metadata())?);
        let (node, hosted) = (&self.0, self.0.require_hosted()?);
        check_rate(node, &node.throttles.unseal, &caller.principal)?;
        resume_standby(&hosted, &caller, request.into_inner().statement.unwrap_or_default())?;
        node.throttles.unseal.put_back(&caller.principal, Instant::now());
        Ok(Response::new(ResumeResponse {}))
    }
}
