//! The gRPC service `conclave.v1.Aws`.

use std::sync::Arc;

use conclave_proto::v1::aws_server::Aws;
use conclave_proto::v1::{AwsRequest, AwsResponse};
use tonic::{Request, Response, Status};

use super::request::{ResponseBody, execute_aws_request};
use crate::caller::{CallMeta, caller_of};
use crate::grpc::metadata::{client_of, put_revision_text};
use crate::service::KeyService;

/// The gRPC service for `conclave agent`.
pub struct AgentApi<S>(pub Arc<S>);

#[tonic::async_trait]
impl<S: KeyService> Aws for AgentApi<S> {
    async fn call(&self, request: Request<AwsRequest>) -> Result<Response<AwsResponse>, Status> {
        let meta = CallMeta::parse(request.metadata())?.with_sdk(request.get_ref());
        let caller = caller_of(&client_of(&request)?, &meta);
        let ResponseBody { body, revision } =
            execute_aws_request(&*self.0, &caller, &meta, request.into_inner()).await?;
        let mut response = Response::new(AwsResponse { body });
        put_revision_text(response.metadata_mut(), revision);
        Ok(response)
    }
}
