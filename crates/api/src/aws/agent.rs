//! The gRPC service `conclave.v1.Aws`.

use std::sync::Arc;

use conclave_proto::v1::aws_server::Aws;
use conclave_proto::v1::{AwsRequest, AwsResponse, JoinedRequest, JoinedResponse};
use tonic::{Request, Response, Status};

use super::joined::JoinedCalls;
use super::request::{ResponseBody, execute_aws_request};
use crate::caller::{CallMeta, caller_of};
use crate::grpc::metadata::{client_of, put_revision_text};
use crate::service::KeyService;

/// The gRPC service for `conclave agent`.
pub struct AgentApi<S>(pub Arc<S>);

#[deny(clippy::missing_trait_methods)]
#[tonic::async_trait]
impl<S: KeyService> Aws for AgentApi<S> {
    async fn call(&self, request: Request<AwsRequest>) -> Result<Response<AwsResponse>, Status> {
        let meta = CallMeta::parse(request.metadata())?.with_sdk(request.get_ref())?;
        let caller = caller_of(&client_of(&request)?, &meta);
        let ResponseBody { body, revision, is_unsaved } =
            execute_aws_request(&*self.0, &caller, &meta, request.into_inner()).await?;
        let mut response = Response::new(AwsResponse { body });
        put_revision_text(response.metadata_mut(), revision);
        conclave_aws::put_unsaved(response.metadata_mut().as_mut(), is_unsaved);
        Ok(response)
    }

    async fn call_joined(
        &self,
        request: Request<JoinedRequest>,
    ) -> Result<Response<JoinedResponse>, Status> {
        let meta = CallMeta::parse(request.metadata())?;
        let client = client_of(&request)?;
        let caller = caller_of(&client, &meta);
        let quota_name = client.quota_name();
        let calls = JoinedCalls { caller: &caller, quota_name: &quota_name, age: meta.age };
        let results = calls.execute(&*self.0, request.into_inner().calls).await?;
        Ok(Response::new(JoinedResponse { results }))
    }
}
