//! The agent's loopback port or Unix socket.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use conclave_transport::{Accept, ByteStream};
use tokio::net::TcpListener;
use tokio::sync::watch;

use super::listening::SocketReport;
#[cfg(windows)]
use super::no_socket_file::{SocketFile, require_no_other_file};
#[cfg(unix)]
use super::socket_file::{SocketFile, require_no_other_file};
use crate::error::SetupError;
use crate::followed_file::use_file;
use crate::private_file::check_creatable;

pub(crate) enum Listener {
    Port(TcpListener, SocketAddr),
    Socket(SocketFile),
}

impl Listener {
    pub(crate) async fn on_socket(path: PathBuf, allow_group: bool) -> Result<Self, SetupError> {
        if path.starts_with("unix:") {
            let problem = format!("give the socket {} as a path, without unix://", path.display());
            return Err(SetupError::Invalid(problem));
        }
        SocketFile::create(path, if allow_group { 0o660 } else { 0o600 }).await.map(Self::Socket)
    }

    pub(crate) fn endpoint(&self) -> String {
        match self {
            Self::Port(_, address) => format!("http://{address}"),
            Self::Socket(socket) => format!("unix://{}", socket.path().display()),
        }
    }

    /// What happens to the socket's file. For a port, the channel is closed.
    pub(crate) fn subscribe(&self) -> watch::Receiver<SocketReport> {
        match self {
            Self::Port(..) => watch::channel(SocketReport::default()).1,
            Self::Socket(socket) => socket.subscribe(),
        }
    }
}

impl Accept for Listener {
    async fn next_stream(&mut self) -> io::Result<Box<dyn ByteStream>> {
        match self {
            Self::Port(listener, _) => listener.next_stream().await,
            Self::Socket(socket) => Ok(Box::new(socket.accept().await?)),
        }
    }
}

/// Fails unless this user could create a socket at `path`, once a running agent has ended.
pub async fn check_socket(path: &Path) -> Result<(), SetupError> {
    use_file(path, |path| check_creatable(path).and_then(|()| require_no_other_file(path))).await
}
