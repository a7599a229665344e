//! A bare echo on the same listener: what mutual TLS and gRPC cost by themselves. It answers
//! `Encrypt` with its plaintext and nothing else; `conclave bench --compare` measures it.

use std::future::{Future, ready};
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use conclave_pki::TlsMaterial;
use conclave_proto::v1::{EncryptRequest, EncryptResponse};
use futures::FutureExt;
use prost::Message;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use crate::api::kms::{Answer, KmsService, Methods};
use crate::certificates::ActiveTls;
use crate::error::StartError;
use crate::listener::{API_PROFILE, Listener, Quota, serve};
use crate::node::ApiApp;

/// Connections at once, all from this machine.
const CONNECTIONS_MAX: usize = 4_096;

/// Listens on a free port of loopback; the future serves for as long as it is polled.
///
/// # Errors
/// If the certificate or the port cannot be used.
pub async fn echo(
    material: &TlsMaterial,
) -> Result<(SocketAddr, impl Future<Output = ()> + use<>), StartError> {
    let address = SocketAddr::from(([127, 0, 0, 1], 0));
    let bound = |source| StartError::Bind { address, source };
    let active = ActiveTls::new(material.clone(), material.identity().cluster())?;
    let listener = TcpListener::bind(address).await.map_err(bound)?;
    let address = listener.local_addr().map_err(bound)?;
    let router = Routes::new(KmsService(Echo)).into_axum_router();
    let serving = async move {
        // Held here, so that nobody ever says stop.
        let (_go, stop) = watch::channel(false);
        let (_keep, tls) = watch::channel(Arc::new(active));
        let with = Listener {
            profile: API_PROFILE,
            quota: Quota { connections: CONNECTIONS_MAX, per_source: CONNECTIONS_MAX },
            tls,
            app: Arc::new(ApiApp { router, node: None }),
            counters: Arc::default(),
        };
        serve(listener, with, stop).await;
    };
    Ok((address, serving))
}

#[derive(Clone)]
struct Echo;

impl Methods for Echo {
    fn call(&self, method: &str, request: Request<Bytes>) -> Answer {
        ready(echoed(method, request.into_inner()).map(Response::new)).boxed()
    }
}

fn echoed(method: &str, request: Bytes) -> Result<Bytes, Status> {
    if method != "Encrypt" {
        return Err(Status::unimplemented("the echo answers Encrypt alone"));
    }
    let request = EncryptRequest::decode(request);
    let request = request.map_err(|error| Status::internal(error.to_string()))?;
    let EncryptRequest { plaintext: ciphertext_blob, key_id, .. } = request;
    let response = EncryptResponse { ciphertext_blob, key_id, ..Default::default() };
    Ok(response.encode_to_vec().into())
}
