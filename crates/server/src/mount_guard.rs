//! Keeps audit events out of a bare mount point, where the returning mount would hide them.
//!
//! A log shipper may remove every file, so an empty directory proves nothing, and no marker would
//! last. The node remembers on which mount it has seen the directory instead.

use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

/// The mount point of a directory, as this process has last accepted it.
#[derive(Default)]
pub(crate) struct MountGuard(Mutex<PathBuf>);

impl MountGuard {
    /// Fails if `dir` has fallen back to the file system below its mount. Blocks.
    pub(crate) fn check(&self, dir: &Path) -> io::Result<()> {
        self.accept(find_mount_point(dir)?)
    }

    fn accept(&self, present: PathBuf) -> io::Result<()> {
        let mut known = self.0.lock();
        if *known != present && known.starts_with(&present) {
            return Err(io::Error::other(format!(
                "{} is no longer mounted; mount it again, or restart the node to write below the mount point",
                known.display()
            )));
        }
        *known = present;
        Ok(())
    }
}

/// `dir` need not exist yet. The device number would not do, because a new mount may get another.
fn find_mount_point(dir: &Path) -> io::Result<PathBuf> {
    let mut path = std::path::absolute(dir)?;
    let device = loop {
        match path.metadata() {
            Err(error) if error.kind() == ErrorKind::NotFound && path.pop() => {}
            found => break found?.dev(),
        }
    };
    path = path.canonicalize()?;
    while let Some(parent) = path.parent()
        && parent.metadata()?.dev() == device
    {
        path.pop();
    }
    Ok(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mount_may_come_late_or_move_but_not_vanish() {
        let guard = MountGuard::default();
        let accepted = ["/", "/mnt/a", "/", "/mnt", "/mnt/a", "/mnt/b"]
            .map(|it| guard.accept(it.into()).is_ok());
        assert_eq!(accepted, [true, true, false, false, true, true]);
        assert_eq!(
            find_mount_point(Path::new("/proc/self/absent/logs")).unwrap(),
            Path::new("/proc")
        );
    }
}
