//! Accepts connections, and drains them at the end.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;

use conclave_transport::{ACCEPT_PAUSE, DRAIN_TIMEOUT};
use tokio::net::TcpListener;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{sleep, timeout};

use super::connection::{Connection, Service};
use super::credentials::{Credentials, TlsPaths};
use crate::error::SetupError;
use crate::kmip::engine::Engine;
use crate::net::ReservedPort;

/// The limit on unfinished handshakes. A further one ends the oldest, so idle connections of
/// unauthenticated clients lock nobody out.
const HANDSHAKES_MAX: usize = 256;

/// An open port, with its TLS files.
pub struct Entrance {
    listener: TcpListener,
    address: SocketAddr,
    credentials: Credentials,
}

impl Entrance {
    /// Reads the files, and then opens the port. Port 0 stands for any free port.
    pub async fn open(address: SocketAddr, paths: TlsPaths) -> Result<Self, SetupError> {
        let credentials = Credentials::load(paths).await;
        let (listener, address) = ReservedPort::reserve(address)?.listen()?;
        Ok(Self { listener, address, credentials })
    }

    /// The address of the port, as `IP:PORT`.
    pub fn endpoint(&self) -> String {
        self.address.to_string()
    }
}

/// Serves until `stop` completes, and then lets running requests finish. `log` gets the warnings.
pub async fn serve(
    Entrance { listener, credentials, .. }: Entrance,
    engine: Arc<Engine>,
    log: &dyn Fn(&str),
    stop: impl Future<Output = ()>,
) {
    let service = Arc::new(Service::new(engine, credentials));
    let mut connections = JoinSet::new();
    tokio::select! {
        () = stop => {}
        () = accept_forever(listener, &service, &mut connections) => {}
        () = service.credentials.reload_forever(log) => {}
        () = service.failures.report_forever(log) => {}
        () = service.refusals.report_forever(log) => {}
        () = service.overload.report_forever(log) => {}
    }
    service.is_stopping.send_replace(true);
    let draining = async { while connections.join_next().await.is_some() {} };
    let _ = timeout(DRAIN_TIMEOUT, draining).await;
    service.failures.flush(log);
    service.refusals.flush(log);
    service.overload.flush(log);
}

async fn accept_forever(
    listener: TcpListener,
    service: &Arc<Service>,
    connections: &mut JoinSet<()>,
) {
    let mut handshakes: JoinSet<Option<Connection>> = JoinSet::new();
    let mut oldest_first: VecDeque<AbortHandle> = VecDeque::new();
    loop {
        tokio::select! {
            // Finished work comes first, so that a flood of new connections cannot delay it.
            biased;
            Some(finished) = handshakes.join_next() => {
                if let Ok(Some(connection)) = finished {
                    connections.spawn(connection.run());
                }
            }
            Some(_) = connections.join_next() => {}
            accepted = listener.accept() => match accepted {
                Ok((stream, peer)) => {
                    let handshake = Connection::accept(Arc::clone(service), stream, peer);
                    oldest_first.retain(|handshake| !handshake.is_finished());
                    oldest_first.push_back(handshakes.spawn(handshake));
                    if oldest_first.len() > HANDSHAKES_MAX
                        && let Some(oldest) = oldest_first.pop_front()
                    {
                        oldest.abort();
                    }
                }
                Err(error) => {
                    service.overload.push(format!("cannot accept a connection: {error}"));
                    sleep(ACCEPT_PAUSE).await;
                }
            },
        }
    }
}
