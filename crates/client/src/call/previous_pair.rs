//! Calls to a node that has missed the renewal of the client's certificate.
//!
//! A sealed node, or one without a quorum, cannot ask whether the domain has issued a certificate.
//! It may still know the *previous pair*, from before the renewal. Such a node proves nothing, so
//! only the refused call uses that pair, over connections of its own.

use std::sync::Arc;

use bytes::Bytes;
use conclave_pki::{TlsMaterial, api_client_config};
use conclave_proto::RefusalCause;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::{Request, Response, Status};

use super::{Client, Nodes};
use crate::{
    channel::AttemptChannel,
    connect::Tls,
    endpoint::Endpoint,
    error::ClientError,
    reply::Reply,
    retry::CallKind,
    routing::balance::Health,
    routing::node::{Links, Node},
};

impl Client {
    /// Returns a client that asks `load` for the previous pair, if a node that cannot reach the
    /// domain has no record of the certificate. Only the calls that sealed nodes answer use that
    /// pair. Not part of the stable interface.
    #[doc(hidden)]
    pub fn with_previous_pair(
        &self,
        load: impl Fn() -> BoxFuture<'static, Option<TlsMaterial>> + Send + Sync + 'static,
    ) -> Self {
        let mut client = self.clone();
        client.care.load_previous = Some(Arc::new(load));
        client
    }

    /// Tries the certificate, then the previous pair, and then the certificate until the timeout,
    /// because the node may yet catch up.
    pub(crate) async fn call_with_either_pair<Sender, Sent>(
        &self,
        kind: CallKind,
        request: Bytes,
        send: Sender,
    ) -> Result<Reply<Bytes>, ClientError>
    where
        Sender: Fn(&Endpoint, AttemptChannel, Request<Bytes>) -> Sent,
        Sent: Future<Output = Result<Response<Bytes>, Status>>,
    {
        let Some(load_previous) = &self.care.load_previous else {
            return self.call(kind, request, send).await;
        };
        let began = Instant::now();
        let patient = self.with_request_id(self.next_request_id());
        let mut hasty = patient.clone();
        hasty.care.ends_if_unrecorded = true;
        let refusal = match hasty.call(kind, request.clone(), &send).await {
            Err(error) if is_unrecorded(&error) => error,
            result => return result,
        };
        let time_left = || self.timeout.saturating_sub(began.elapsed());
        if let Some(tls) = load_previous().await {
            let previous = hasty.with_own_connections(&tls)?.with_timeout(time_left());
            match previous.call_nodes(kind, request.clone(), &send).await {
                Err(error) if is_unrecorded(&error) => {}
                result => return result,
            }
        }
        // A last attempt without time would hide the cause.
        if time_left() < self.timeout / 2 {
            return Err(refusal);
        }
        patient.with_timeout(time_left()).call(kind, request, send).await
    }

    /// A client of the same nodes whose certificate no other client shares.
    fn with_own_connections(&self, material: &TlsMaterial) -> Result<Self, ClientError> {
        let Nodes { domain, recovery_time, .. } = &*self.nodes;
        let tls = Tls::new(api_client_config(material)?);
        let mut list = Vec::new();
        for Node { dialer, .. } in &self.nodes.list {
            list.push(Node {
                links: Links::new(dialer, &tls, *domain, recovery_time)?.into(),
                health: Mutex::new(Health::new()),
                dialer: Arc::clone(dialer),
            });
        }
        let nodes = Arc::new(Nodes {
            list,
            tls,
            certificate: Mutex::new(Some(material.identity().clone())),
            domain: *domain,
            recovery_time: Arc::clone(recovery_time),
            preferred: 0.into(),
            balanced_calls: 0.into(),
            survey: Mutex::default(),
        });
        Ok(Self { nodes, is_balanced: false, ..self.clone() })
    }
}

/// Whether the call has had no effect, and a node had no record of the certificate.
fn is_unrecorded(error: &ClientError) -> bool {
    let ClientError::Unreachable { failures, .. } = error else { return false };
    failures.iter().any(|it| it.cause() == Some(RefusalCause::UnrecordedCertificate))
}
