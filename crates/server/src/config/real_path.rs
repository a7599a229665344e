//! Resolves the symbolic links in a configured path, whose mount may hang.
//!
//! The configuration is read before the runtime exists, so this module cannot use a `Neighbour`.

use std::collections::BTreeSet;
use std::io;
use std::path::{Component, Path, PathBuf};
use std::sync::mpsc;
use std::time::Duration;

use conclave_neighbour::DEADLINE;
use parking_lot::Mutex;

/// The paths whose lookup is overdue. They get no further thread until it ends.
static HANGING: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

/// Whether `path` leads into `data_dir`. Neither needs to exist. A directory that hangs counts as
/// no link, like one that fails, because a running node survives it and so must a start.
pub(super) fn is_inside(path: &Path, data_dir: &Path) -> bool {
    let bounded = |path: &Path| look_up_within(DEADLINE, path, Path::canonicalize);
    resolve_links(path, bounded).starts_with(resolve_links(data_dir, Path::canonicalize))
}

/// Whether one of two directories contains the other. Both may hang.
pub(super) fn overlap(one: &Path, other: &Path) -> bool {
    let bounded = |path: &Path| look_up_within(DEADLINE, path, Path::canonicalize);
    let [one, other] = [one, other].map(|path| resolve_links(path, bounded));
    one.starts_with(&other) || other.starts_with(&one)
}

/// Converts `path` to an absolute path without links and without `..`.
fn resolve_links(path: &Path, look_up: impl Fn(&Path) -> io::Result<PathBuf>) -> PathBuf {
    let mut resolved = PathBuf::new();
    for part in Path::new(".").join(path).components() {
        if part == Component::ParentDir {
            resolved.pop();
        } else {
            resolved.push(part);
            resolved = look_up(&resolved).unwrap_or(resolved);
        }
    }
    resolved
}

fn look_up_within(
    deadline: Duration,
    path: &Path,
    look_up: fn(&Path) -> io::Result<PathBuf>,
) -> io::Result<PathBuf> {
    if HANGING.lock().iter().any(|hanging| path.starts_with(hanging)) {
        return Err(io::ErrorKind::TimedOut.into());
    }
    let (send, result) = mpsc::channel();
    let own = path.to_owned();
    let spawned = std::thread::Builder::new().spawn(move || {
        let _ = send.send(look_up(&own));
        HANGING.lock().remove(&own);
    });
    if spawned.is_err() {
        return look_up(path);
    }
    result.recv_timeout(deadline).unwrap_or_else(|_| {
        // Under the lock, either the result has arrived or the thread has yet to remove the entry.
        let mut hanging = HANGING.lock();
        result.try_recv().unwrap_or_else(|_| {
            hanging.insert(path.to_owned());
            Err(io::ErrorKind::TimedOut.into())
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hanging_mount_costs_one_thread_and_is_asked_again_once_it_answers() {
        static MOUNT: Mutex<u32> = Mutex::new(0);
        fn look_up(_: &Path) -> io::Result<PathBuf> {
            *MOUNT.lock() += 1;
            Ok("/target".into())
        }
        let held = MOUNT.lock();
        for path in ["/hanging", "/hanging/backups", "/hanging"] {
            let result = look_up_within(Duration::from_millis(1), Path::new(path), look_up);
            assert_eq!(result.unwrap_err().kind(), io::ErrorKind::TimedOut);
        }
        drop(held);
        let answer = (0..6_000).find_map(|_| {
            std::thread::sleep(Duration::from_millis(10));
            look_up_within(DEADLINE, Path::new("/hanging"), look_up).ok()
        });
        assert_eq!(answer, Some("/target".into()));
        assert_eq!(*MOUNT.lock(), 2);
    }
}
