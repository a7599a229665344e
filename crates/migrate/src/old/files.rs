//! Finds and reads the files of an old data directory. Nothing here opens a file for writing. The
//! folder `index` is never opened, because sled would write to it and the log has all its content.

use std::fs::{self, File, TryLockError};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use conclave_input::{Limit, read_bytes};
use conclave_proto::seal::NodeIdentity;
use prost::Message;
use zeroize::Zeroizing;

use crate::error::MigrateError;

const IDENTITY: Limit = Limit::new("a node's identity", 4 << 10);
/// Segments of both logs have 16 MiB.
pub(super) const SEGMENT: Limit = Limit::new("a segment", 32 << 20);
pub(super) const SNAPSHOT: Limit = Limit::new("a snapshot", 4 << 30);

/// The folder of the domain in a data directory that no node can open meanwhile.
pub(super) struct DomainFolder {
    pub(super) path: PathBuf,
    pub(super) domain_id: [u8; 16],
    pub(super) identity: NodeIdentity,
    _locks: Vec<File>,
}

impl DomainFolder {
    pub(super) fn lock(data_dir: &Path) -> Result<Self, MigrateError> {
        fs::metadata(data_dir).map_err(MigrateError::io("read", data_dir))?;
        let mut folders = list(&data_dir.join("domains"))?;
        // An unreadable folder counts, so that the read below names the cause.
        folders.retain(|folder| !matches!(folder.join("identity").try_exists(), Ok(false)));
        let [path] = <[PathBuf; 1]>::try_from(folders).map_err(|folders| {
            MigrateError::NoDomain { path: data_dir.to_owned(), found: folders.len() }
        })?;
        let mut locks = Vec::new();
        for locked in [data_dir.join("lock"), path.join("raft")] {
            if !locked.is_file() && !locked.is_dir() {
                continue;
            }
            let lock = File::open(&locked).map_err(MigrateError::io("read", &locked))?;
            // NFS refuses an exclusive lock on a file that is not open for writing.
            lock.try_lock_shared().map_err(|error| match error {
                TryLockError::WouldBlock => MigrateError::InUse(data_dir.to_owned()),
                TryLockError::Error(error) => MigrateError::io("lock", &locked)(error),
            })?;
            locks.push(lock);
        }
        let file = path.join("identity");
        let identity = NodeIdentity::decode(read(&file, IDENTITY)?.as_slice()).unwrap_or_default();
        match identity.domain_id.as_slice().try_into() {
            Ok(domain_id) => Ok(Self { path, domain_id, identity, _locks: locks }),
            Err(_) => Err(MigrateError::damaged(&file)("the file names no domain".to_owned())),
        }
    }

    /// The files `<hexadecimal number>.<extension>` in a subfolder, by number. Today's snapshots
    /// have other names, and leftovers of interrupted writes end in `.tmp`.
    pub(super) fn numbered(
        &self,
        folder: &str,
        extension: &str,
    ) -> Result<Vec<(u64, PathBuf)>, MigrateError> {
        let number = |path: &Path| {
            let digits = path.file_name()?.to_str()?.strip_suffix(extension)?.strip_suffix('.')?;
            u64::from_str_radix(digits, 16).ok()
        };
        let paths = list(&self.path.join(folder))?.into_iter();
        let mut files: Vec<_> = paths.filter_map(|path| Some((number(&path)?, path))).collect();
        files.sort();
        Ok(files)
    }
}

pub(super) fn read(path: &Path, limit: Limit) -> Result<Zeroizing<Vec<u8>>, MigrateError> {
    // Opening a FIFO would block.
    match fs::metadata(path).map_err(MigrateError::io("read", path))?.is_file() {
        true => Ok(read_bytes(path, limit)?),
        false => Err(MigrateError::damaged(path)("this is not a regular file".to_owned())),
    }
}

/// A missing folder is empty.
fn list(folder: &Path) -> Result<Vec<PathBuf>, MigrateError> {
    let failed = MigrateError::io("read", folder);
    match fs::read_dir(folder) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        entries => entries.map_err(&failed)?.map(|it| Ok(it.map_err(&failed)?.path())).collect(),
    }
}
