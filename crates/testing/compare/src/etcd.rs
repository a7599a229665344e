//! A client for etcd's `KV.Put`. The two gRPC messages of the v3 API are written by hand.

use std::sync::Arc;

use http::uri::PathAndQuery;
use hyper_util::rt::TokioIo;
use tonic::transport::{Channel, Endpoint, Uri};
use tonic_prost::ProstCodec;
use tower::service_fn;

use crate::target::{BoxError, Operation, PAYLOAD_BYTES, Target};

#[derive(Clone, PartialEq, prost::Message)]
struct PutRequest {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct PutResponse {}

pub(crate) struct Client {
    target: Arc<Target>,
    /// The index of the current endpoint, modulo the number of endpoints.
    endpoint_index: usize,
    connection: Option<tonic::client::Grpc<Channel>>,
}

impl Client {
    pub(crate) fn new(target: Arc<Target>, endpoint_index: usize) -> Self {
        Self { target, endpoint_index, connection: None }
    }

    pub(crate) async fn call(&mut self, op: Operation) -> Result<(), BoxError> {
        if op == Operation::Encrypt {
            return Err("etcd does not encrypt".into());
        }
        let outcome = tokio::time::timeout(self.target.timeout(), self.put()).await;
        let outcome = outcome.map_err(BoxError::from).and_then(|outcome| outcome);
        if outcome.is_err() {
            // The next call connects to the next node.
            self.connection = None;
            self.endpoint_index += 1;
        }
        outcome
    }

    async fn put(&mut self) -> Result<(), BoxError> {
        let connection = match &mut self.connection {
            Some(connection) => connection,
            none => {
                let (target, endpoint_index) = (Arc::clone(&self.target), self.endpoint_index);
                // The connector handles TLS, so tonic dials plain http. Requests still use the
                // https scheme.
                let endpoint =
                    Endpoint::from_static("http://etcd").origin(Uri::from_static("https://etcd"));
                let dial = service_fn(move |_: Uri| {
                    let target = Arc::clone(&target);
                    async move { target.connect(endpoint_index).await.map(TokioIo::new) }
                });
                let channel = endpoint.connect_with_connector(dial).await?;
                none.insert(tonic::client::Grpc::new(channel))
            }
        };
        let key = self.target.unique_name().into_bytes();
        let request = PutRequest { key, value: vec![b'x'; PAYLOAD_BYTES] };
        connection.ready().await?;
        let path = PathAndQuery::from_static("/etcdserverpb.KV/Put");
        let codec = ProstCodec::<PutRequest, PutResponse>::default();
        connection.unary(tonic::Request::new(request), path, codec).await?;
        Ok(())
    }
}
