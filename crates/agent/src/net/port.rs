//! The agent's loopback port, before the port accepts connections.
//!
//! A script that waits for the port expects the credentials to exist and to work. So the agent
//! first reserves the port, then writes its files, and opens the port last.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use conclave_input::time::now_ms;
use conclave_platform::process::allow_lingering_connections;
use tokio::net::{TcpListener, TcpSocket};

use super::listener::Listener;
use super::listening::BACKLOG;
use crate::error::SetupError;

/// A bound port that still refuses connections.
pub struct ReservedPort {
    socket: TcpSocket,
    address: SocketAddr,
    /// The Unix time since which no other process can have the port. `None` if closed connections
    /// linger on the port, because such a port can be reserved only without excluding others.
    exclusive_since_ms: Option<u64>,
}

impl ReservedPort {
    /// Fails if another process listens on `address`. Port 0 stands for any free port.
    pub fn reserve(address: SocketAddr) -> Result<Self, SetupError> {
        let bind = |is_exclusive: bool| -> io::Result<Self> {
            let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
            if !is_exclusive {
                allow_lingering_connections(&socket)?;
            }
            socket.bind(address)?;
            let address = socket.local_addr()?;
            Ok(Self { socket, address, exclusive_since_ms: is_exclusive.then(now_ms) })
        };
        bind(true).or_else(|_| bind(false)).map_err(|error| listen_error(address, &error))
    }

    /// The URL for AWS clients.
    pub fn endpoint(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Starts to accept connections.
    pub(crate) fn open(self) -> Result<Listener, SetupError> {
        let (listener, address) = self.listen()?;
        Ok(Listener::Port(listener, address))
    }

    /// Like [`Self::open`], for a protocol that needs the addresses of its clients.
    pub(crate) fn listen(self) -> Result<(TcpListener, SocketAddr), SetupError> {
        let Self { socket, address, .. } = self;
        // The connections inherit the option, so that their remains do not block the next start.
        let listener = allow_lingering_connections(&socket).and_then(|()| socket.listen(BACKLOG));
        Ok((listener.map_err(|error| listen_error(address, &error))?, address))
    }

    /// Opens the port, and returns the Unix time of the oldest signature that the agent may accept.
    ///
    /// Another user may have had the port, and may have recorded signed requests. A signature has
    /// its time in whole seconds, so the function waits for the first second in which only this
    /// process has the port.
    pub(crate) async fn open_for_signatures(self) -> Result<(Listener, u64), SetupError> {
        if let Some(since_ms) = self.exclusive_since_ms {
            let valid_from_ms = wait_for_second_after(since_ms).await;
            return Ok((self.open()?, valid_from_ms));
        }
        let listener = self.open()?;
        Ok((listener, wait_for_second_after(now_ms()).await))
    }
}

/// Fails unless this machine has the IP address. Leaves the port to a running agent.
pub fn check_port(address: SocketAddr) -> Result<(), SetupError> {
    let mut any_port = address;
    any_port.set_port(0);
    std::net::TcpListener::bind(any_port).map(drop).map_err(|error| listen_error(address, &error))
}

/// Returns the start of that second, in Unix milliseconds.
async fn wait_for_second_after(time_ms: u64) -> u64 {
    let second_ms = (time_ms + 1).next_multiple_of(1000);
    // The limit matters if the clock has been set back.
    let wait_ms = second_ms.saturating_sub(now_ms()).min(1000);
    tokio::time::sleep(Duration::from_millis(wait_ms)).await;
    second_ms
}

fn listen_error(address: SocketAddr, error: &io::Error) -> SetupError {
    let advice = match error.kind() {
        io::ErrorKind::AddrInUse => "stop the program that has the port, or choose another port",
        io::ErrorKind::AddrNotAvailable => {
            return SetupError::Unavailable(format!(
                "cannot listen on {address}: {error}; give an address of this machine"
            ));
        }
        _ => "choose another port",
    };
    SetupError::Invalid(format!("cannot listen on {address}: {error}; {advice}"))
}
