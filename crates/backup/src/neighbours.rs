//! Blocking calls to the backup directory, and to the files that S3 needs.

use std::io;
use std::mem::ManuallyDrop;
use std::path::Path;
use std::thread;
use std::time::Duration;

use conclave_neighbour::{DEADLINE, Neighbour};
use conclave_planted_bugs::Bug;
use tokio::sync::oneshot;

/// How long a node waits for one call. It reports the call much earlier, after [`DEADLINE`], but a
/// file server that is merely slow must still get its backups.
pub(crate) const NODE_WAIT_MAX: Duration = Duration::from_secs(60);

/// A backup job has up to 16 calls at once, and the key journal must not queue behind them.
const DIRECTORY_THREADS_MAX: usize = 20;

/// The threads for all calls of this process to the backup directory `path`.
pub fn directory_neighbour(path: &Path) -> Neighbour {
    let name = format!("the backup directory {}", path.display());
    Neighbour::with_threads(name, DIRECTORY_THREADS_MAX)
}

/// The threads for all calls of this process to the audit archive in `path`.
pub fn archive_neighbour(path: &Path) -> Neighbour {
    Neighbour::with_threads(format!("the audit archive {}", path.display()), DIRECTORY_THREADS_MAX)
}

/// Runs `work` on a thread of `neighbour`. If the work has begun but misses the neighbour's
/// deadline, this goes on waiting, for `wait_max` in total.
pub(crate) async fn call<T: Send + 'static>(
    neighbour: &Neighbour,
    wait_max: Duration,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    if Bug::BackupCallBlocks.is_active() {
        return Ok(work());
    }
    let (send, result) = oneshot::channel();
    let deadline = DEADLINE.min(wait_max);
    match neighbour.call_within(deadline, move || drop(send.send(work()))).await {
        Ok(()) => Ok(result.await.expect("finished work has sent its result")),
        Err(error) => match tokio::time::timeout(wait_max - deadline, result).await {
            Ok(Ok(late)) => Ok(late),
            Ok(Err(_)) | Err(_) => Err(error.into()),
        },
    }
}

/// An open file or directory that async code may hold. Closing it can hang like any other call, so
/// dropping the handle leaves that to a new thread. Only a successful call makes a handle, so a
/// hanging directory cannot collect such threads.
#[derive(Debug)]
pub(crate) struct Handle<T: Send + 'static>(Option<T>);

impl<T: Send + 'static> Handle<T> {
    pub(crate) fn new(open: T) -> Self {
        Self(Some(open))
    }

    /// Only a neighbour's thread may make system calls with it.
    pub(crate) fn get(&self) -> &T {
        self.0.as_ref().expect("only the end of the handle takes the value")
    }

    /// Only for a neighbour's thread.
    pub(crate) fn into_inner(mut self) -> T {
        self.0.take().expect("only the end of the handle takes the value")
    }
}

impl<T: Send + 'static> Drop for Handle<T> {
    fn drop(&mut self) {
        // If no thread can start, a leaked descriptor does less harm than a blocked caller.
        let Some(open) = self.0.take().map(ManuallyDrop::new) else { return };
        let close = move || drop(ManuallyDrop::into_inner(open));
        let _ = thread::Builder::new().name("neighbour".to_owned()).spawn(close);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    /// Reports the thread that closes it.
    struct OpenFile(mpsc::Sender<thread::ThreadId>);

    impl Drop for OpenFile {
        fn drop(&mut self) {
            self.0.send(thread::current().id()).unwrap();
        }
    }

    #[tokio::test]
    async fn the_caller_of_a_hanging_directory_does_not_close_its_file() {
        let neighbour = Neighbour::new("a hanging directory");
        let wait_max = Duration::from_millis(10);
        let (_mount, answer) = mpsc::channel::<()>();
        let error = call(&neighbour, wait_max, move || answer.recv()).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);

        let (report, closer) = mpsc::channel();
        let file = Handle::new(OpenFile(report));
        call(&neighbour, wait_max, move || drop(file.into_inner())).await.unwrap_err();
        assert_ne!(closer.recv().unwrap(), thread::current().id());
    }
}
