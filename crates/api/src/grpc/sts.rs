//! The gRPC service `conclave.v1.Sts`, with which a client checks the domain proof before it sends
//! a token.

use std::sync::Arc;

use conclave_proto::v1::sts_server::Sts;
use conclave_proto::v1::{AssumeRoleWithWebIdentityRequest, AssumeRoleWithWebIdentityResponse};
use conclave_transport::AnonymousConnection;
use tonic::{Request, Response, Status};

use super::metadata::put_revision;
use crate::caller::CallMeta;
use crate::codec::into_message;
use crate::error::internal;
use crate::recovery_time::check_recovery_time;
use crate::service::KeyService;
use crate::web_identity::AdmittedToken;

/// The service, behind the SigV4 listener.
pub struct StsApi<S>(pub Arc<S>);

#[deny(clippy::missing_trait_methods)]
#[tonic::async_trait]
impl<S: KeyService> Sts for StsApi<S> {
    async fn assume_role_with_web_identity(
        &self,
        request: Request<AssumeRoleWithWebIdentityRequest>,
    ) -> Result<Response<AssumeRoleWithWebIdentityResponse>, Status> {
        let service = &*self.0;
        let (metadata, extensions, message) = request.into_parts();
        let connection = extensions.get::<AnonymousConnection>();
        let connection = connection.ok_or_else(|| internal("the listener names no connection"))?;
        let meta = CallMeta::parse(&metadata)?;
        let token = AdmittedToken::admit(service, connection, &message).await?;
        check_recovery_time(&metadata.into_headers(), service.recovery_ms())?;
        let executed = token.execute(service, connection, &meta).await?;
        let mut response = Response::new(into_message(executed.response)?);
        put_revision(response.metadata_mut(), &executed.domain, executed.revision);
        Ok(response)
    }
}
