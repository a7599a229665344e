//! A Unix socket that keeps its file. Clients find a socket only by that file, so the agent would
//! be out of reach after somebody has deleted or replaced it.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::FutureExt;
use tokio::net::{UnixListener, UnixSocket, UnixStream};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use crate::error::SetupError;

pub(crate) const BACKLOG: u32 = 1_024;
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Dropping the socket removes its file, but no other file of the same name.
pub(crate) struct SocketFile {
    bound: BoundSocket,
    path: PathBuf,
    mode: u32,
    next_check: Instant,
    report: watch::Sender<SocketReport>,
}

/// The last event in the life of the file.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct SocketReport {
    /// Whether new clients cannot reach the agent.
    pub(crate) is_lost: bool,
    /// For the log.
    pub(crate) line: String,
}

struct BoundSocket {
    listener: UnixListener,
    file: FileId,
}

/// A listener holds its inode, so no later file can get the same number.
#[derive(PartialEq, Eq)]
struct FileId {
    device: u64,
    inode: u64,
}

impl SocketFile {
    pub(crate) fn create(path: PathBuf, mode: u32) -> Result<Self, SetupError> {
        let bound = bind(&path, mode)?;
        let next_check = Instant::now() + CHECK_INTERVAL;
        Ok(Self { bound, path, mode, next_check, report: watch::Sender::default() })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<SocketReport> {
        self.report.subscribe()
    }

    /// Waits for a connection, and meanwhile looks after the file.
    pub(crate) async fn accept(&mut self) -> io::Result<UnixStream> {
        loop {
            tokio::select! {
                biased;
                () = sleep_until(self.next_check) => {}
                accepted = self.bound.listener.accept() => return Ok(accepted?.0),
            }
            self.restore_file();
            self.next_check = Instant::now() + CHECK_INTERVAL;
        }
    }

    fn has_file(&self) -> bool {
        FileId::of(&self.path).is_ok_and(|found| found == self.bound.file)
    }

    /// Leaves the socket of another running agent alone, and takes the name back when it is free.
    fn restore_file(&mut self) {
        let path = self.path.display();
        if self.has_file() {
            if self.report.borrow().is_lost {
                let line = format!("the socket {path} is back");
                self.report.send_replace(SocketReport { is_lost: false, line });
            }
            return;
        }
        let event = format!("warning: the socket {path} was deleted or replaced");
        let report = match bind(&self.path, self.mode) {
            Ok(bound) => {
                self.bound = bound;
                SocketReport { is_lost: false, line: format!("{event}; created it again") }
            }
            Err(error) => SocketReport {
                is_lost: true,
                line: format!("{event}, so no new client reaches this agent: {error}"),
            },
        };
        if !report.is_lost || *self.report.borrow() != report {
            self.report.send_replace(report);
        }
    }
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        if self.has_file() {
            let _ = fs::remove_file(&self.path);
        }
    }
}

impl FileId {
    fn of(path: &Path) -> io::Result<Self> {
        fs::symlink_metadata(path).map(|file| Self { device: file.dev(), inode: file.ino() })
    }
}

fn bind(path: &Path, mode: u32) -> Result<BoundSocket, SetupError> {
    replace_dead_socket(path, mode).map_err(|source| match source.kind() {
        io::ErrorKind::AddrInUse => SetupError::Invalid(format!(
            "cannot listen on {}: {source}; another agent is running, or another file has this name",
            path.display()
        )),
        _ => SetupError::File { verb: "listen on", path: path.to_owned(), source },
    })
}

/// Creates the socket, in place of the socket of a crashed agent. The mode is set before `listen`,
/// so nobody can connect under the default mode.
fn replace_dead_socket(path: &Path, mode: u32) -> io::Result<BoundSocket> {
    if is_dead_socket(path)? {
        fs::remove_file(path)?;
    }
    let socket = UnixSocket::new_stream()?;
    socket.bind(path)?;
    let file = FileId::of(path)?;
    fs::set_permissions(path, Permissions::from_mode(mode))?;
    Ok(BoundSocket { listener: socket.listen(BACKLOG)?, file })
}

/// Never waits: the kernel refuses at once, whereas the owner of a live socket may hang.
fn is_dead_socket(path: &Path) -> io::Result<bool> {
    if !fs::symlink_metadata(path).is_ok_and(|found| found.file_type().is_socket()) {
        return Ok(false);
    }
    let attempt = UnixSocket::new_stream()?.connect(path).now_or_never();
    Ok(matches!(attempt, Some(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn create(path: &Path) -> SocketFile {
        SocketFile::create(path.to_owned(), 0o660).unwrap()
    }

    #[tokio::test]
    async fn a_deleted_socket_comes_back_with_its_mode() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("socket");
        let mut socket = create(&path);
        fs::remove_file(&path).unwrap();
        socket.restore_file();
        assert!(socket.report.borrow().line.ends_with("created it again"));
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o660);
        let _client = UnixStream::connect(&path).await.unwrap();
        socket.accept().await.unwrap();
        drop(socket);
        assert!(!path.exists());
    }

    #[tokio::test]
    async fn the_socket_of_a_successor_is_neither_replaced_nor_removed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("socket");
        let mut old = create(&path);
        fs::remove_file(&path).unwrap();
        let new = create(&path);
        old.restore_file();
        let mut reports = old.subscribe();
        assert!(reports.borrow_and_update().is_lost);
        old.restore_file();
        assert!(!reports.has_changed().unwrap(), "one warning is enough");
        drop(old);
        assert!(new.has_file());
    }

    #[tokio::test]
    async fn a_socket_is_lost_until_its_directory_is_back() {
        let dir = tempfile::tempdir().unwrap();
        let mut socket = create(&dir.path().join("socket"));
        fs::remove_dir_all(&dir).unwrap();
        socket.restore_file();
        assert!(socket.report.borrow().is_lost);
        fs::create_dir(&dir).unwrap();
        socket.restore_file();
        assert!(socket.has_file() && !socket.report.borrow().is_lost);
    }
}
