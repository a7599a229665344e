//! A KMS v2 provider for kube-apiserver: gRPC on a Unix socket.
//!
//! The API server derives its data keys from a *seed*, and has the provider encrypt only the seed.
//! It makes a new seed at each start, and whenever `Status` reports another key id.

mod health_log;
mod key;
mod provider;
mod refusals;
pub mod v2;

use std::path::{Path, PathBuf};

use conclave_transport::{accept_until, drain};
use futures::FutureExt;
use hyper::server::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::graceful::GracefulShutdown;
use hyper_util::service::TowerToHyperService;
use tokio::sync::watch;

use self::health_log::HealthLog;
pub use self::key::ProviderKey;
pub use self::provider::Provider;
use self::refusals::WatchedStream;
use self::v2::key_management_service_server::KeyManagementServiceServer;
use crate::error::SetupError;
use crate::net::Listener;

/// Kubernetes allows 32 KiB of annotations, and 1 KiB each for the ciphertext and the key id.
const MESSAGE_BYTES_MAX: usize = 64 * 1024;

/// The open socket of a provider. Its permissions decide who may call.
pub struct Socket(Listener);

impl Socket {
    /// Creates the socket with mode 600, or 660.
    pub async fn open(path: PathBuf, allow_group: bool) -> Result<Self, SetupError> {
        Self::require_file(&path)?;
        Listener::on_socket(path, allow_group).await.map(Self)
    }

    /// Refuses a path that the API server would not take for a file.
    pub fn require_file(path: &Path) -> Result<(), SetupError> {
        // Kubernetes reads the endpoint `unix:///@NAME` as an abstract socket.
        if path.to_string_lossy().trim_start_matches('/').starts_with('@') {
            return Err(SetupError::Invalid(format!(
                "{} names an abstract socket, which has no permissions, so every local user could decrypt the seeds; give the path of a file",
                path.display()
            )));
        }
        Ok(())
    }

    /// The `endpoint` of the EncryptionConfiguration.
    pub fn endpoint(&self) -> String {
        self.0.endpoint()
    }
}

/// Serves until `stop` completes, and then drains the connections. `log` gets each change of health.
pub async fn serve(
    socket: Socket,
    provider: Provider,
    log: &dyn Fn(&str),
    stop: impl Future<Output = ()>,
) {
    let is_refusing = watch::Sender::new(false);
    let health = HealthLog {
        key: provider.subscribe(),
        socket: socket.0.subscribe(),
        is_refusing: is_refusing.subscribe(),
    };
    let first_checks = tokio::spawn(provider.clone().check_until_usable());
    let service =
        KeyManagementServiceServer::new(provider).max_decoding_message_size(MESSAGE_BYTES_MAX);
    let connections = GracefulShutdown::new();
    let accepting = accept_until(socket.0, stop, log, |stream| {
        let service = TowerToHyperService::new(service.clone());
        let stream = WatchedStream::new(stream, is_refusing.clone());
        let connection = http2::Builder::new(TokioExecutor::new())
            .serve_connection(TokioIo::new(stream), service);
        // A broken connection concerns only its client.
        tokio::spawn(connections.watch(connection).map(drop));
    });
    tokio::select! {
        () = accepting => {}
        () = health.run(log) => {}
    }
    first_checks.abort();
    drain(connections).await;
}
