//! A Unix socket that keeps its file. Clients find a socket only by that file, so the agent would
//! be out of reach after somebody has deleted or replaced it.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::net::{UnixListener, UnixSocket, UnixStream};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::sleep;

use super::listening::{BACKLOG, SocketReport};
use crate::error::SetupError;
use crate::followed_file::use_file;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How long a stopping agent waits for the removal of the file. The next start replaces one that stays.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(2);

/// Has a new socket if the file was gone.
type CheckResult = Result<Option<BoundSocket>, SetupError>;

/// Dropping the socket removes its file, but no other file of the same name.
pub(crate) struct SocketFile {
    bound: BoundSocket,
    path: PathBuf,
    mode: u32,
    next_check: BoxFuture<'static, CheckResult>,
    report: watch::Sender<SocketReport>,
}

struct BoundSocket {
    listener: UnixListener,
    file: FileId,
}

/// A listener holds its inode, so no later file can get the same number.
#[derive(Clone, Copy, PartialEq, Eq)]
struct FileId {
    device: u64,
    inode: u64,
}

impl SocketFile {
    pub(crate) async fn create(path: PathBuf, mode: u32) -> Result<Self, SetupError> {
        let runtime = Handle::current();
        let bound = use_file(&path, move |path| bind(path, mode, &runtime)).await?;
        let next_check = check_later(path.clone(), mode, bound.file).boxed();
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
                checked = &mut self.next_check => self.finish_check(checked),
                accepted = self.bound.listener.accept() => return Ok(accepted?.0),
            }
        }
    }

    fn finish_check(&mut self, checked: CheckResult) {
        self.apply(checked);
        self.next_check = check_later(self.path.clone(), self.mode, self.bound.file).boxed();
    }

    fn apply(&mut self, checked: CheckResult) {
        let path = self.path.display();
        let event = format!("warning: the socket {path} was deleted or replaced");
        let report = match checked {
            Ok(None) if !self.report.borrow().is_lost => return,
            Ok(None) => SocketReport { is_lost: false, line: format!("the socket {path} is back") },
            Ok(Some(bound)) => {
                self.bound = bound;
                SocketReport { is_lost: false, line: format!("{event}; created it again") }
            }
            Err(error) => SocketReport {
                is_lost: true,
                line: format!(
                    "{event}, or is out of reach, so no new client reaches this agent: {error}"
                ),
            },
        };
        if !report.is_lost || *self.report.borrow() != report {
            self.report.send_replace(report);
        }
    }
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        let path = self.path.clone();
        let file = self.bound.file;
        let (removed, removal) = mpsc::channel();
        let _ = std::thread::Builder::new().spawn(move || {
            if file.is_at(&path) {
                let _ = fs::remove_file(&path);
            }
            removed.send(())
        });
        let _ = removal.recv_timeout(REMOVAL_TIMEOUT);
    }
}

impl FileId {
    fn is_at(self, path: &Path) -> bool {
        Self::of(path).is_ok_and(|found| found == self)
    }

    fn of(path: &Path) -> io::Result<Self> {
        fs::symlink_metadata(path).map(|file| Self { device: file.dev(), inode: file.ino() })
    }
}

/// Leaves the socket of another running agent alone, and takes the name back when it is free.
async fn check_later(path: PathBuf, mode: u32, own: FileId) -> CheckResult {
    sleep(CHECK_INTERVAL).await;
    let runtime = Handle::current();
    use_file(&path, move |path| (!own.is_at(path)).then(|| bind(path, mode, &runtime)).transpose())
        .await
}

pub(super) fn require_no_other_file(path: &Path) -> Result<(), SetupError> {
    if fs::symlink_metadata(path).is_ok_and(|found| !found.file_type().is_socket()) {
        let problem = format!("cannot listen on {}: another file has this name", path.display());
        return Err(SetupError::Unavailable(problem));
    }
    Ok(())
}

fn bind(path: &Path, mode: u32, runtime: &Handle) -> Result<BoundSocket, SetupError> {
    let _context = runtime.enter();
    require_no_other_file(path)?;
    replace_dead_socket(path, mode).map_err(|source| match source.kind() {
        io::ErrorKind::AddrInUse => SetupError::Invalid(format!(
            "cannot listen on {}: {source}; another agent is running",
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

    async fn create(path: &Path) -> SocketFile {
        SocketFile::create(path.to_owned(), 0o660).await.unwrap()
    }

    async fn check(socket: &mut SocketFile) {
        let checked = (&mut socket.next_check).await;
        socket.finish_check(checked);
    }

    #[tokio::test]
    async fn a_deleted_socket_comes_back_with_its_mode() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("socket");
        let mut socket = create(&path).await;
        fs::remove_file(&path).unwrap();
        check(&mut socket).await;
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
        let mut old = create(&path).await;
        fs::remove_file(&path).unwrap();
        let new = create(&path).await;
        check(&mut old).await;
        let mut reports = old.subscribe();
        assert!(reports.borrow_and_update().is_lost);
        check(&mut old).await;
        assert!(!reports.has_changed().unwrap(), "one warning is enough");
        drop(old);
        assert!(new.bound.file.is_at(&new.path));
    }

    #[tokio::test]
    async fn a_socket_is_lost_until_its_directory_is_back() {
        let dir = tempfile::tempdir().unwrap();
        let mut socket = create(&dir.path().join("socket")).await;
        fs::remove_dir_all(&dir).unwrap();
        check(&mut socket).await;
        assert!(socket.report.borrow().is_lost);
        fs::create_dir(&dir).unwrap();
        check(&mut socket).await;
        assert!(socket.bound.file.is_at(&socket.path) && !socket.report.borrow().is_lost);
    }
}
