//! Takes the place of `socket_file` on Windows, where the agent serves only ports.

use std::io;
use std::path::{Path, PathBuf};

use tokio::net::TcpStream;
use tokio::sync::watch;

use super::listening::SocketReport;
use crate::error::SetupError;

/// No value of this type exists.
pub(crate) enum SocketFile {}

impl SocketFile {
    pub(crate) async fn create(path: PathBuf, _mode: u32) -> Result<Self, SetupError> {
        Err(refuse(&path))
    }

    pub(crate) fn path(&self) -> &Path {
        match *self {}
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<SocketReport> {
        match *self {}
    }

    pub(crate) async fn accept(&mut self) -> io::Result<TcpStream> {
        match *self {}
    }
}

pub(super) fn require_no_other_file(path: &Path) -> Result<(), SetupError> {
    Err(refuse(path))
}

fn refuse(path: &Path) -> SetupError {
    SetupError::Invalid(format!(
        "cannot listen on {}: a Unix socket needs Linux or macOS; on Windows, use a port, as with --listen",
        path.display()
    ))
}
