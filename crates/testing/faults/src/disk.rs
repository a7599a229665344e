//! A node's disk: ext4 in a file.

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};

use crate::output;

/// The ioctl `FS_IOC_SHUTDOWN` with `NOLOGFLUSH`. Perl makes the call, because the workspace forbids `unsafe`.
const SHUT_DOWN: &str =
    r#"sysopen(D, $ARGV[0], 0) && ioctl(D, 0x8004587d, my $flag = pack("L", 2)) or die $!"#;

#[derive(Clone, Copy, Debug, PartialEq)]
enum State {
    Healthy,
    Failed,
    Full,
    Frozen,
}

/// A mounted file system. Each fault returns only after a check of its effect.
#[derive(Debug)]
pub struct Disk {
    image: PathBuf,
    mount: PathBuf,
    bytes: u64,
    state: State,
}

impl Disk {
    /// Mounts 1 GiB at `mount`, until the drop. The image lies beside this directory.
    pub fn create(mount: &Path) -> Result<Self> {
        Self::create_with_size(mount, 1)
    }

    /// [`Disk::create`] with a size in GiB. The image is sparse.
    pub fn create_with_size(mount: &Path, gib: u64) -> Result<Self> {
        let bytes = gib << 30;
        let image = mount.with_extension("img");
        fs::create_dir_all(mount)?;
        File::create(&image)?.set_len(bytes)?;
        output(Command::new("mkfs.ext4").args(["-qF", "-m0", "-Elazy_journal_init"]).arg(&image))?;
        let disk = Self { image, mount: mount.to_owned(), bytes, state: State::Healthy };
        disk.attach()?;
        Ok(disk)
    }

    /// Fails all further I/O, and drops all data that was not synced, as a power loss does.
    pub fn fail(&mut self) -> Result<()> {
        self.run("perl", &["-e", SHUT_DOWN])?;
        self.state = State::Failed;
        ensure!(File::create(self.filler()).is_err(), "the disk still accepts writes");
        Ok(())
    }

    /// Takes all free space.
    pub fn fill(&mut self) -> Result<()> {
        let mut filler = File::options().create(true).append(true).open(self.filler())?;
        self.state = State::Full;
        // The call fails, and ext4 keeps the blocks that it could allocate.
        let _ = rustix::fs::fallocate(&filler, rustix::fs::FallocateFlags::empty(), 0, self.bytes);
        loop {
            match filler.write_all(&[1; 4096]) {
                Err(error) if error.kind() == ErrorKind::StorageFull => return Ok(()),
                written => written?,
            }
        }
    }

    /// Blocks all writers.
    pub fn freeze(&mut self) -> Result<()> {
        self.run("fsfreeze", &["--freeze"])?;
        self.state = State::Frozen;
        ensure!(self.run("fsfreeze", &["--freeze"]).is_err(), "the disk is not frozen");
        Ok(())
    }

    /// Whether [`Disk::fail`] is in effect.
    pub fn has_failed(&self) -> bool {
        self.state == State::Failed
    }

    /// Ends the fault. After [`Disk::fail`], no process may have files open.
    pub fn heal(&mut self) -> Result<()> {
        match std::mem::replace(&mut self.state, State::Healthy) {
            State::Healthy => Ok(()),
            State::Failed => self.run("umount", &[]).and_then(|()| self.attach()),
            State::Full => Ok(fs::remove_file(self.filler())?),
            State::Frozen => self.run("fsfreeze", &["--unfreeze"]),
        }
    }

    fn attach(&self) -> Result<()> {
        output(Command::new("mount").arg("-oloop").arg(&self.image).arg(&self.mount)).map(drop)
    }

    fn run(&self, tool: &str, flags: &[&str]) -> Result<()> {
        output(Command::new(tool).args(flags).arg(&self.mount)).map(drop)
    }

    fn filler(&self) -> PathBuf {
        self.mount.join("filler")
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        if self.state == State::Frozen {
            let _ = self.heal();
        }
        // Lazily, because a node may still have files open after a panic.
        let _ = self.run("umount", &["--lazy"]);
    }
}
