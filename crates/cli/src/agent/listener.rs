//! The agent's loopback port or Unix socket, and its HTTP/1.1 connections.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::fs::{self, Permissions};
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::graceful::GracefulShutdown;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, UnixListener, UnixSocket};
use tokio::task::JoinHandle;

use super::forward::Forwarder;
use crate::error::CliError;

/// How long a connection may be idle. The pools of the AWS SDKs close their connections earlier.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// The limit on connections without an authenticated request. Otherwise any local user could take
/// all file descriptors, which are often limited to 1,024.
const STRANGERS_MAX: usize = 512;
/// The pause after a failed accept. Most likely, the file descriptors are exhausted.
const ACCEPT_PAUSE: Duration = Duration::from_millis(250);
const HEAD_BYTES_MAX: usize = 16 * 1024;
const BACKLOG: u32 = 1_024;

pub(super) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

pub(crate) enum Listener {
    Port(TcpListener, SocketAddr),
    /// Dropping the listener removes the file.
    Socket(UnixListener, PathBuf),
}

impl Listener {
    pub(crate) async fn on_port(address: SocketAddr) -> Result<Self, CliError> {
        let failed = |error| {
            CliError::Usage(format!("cannot listen on {address}: {error}; choose another port"))
        };
        let listener = TcpListener::bind(address).await.map_err(failed)?;
        let bound = listener.local_addr().map_err(failed)?;
        Ok(Self::Port(listener, bound))
    }

    pub(super) fn on_socket(path: PathBuf, allow_group: bool) -> Result<Self, CliError> {
        match bind_socket(&path, if allow_group { 0o660 } else { 0o600 }) {
            Ok(listener) => Ok(Self::Socket(listener, path)),
            Err(source) => Err(CliError::File { verb: "listen on", path, source }),
        }
    }

    pub(crate) fn endpoint(&self) -> String {
        match self {
            Self::Port(_, address) => format!("http://{address}"),
            Self::Socket(_, path) => format!("unix://{}", path.display()),
        }
    }

    /// Waits for the next connection. Reports errors, and tries again.
    pub(super) async fn accept(&self, log: &dyn Fn(&str)) -> Box<dyn Stream> {
        loop {
            let accepted: io::Result<Box<dyn Stream>> = match self {
                Self::Port(listener, _) => listener.accept().await.map(|(stream, _)| {
                    let _ = stream.set_nodelay(true);
                    Box::new(stream) as _
                }),
                Self::Socket(listener, _) => {
                    listener.accept().await.map(|(stream, _)| Box::new(stream) as _)
                }
            };
            match accepted {
                Ok(stream) => return stream,
                Err(error) => log(&format!("warning: cannot accept a connection: {error}")),
            }
            tokio::time::sleep(ACCEPT_PAUSE).await;
        }
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        if let Self::Socket(_, path) = self {
            let _ = fs::remove_file(path);
        }
    }
}

/// Creates the socket, in place of the socket of a crashed agent. The mode is set before `listen`,
/// so nobody can connect under the default mode.
fn bind_socket(path: &Path, mode: u32) -> io::Result<UnixListener> {
    let is_socket = fs::symlink_metadata(path).is_ok_and(|found| found.file_type().is_socket());
    let is_dead = |error: io::Error| error.kind() == io::ErrorKind::ConnectionRefused;
    if is_socket && std::os::unix::net::UnixStream::connect(path).is_err_and(is_dead) {
        fs::remove_file(path)?;
    }
    let socket = UnixSocket::new_stream()?;
    socket.bind(path)?;
    fs::set_permissions(path, Permissions::from_mode(mode))?;
    socket.listen(BACKLOG)
}

/// The open connections of the agent.
pub(super) struct Connections {
    forwarder: Arc<Forwarder>,
    shutdown: GracefulShutdown,
    /// The connections without an authenticated request, oldest first.
    strangers: VecDeque<(Arc<AtomicBool>, JoinHandle<()>)>,
}

impl Connections {
    pub(super) fn new(forwarder: Forwarder) -> Self {
        Self {
            forwarder: Arc::new(forwarder),
            shutdown: GracefulShutdown::new(),
            strangers: VecDeque::new(),
        }
    }

    /// Serves a connection in a new task. Evicts the oldest stranger if there are too many.
    pub(super) fn serve(&mut self, stream: Box<dyn Stream>) {
        let is_authenticated = Arc::new(AtomicBool::new(self.forwarder.access_key.is_none()));
        let shared = (Arc::clone(&self.forwarder), Arc::clone(&is_authenticated));
        let service = service_fn(move |request| {
            let (forwarder, is_authenticated) = shared.clone();
            async move { Ok::<_, Infallible>(forwarder.forward(request, &is_authenticated).await) }
        });
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(IDLE_TIMEOUT)
            .max_buf_size(HEAD_BYTES_MAX)
            // libmongocrypt finds `Content-Length` only by this spelling.
            .title_case_headers(true)
            .serve_connection(TokioIo::new(stream), service);
        // A broken connection concerns only its client.
        let task = tokio::spawn(self.shutdown.watch(connection).map(drop));

        self.strangers.push_back((is_authenticated, task));
        self.strangers
            .retain(|(is_known, task)| !is_known.load(Ordering::Relaxed) && !task.is_finished());
        if self.strangers.len() > STRANGERS_MAX
            && let Some((_, oldest)) = self.strangers.pop_front()
        {
            oldest.abort();
        }
    }

    /// Closes the idle connections, and waits for the running requests.
    pub(super) async fn drain(self) {
        self.shutdown.shutdown().await;
    }
}
