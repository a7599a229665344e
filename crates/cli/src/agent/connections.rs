//! The agent's HTTP/1.1 connections.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::graceful::GracefulShutdown;
use tokio::task::JoinHandle;

use super::entrance::Admission;
use super::forward::Forwarder;
use super::listener::Stream;

/// How long a connection may be idle. The pools of the AWS SDKs close their connections earlier.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// The limit on connections without an authenticated request. Otherwise any local user could take
/// all file descriptors, which are often limited to 1,024.
const STRANGERS_MAX: usize = 512;
const HEAD_BYTES_MAX: usize = 16 * 1024;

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
        let is_checked = matches!(self.forwarder.admission, Admission::Kernel);
        let is_authenticated = Arc::new(AtomicBool::new(is_checked));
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
