//! Calls of a client whose certificate is missing, or unknown to the domain.
//!
//! A restore or a promotion can lose the record of a renewal, and nodes then refuse the certificate
//! as *unrecorded*. The owner of the client may know a remedy, the *fallback*. The client runs the
//! fallback, and repeats the refused call with the same request id.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use conclave_pki::{distrustful_client_config, domain::DomainId};
use conclave_proto::RefusalCause;
use conclave_transport::Resolver;
use futures::{FutureExt, future::BoxFuture};
use http::uri::PathAndQuery;
use tokio::sync::Mutex;
use tonic::{Request, Response, Status};

use crate::{
    call::Client,
    channel::AttemptChannel,
    connect::Tls,
    endpoint::Endpoint,
    error::{ClientError, EndpointFailure},
    fallback::Fallback,
    reply::Reply,
    retry::CallKind,
    session::SessionCredentials,
};

/// The pause after a fallback that has not changed the certificate.
const FALLBACK_PAUSE: Duration = Duration::from_secs(10);

impl Client {
    /// Creates a client whose certificate is unusable for now. Every call fails at once with
    /// `reason`, until [`Client::replace_tls`] gives the client a certificate.
    ///
    /// # Errors
    /// If there are no endpoints, or an endpoint is invalid.
    pub fn awaiting_certificate(
        endpoints: Vec<Endpoint>,
        domain: DomainId,
        timeout: Duration,
        reason: &str,
    ) -> Result<Self, ClientError> {
        let tls = Tls::new(distrustful_client_config()?);
        let mut client =
            Self::create(endpoints, &Resolver::system(), Some(domain), tls, None, timeout)?;
        client.care.absence = Some(reason.into());
        Ok(client)
    }

    /// Returns a client that acts with `credentials`, over the same connections. `None` for a client
    /// with a certificate, because a node would take the certificate's name.
    pub fn with_credentials(&self, credentials: SessionCredentials) -> Option<Self> {
        let mut client = self.clone();
        client.credentials = Some(credentials);
        (self.certificate_hash().is_none() && self.care.absence.is_none()).then_some(client)
    }

    /// Returns a client that runs `fallback` when the domain has no record of the certificate. If
    /// `fallback` calls [`Client::replace_tls`], the refused call is repeated.
    pub fn with_fallback(
        &self,
        fallback: impl Fn(Client) -> BoxFuture<'static, ()> + Send + Sync + 'static,
    ) -> Self {
        let fallback = Fallback { run: Box::new(fallback), not_before: Mutex::new(None) };
        let mut client = self.clone();
        client.care.fallback = Some(Arc::new(fallback));
        client
    }

    /// Returns a client that reports an unrecorded certificate like any other refusal.
    pub fn without_fallback(&self) -> Self {
        let mut client = self.clone();
        client.care.fallback = None;
        client.care.load_previous = None;
        client.care.ends_if_unrecorded = false;
        client
    }

    /// Asks an open node whether it accepts the certificate. The call needs no role, and a success
    /// writes no audit entry of its own.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn check_certificate(&self) -> BoxFuture<'_, Result<(), ClientError>> {
        let path = PathAndQuery::from_static("/grpc.health.v1.Health/Check");
        async move {
            let send = |_: &Endpoint, channel: AttemptChannel, message| {
                channel.unary(path.clone(), message)
            };
            self.call(CallKind::Read, Bytes::new(), send).await.map(drop)
        }
        .boxed()
    }

    /// Like [`Client::call_nodes`], with the care for the certificate.
    pub(crate) async fn call<Req, Res, Sender, Sent>(
        &self,
        kind: CallKind,
        request: Req,
        send: Sender,
    ) -> Result<Reply<Res>, ClientError>
    where
        Req: Clone,
        Sender: Fn(&Endpoint, AttemptChannel, Request<Req>) -> Sent,
        Sent: Future<Output = Result<Response<Res>, Status>>,
    {
        let certificate = self.certificate_hash();
        if let (Some(reason), None) = (&self.care.absence, certificate) {
            return Err(self.absence_error(reason));
        }
        let error = match self.call_nodes(kind, request.clone(), &send).await {
            Err(error) if needs_fallback(kind, &error) => error,
            result => return result,
        };
        let Some((refused, id)) = certificate.zip(error.request_id()) else { return Err(error) };
        if !self.fall_back(refused).await {
            return Err(error);
        }
        // An earlier attempt of the same call may have taken effect.
        match self.with_request_id(id.clone()).call_nodes(kind, request, &send).await {
            Err(later) if error.is_outage() && !is_decision(&later) => Err(error),
            result => result,
        }
    }

    /// Returns whether the client now has another certificate than `refused`.
    async fn fall_back(&self, refused: [u8; 32]) -> bool {
        let Some(fallback) = &self.care.fallback else { return false };
        let mut not_before = fallback.not_before.lock().await;
        let is_replaced = || self.certificate_hash() != Some(refused);
        if !is_replaced() && not_before.is_none_or(|at| Instant::now() >= at) {
            let mut client = self.without_fallback();
            client.request_id = None;
            // An impostor must not cause a renewal.
            client.allow_sealed = false;
            (fallback.run)(client).await;
            *not_before = (!is_replaced()).then(|| Instant::now() + FALLBACK_PAUSE);
        }
        is_replaced()
    }

    fn absence_error(&self, reason: &str) -> ClientError {
        let failure = |endpoint: &Endpoint| EndpointFailure {
            endpoint: endpoint.clone(),
            name: None,
            message: reason.to_owned(),
        };
        ClientError::Unreachable {
            request_id: self.next_request_id(),
            after: Duration::ZERO,
            failures: self.endpoints().take(1).map(failure).collect(),
        }
    }
}

/// Whether a node has refused the certificate as unrecorded. While an earlier attempt is
/// unanswered, this refusal arrives as an unknown outcome. A procedure may still be running then.
fn needs_fallback(kind: CallKind, error: &ClientError) -> bool {
    match error {
        ClientError::OutcomeUnknown { failures, .. } if kind != CallKind::Procedure => {
            failures.iter().any(|it| it.cause() == Some(RefusalCause::UnrecordedCertificate))
        }
        _ => error.is_unrecorded(),
    }
}

/// Whether the log has `error` as the outcome of all attempts with its request id.
fn is_decision(error: &ClientError) -> bool {
    matches!(error, ClientError::Refused(refusal) if refusal.revision.is_some())
}
