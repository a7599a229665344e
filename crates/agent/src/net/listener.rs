//! The agent's loopback port or Unix socket.

use std::fs::{self, Permissions};
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::{Path, PathBuf};

use conclave_transport::{Accept, ByteStream};
use tokio::net::{TcpListener, UnixListener, UnixSocket};

use crate::error::SetupError;

pub(crate) const BACKLOG: u32 = 1_024;

pub(crate) enum Listener {
    Port(TcpListener, SocketAddr),
    /// Dropping the listener removes the file.
    Socket(UnixListener, PathBuf),
}

impl Listener {
    pub(crate) fn on_socket(path: PathBuf, allow_group: bool) -> Result<Self, SetupError> {
        if path.starts_with("unix:") {
            let problem = format!("give the socket {} as a path, without unix://", path.display());
            return Err(SetupError::Invalid(problem));
        }
        match bind_socket(&path, if allow_group { 0o660 } else { 0o600 }) {
            Ok(listener) => Ok(Self::Socket(listener, path)),
            Err(source) if source.kind() == io::ErrorKind::AddrInUse => {
                Err(SetupError::Invalid(format!(
                    "cannot listen on {}: {source}; another agent is running, or another file has this name",
                    path.display()
                )))
            }
            Err(source) => Err(SetupError::File { verb: "listen on", path, source }),
        }
    }

    pub(crate) fn endpoint(&self) -> String {
        match self {
            Self::Port(_, address) => format!("http://{address}"),
            Self::Socket(_, path) => format!("unix://{}", path.display()),
        }
    }
}

impl Accept for Listener {
    async fn next_stream(&mut self) -> io::Result<Box<dyn ByteStream>> {
        match self {
            Self::Port(listener, _) => listener.next_stream().await,
            Self::Socket(listener, _) => Ok(Box::new(listener.accept().await?.0)),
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
