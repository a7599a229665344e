//! The accept loop of a TLS listener.
//!
//! No request is read before the peer's certificate is checked, except on the SigV4 listener. Every resource and every wait has a
//! limit: see `permits`, `profile` and `timeouts`.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use conclave_platform::process::allow_lingering_connections;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, watch};
use tracing::{debug, warn};

use crate::app::App;
use crate::certificates::ActiveTls;
use crate::connection::RemoteAddress;
use crate::connection_task::{ConnectionTask, DRAIN_TIMEOUT};
use crate::counters::ListenerCounters;
use crate::permits::{ConnectionPermit, Permits, Quota};
use crate::profile::Profile;
use crate::proxy::{Network, ProxyReader};
use crate::shutdown::shutdown_requested;

/// The length of the kernel's accept queue, capped by `net.core.somaxconn`. With the default of
/// 128, connections are silently lost when many clients reconnect after an outage.
const BACKLOG: u32 = 4_096;

/// The settings and the application of a listener.
pub struct Listener<A> {
    /// [`crate::API_PROFILE`], [`crate::SIGV4_PROFILE`] or [`crate::PEER_PROFILE`].
    pub profile: Profile,
    /// The limits on connections.
    pub quota: Quota,
    /// The addresses that must send a PROXY header. `None` for a port that never accepts a header.
    pub proxies: Option<Vec<Network>>,
    /// From [`crate::Certificates::watch`].
    pub tls: watch::Receiver<Arc<ActiveTls>>,
    /// Handles the requests.
    pub app: Arc<A>,
    /// Updated by the listener.
    pub counters: Arc<ListenerCounters>,
}

/// Binds a port with a long accept queue.
///
/// # Errors
/// If the address is in use or not available.
pub fn bind(address: SocketAddr) -> std::io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    allow_lingering_connections(&socket)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// Serves until `stop` becomes true, then lets open requests end.
pub async fn serve(
    listener: TcpListener,
    settings: Listener<impl App>,
    mut stop: watch::Receiver<bool>,
) {
    let permits = Permits::new(settings.quota);
    let proxy = Arc::new(ProxyReader::new(settings.proxies));
    // Each connection holds a sender, so the channel closes after the last connection.
    let (connected, mut all_ended) = tokio::sync::mpsc::channel::<Infallible>(1);
    loop {
        let (stream, remote) = tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    // Most likely the file descriptors are exhausted. Wait for connections to
                    // close.
                    warn!(%error, "cannot accept a connection");
                    tokio::time::sleep(Duration::from_millis(50)).await;
                    continue;
                }
            },
            () = shutdown_requested(&mut stop) => break,
        };
        let counters = &settings.counters;
        counters.accepted.fetch_add(1, Ordering::Relaxed);
        let is_listed = proxy.is_listed(remote);
        let permit = match is_listed {
            true => proxy.try_acquire().map(FirstPermit::Header),
            false => permits.try_acquire(remote.ip()).map(FirstPermit::Handshake),
        };
        let Some(permit) = permit else {
            count_rejection(counters, remote);
            continue;
        };
        let accepted = ConnectionTask {
            profile: settings.profile,
            remote: RemoteAddress::direct(remote),
            header_check: (!is_listed).then(|| Arc::clone(&proxy)),
            tls: settings.tls.clone(),
            app: Arc::clone(&settings.app),
            counters: Arc::clone(counters),
            stop: stop.clone(),
        };
        let (connected, permits) = (connected.clone(), Arc::clone(&permits));
        let proxy = Arc::clone(&proxy);
        tokio::spawn(async move {
            serve_connection(accepted, stream, permit, &permits, &proxy).await;
            drop(connected);
        });
    }
    drop(connected);
    let _ = tokio::time::timeout(DRAIN_TIMEOUT, all_ended.recv()).await;
}

/// The permit for the first step of a connection.
enum FirstPermit {
    Header(OwnedSemaphorePermit),
    Handshake(ConnectionPermit),
}

/// Reads the PROXY header of a listed address, so that the quotas count the client's address.
async fn serve_connection(
    mut task: ConnectionTask<impl App>,
    mut stream: TcpStream,
    permit: FirstPermit,
    permits: &Arc<Permits>,
    proxy: &ProxyReader,
) {
    let permit = match permit {
        FirstPermit::Handshake(permit) => permit,
        FirstPermit::Header(waiting) => {
            let Some(remote) = proxy.read(&mut stream, task.remote.client).await else {
                task.counters.handshake_failures.fetch_add(1, Ordering::Relaxed);
                return;
            };
            drop(waiting);
            task.remote = remote;
            let Some(permit) = permits.try_acquire(remote.client.ip()) else {
                return count_rejection(&task.counters, remote.client);
            };
            permit
        }
    };
    task.run(stream, permit, permits).await;
}

fn count_rejection(counters: &ListenerCounters, remote: SocketAddr) {
    counters.rejected.fetch_add(1, Ordering::Relaxed);
    debug!(%remote, "connection rejected: a connection quota is exhausted");
}
