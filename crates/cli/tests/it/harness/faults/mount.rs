//! A directory on a file server that can fail: bindfs in front of a small tmpfs. A paused bindfs
//! blocks its callers as a hard NFS mount does. Use it inside [`super::namespaces`].

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::io::Errno;
use tempfile::TempDir;

use super::{process_state, tool};
use crate::harness::{LONG, run, wait_for};

/// The exit code of `timeout` for a command that it had to end.
const TIMED_OUT: i32 = 124;

/// Each fault returns only after a check of its effect.
pub struct Mount {
    server: Option<FileServer>,
    /// In the order of mounting. A change covers the earlier mount, so that it is atomic.
    mount_points: Vec<PathBuf>,
    is_covered: bool,
    dir: TempDir,
}

struct FileServer {
    process: Child,
    root: PathBuf,
    /// The kernel's count of the requests that the server has not answered.
    waiting_file: PathBuf,
}

impl Mount {
    pub fn create(size_mib: u32) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut mount = Self { server: None, mount_points: Vec::new(), is_covered: false, dir };
        for name in ["mount", "storage", "bare", "connections"] {
            fs::create_dir(mount.dir.path().join(name)).unwrap();
        }
        let options = format!("-osize={size_mib}m,mode=755");
        mount.attach(&["-t", "tmpfs", &options, "tmpfs"], mount.storage());
        mount.attach(&["-t", "fusectl", "fusectl"], mount.dir.path().join("connections"));
        mount.start_server();
        mount
    }

    /// The directory for the nodes.
    pub fn path(&self) -> PathBuf {
        self.dir.path().join("mount")
    }

    /// The server's own disk, which never hangs.
    pub fn storage(&self) -> PathBuf {
        self.dir.path().join("storage")
    }

    /// Blocks all calls.
    pub fn hang(&self) {
        let server = self.server.as_ref().unwrap();
        // Unlike NFS, FUSE lets not even SIGKILL end a call that the server has begun.
        wait_for("the file server to pause between two requests", LONG, || {
            pause(&server.process);
            if fs::read_to_string(&server.waiting_file).unwrap().trim() == "0" {
                return Some(());
            }
            resume(&server.process);
            None
        });
        let probe = Command::new("timeout").args(["1", "stat", "-f"]).arg(self.path()).output();
        assert_eq!(probe.unwrap().status.code(), Some(TIMED_OUT), "the mount still answers");
    }

    /// Fails all calls. Files that are open now never work again.
    pub fn fail(&mut self) {
        self.server = None;
        assert_eq!(rustix::fs::statvfs(self.path()).err(), Some(Errno::NOTCONN));
    }

    /// Takes all free space.
    pub fn fill(&self) {
        let mut filler = File::options().create(true).append(true).open(self.filler()).unwrap();
        let error = loop {
            if let Err(error) = filler.write_all(&[1; 1 << 16]) {
                break error;
            }
        };
        assert_eq!(error.kind(), ErrorKind::StorageFull);
    }

    /// Leaves an empty, writable mount point. Files that are open keep working.
    pub fn unmount(&mut self) {
        assert!(fs::read_dir(self.path()).unwrap().next().is_some(), "nothing would be missing");
        self.cover_with(&self.dir.path().join("bare"));
        self.is_covered = true;
        assert_eq!(device(&self.path()), device(self.dir.path()));
    }

    /// Ends any fault.
    pub fn repair(&mut self) {
        if self.filler().exists() {
            fs::remove_file(self.filler()).unwrap();
        }
        let Some(server) = &self.server else { return self.start_server() };
        resume(&server.process);
        let root = server.root.clone();
        if std::mem::take(&mut self.is_covered) {
            self.cover_with(&root);
        }
    }

    fn start_server(&mut self) {
        let root = tempfile::tempdir_in(&self.dir).unwrap().keep();
        let mut bindfs = Command::new("bindfs");
        bindfs.arg("-f").arg(self.storage()).arg(&root).stdout(Stdio::null());
        let process = bindfs.spawn().expect("bindfs; .ci/run installs it");
        let connection = wait_for("bindfs, which needs /dev/fuse", LONG, || {
            Some(device(&root)).filter(|found| *found != device(self.dir.path()))
        });
        let waiting_file = format!("connections/{}/waiting", rustix::fs::minor(connection));
        let waiting_file = self.dir.path().join(waiting_file);
        self.mount_points.push(root.clone());
        self.cover_with(&root);
        self.server = Some(FileServer { process, root, waiting_file });
    }

    fn cover_with(&mut self, source: &Path) {
        self.attach(&["--bind", source.to_str().unwrap()], self.path());
    }

    fn attach(&mut self, args: &[&str], point: PathBuf) {
        run(Command::new("mount").args(args).arg(&point));
        self.mount_points.push(point);
    }

    fn filler(&self) -> PathBuf {
        self.storage().join("filler")
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        // The end of the server releases all callers that hang.
        self.server = None;
        for point in self.mount_points.iter().rev() {
            let _ = Command::new("umount").arg("--lazy").arg(point).output();
        }
    }
}

impl Drop for FileServer {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Sends SIGSTOP, and waits for its effect.
pub fn pause(process: &Child) {
    tool("kill", &["-STOP", &process.id().to_string()]);
    wait_for("a process to pause", LONG, || (process_state(process.id()) == 'T').then_some(()));
}

pub fn resume(process: &Child) {
    tool("kill", &["-CONT", &process.id().to_string()]);
}

fn device(path: &Path) -> u64 {
    path.metadata().unwrap().dev()
}
