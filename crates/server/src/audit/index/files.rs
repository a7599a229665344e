//! The folder `audit-index` of a domain.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::PathBuf;

use conclave_audit::index::{Disk, Span};
use rustix::fs::OFlags;
use rustix::io::Errno;

/// The index leaves this much of the disk to the Raft log and the audit log.
const FREE_BYTES_MIN: u64 = 64 << 20;

/// Each call opens its file, so the index holds no descriptors and notices a replaced file.
pub(super) struct IndexFiles {
    pub(super) dir: PathBuf,
    /// The free space is then the node's released reserve, all of which archiving needs.
    pub(super) is_disk_full: bool,
}

impl IndexFiles {
    fn open(&self, span: Span, options: &mut OpenOptions) -> io::Result<File> {
        // Follow no link, and wait for no pipe that has taken the place of a file.
        let flags = (OFlags::NOFOLLOW | OFlags::NONBLOCK).bits().cast_signed();
        let opened = options.custom_flags(flags).mode(0o600).open(self.dir.join(span.file_name()));
        opened.map_err(|error| match Errno::from_io_error(&error) {
            Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM) => {
                io::Error::new(ErrorKind::ResourceBusy, error)
            }
            _ => error,
        })
    }
}

impl Disk for IndexFiles {
    fn list(&self) -> io::Result<Vec<Span>> {
        let entries = match fs::read_dir(&self.dir) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let mut spans = Vec::new();
        for entry in entries {
            spans.extend(entry?.file_name().to_str().and_then(Span::from_file_name));
        }
        Ok(spans)
    }

    fn read(&self, span: Span, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; len];
        self.open(span, OpenOptions::new().read(true))?.read_exact_at(&mut bytes, offset)?;
        Ok(bytes)
    }

    fn write(&self, span: Span, offset: u64, bytes: &[u8]) -> io::Result<()> {
        if self.is_disk_full {
            return Err(io::Error::new(ErrorKind::StorageFull, "the node lives on its reserve"));
        }
        // Not recursive: the folder of a removed domain must not come back.
        match DirBuilder::new().mode(0o700).create(&self.dir) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
        let disk = rustix::fs::statvfs(&self.dir)?;
        if disk.f_bavail.saturating_mul(disk.f_frsize) < FREE_BYTES_MIN {
            let message = format!("the disk has less than {} MiB left", FREE_BYTES_MIN >> 20);
            return Err(io::Error::new(ErrorKind::StorageFull, message));
        }
        self.open(span, OpenOptions::new().write(true).create(true))?.write_all_at(bytes, offset)
    }

    fn sync(&self, span: Span) -> io::Result<()> {
        self.open(span, OpenOptions::new().read(true))?.sync_all()?;
        File::open(&self.dir)?.sync_all()
    }

    fn remove(&self, span: Span) {
        let name = span.file_name();
        match fs::remove_file(self.dir.join(&name)) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                tracing::warn!(%error, name, "cannot remove a file of the audit index: check this node's disk");
            }
            _ => {}
        }
    }
}
