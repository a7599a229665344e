//! A gRPC echo server on the same transport as a node: the baseline cost of mutual TLS and gRPC.
//!
//! The server responds to `Encrypt` with the plaintext. The process prints its address, and exits
//! when its standard input closes.

use std::error::Error;
use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use axum::Router;
use axum::response::IntoResponse;
use axum::routing::post;
use bytes::Bytes;
use clap::Parser;
use conclave_pki::TlsFiles;
use conclave_proto::codec::BytesCodec;
use conclave_proto::v1::{EncryptRequest, EncryptResponse};
use conclave_transport::{API_PROFILE, App, Certificates, Listener, Quota, bind, serve};
use prost::Message;
use tokio::sync::watch;
use tonic::server::Grpc;
use tonic::service::Routes;
use tonic::{Request, Response, Status};

/// The same wiping allocator as in a node.
#[global_allocator]
static HEAP: conclave_memory::Heap = conclave_memory::HEAP;

/// Also the limit per source, because all clients run on this machine.
const CONNECTIONS_MAX: usize = 4_096;
/// The same limit as in a node.
const REQUEST_BYTES_MAX: usize = 64 * 1024;

/// Serve a gRPC echo on a free loopback port until standard input closes.
#[derive(Parser)]
struct Args {
    /// The directory with ca.pem, echo.pem and echo.key.
    #[arg(long)]
    dir: PathBuf,
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let Args { dir } = Args::parse();
    let files =
        TlsFiles { ca: dir.join("ca.pem"), cert: dir.join("echo.pem"), key: dir.join("echo.key") };
    let certificates = Certificates::load(&files)?;
    let socket = bind(SocketAddr::from(([127, 0, 0, 1], 0)))?;
    writeln!(io::stdout(), "{}", socket.local_addr()?)?;
    io::stdout().flush()?;

    let router = Routes::default().into_axum_router();
    let listener = Listener {
        profile: API_PROFILE,
        quota: Quota { connections: CONNECTIONS_MAX, per_source: CONNECTIONS_MAX },
        proxies: None,
        tls: certificates.watch(),
        app: Arc::new(EchoApp(
            router.route("/conclave.v1.Kms/Encrypt", post(handle_encrypt)).with_state(()),
        )),
        counters: Arc::default(),
    };
    // Dropping the sender would stop the listener.
    let (_sender, stop) = watch::channel(false);
    let stdin_closed = tokio::task::spawn_blocking(|| io::stdin().read_to_end(&mut Vec::new()));
    tokio::select! {
        _ = stdin_closed => {}
        () = serve(socket, listener, stop) => {}
    }
    Ok(())
}

struct EchoApp(Router);

impl App for EchoApp {
    type Proof = ();

    fn router(&self) -> Router {
        self.0.clone()
    }
}

async fn handle_encrypt(request: axum::extract::Request) -> impl IntoResponse {
    let mut grpc = Grpc::new(BytesCodec).max_decoding_message_size(REQUEST_BYTES_MAX);
    grpc.unary(tower::service_fn(echo), request).await
}

async fn echo(request: Request<Bytes>) -> Result<Response<Bytes>, Status> {
    let request = EncryptRequest::decode(request.into_inner());
    let request = request.map_err(|error| Status::internal(error.to_string()))?;
    let EncryptRequest { plaintext: ciphertext_blob, key_id, .. } = request;
    let response = EncryptResponse { ciphertext_blob, key_id, ..Default::default() };
    Ok(Response::new(response.encode_to_vec().into()))
}
