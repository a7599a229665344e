//! The connections to the agent that wait for the next request.

use std::fs::File;
use std::os::fd::{AsRawFd, IntoRawFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::process;
use std::time::{Duration, Instant};

use socket2::Socket;

/// Each takes one of the host's file descriptors.
const IDLE_MAX: usize = 64;
/// By then, the agent has closed a connection.
const IDLE_TIME_MAX: Duration = Duration::from_secs(1);

/// A stack, so that a light load uses the same connection again.
#[derive(Default)]
pub(crate) struct IdleConnections(Vec<IdleConnection>);

impl IdleConnections {
    pub(crate) fn take(&mut self) -> Option<IdleConnection> {
        let now = Instant::now();
        self.0.retain(|connection| now < connection.idle_since + IDLE_TIME_MAX);
        self.0.pop()
    }

    pub(crate) fn put(&mut self, connection: IdleConnection) {
        if self.0.len() < IDLE_MAX {
            self.0.push(connection);
        }
    }
}

/// A descriptor that the library holds between two calls. Meanwhile the host may fork, or close all
/// descriptors and get the same number for a file of its own, so the library checks it before it
/// uses or closes it.
pub(crate) struct IdleConnection {
    file: Option<File>,
    identity: FileIdentity,
    process_id: u32,
    idle_since: Instant,
}

/// The device and the inode.
type FileIdentity = (u64, u64);

impl IdleConnection {
    /// Closes a socket with the number of a standard stream. A host that has closed that stream may
    /// still write to it.
    pub(crate) fn new(socket: Socket) -> Option<Self> {
        if socket.as_raw_fd() <= libc::STDERR_FILENO {
            return None;
        }
        let file = File::from(OwnedFd::from(socket));
        Some(Self {
            identity: identify(&file)?,
            file: Some(file),
            process_id: process::id(),
            idle_since: Instant::now(),
        })
    }

    /// `None` if the connection belongs to the parent process, or the host has closed it.
    pub(crate) fn into_socket(mut self) -> Option<Socket> {
        let file = self.take_own_file()?;
        (self.process_id == process::id()).then(|| OwnedFd::from(file).into())
    }

    fn take_own_file(&mut self) -> Option<File> {
        let file = self.file.take()?;
        if identify(&file) == Some(self.identity) {
            return Some(file);
        }
        let _ = file.into_raw_fd();
        None
    }
}

impl Drop for IdleConnection {
    fn drop(&mut self) {
        drop(self.take_own_file());
    }
}

fn identify(file: &File) -> Option<FileIdentity> {
    file.metadata().ok().map(|metadata| (metadata.dev(), metadata.ino()))
}
