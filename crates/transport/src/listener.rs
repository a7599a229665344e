//! The accept loop of a TLS listener.
//!
//! No request is read before the peer's certificate is checked, except on the SigV4 listener. Every resource and every wait has a
//! limit: see `permits`, `profile` and `timeouts`.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::watch;
use tracing::{debug, warn};

use crate::app::App;
use crate::certificates::ActiveTls;
use crate::connection_task::{ConnectionTask, DRAIN_TIMEOUT};
use crate::counters::ListenerCounters;
use crate::permits::{Permits, Quota};
use crate::profile::Profile;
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
    socket.set_reuseaddr(true)?;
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
        let Some(permit) = permits.try_acquire(remote.ip()) else {
            counters.rejected.fetch_add(1, Ordering::Relaxed);
            debug!(%remote, "connection rejected: a connection quota is exhausted");
            continue;
        };
        let accepted = ConnectionTask {
            profile: settings.profile,
            remote,
            tls: settings.tls.clone(),
            app: Arc::clone(&settings.app),
            counters: Arc::clone(counters),
            stop: stop.clone(),
        };
        let (connected, permits) = (connected.clone(), Arc::clone(&permits));
        tokio::spawn(async move {
            accepted.run(stream, permit, &permits).await;
            drop(connected);
        });
    }
    drop(connected);
    let _ = tokio::time::timeout(DRAIN_TIMEOUT, all_ended.recv()).await;
}
