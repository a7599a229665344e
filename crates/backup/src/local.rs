//! The objects of a repository as files. Other users may be able to write to the folder, so no
//! function follows a link below the root, or opens anything but a regular file.

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::time::{Duration, SystemTime};

use rustix::fs::{self, AtFlags, Dir, FileType, Mode, OFlags};
use rustix::io::Errno;

/// The extension of a file that is being written.
pub(crate) const PARTIAL: &str = ".partial";

/// An open root folder. All methods block.
#[derive(Debug)]
pub(crate) struct LocalStorage(OwnedFd);

/// An unfinished file, which gets the final name from [`NewFile::commit`].
pub(crate) struct NewFile {
    dir: OwnedFd,
    name: String,
    partial_name: String,
}

impl LocalStorage {
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        Ok(Self(fs::open(path, OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?))
    }

    /// The regular files in a subfolder, with the time of their last change.
    pub(crate) fn list(&self, subfolder: &str) -> io::Result<Vec<(String, SystemTime)>> {
        let dir = match self.subfolder(subfolder) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            dir => dir?,
        };
        let mut files = Vec::new();
        for entry in Dir::read_from(&dir)? {
            if let Ok(name) = entry?.file_name().to_str()
                && let Ok(stat) = fs::statat(&dir, name, AtFlags::SYMLINK_NOFOLLOW)
                && FileType::from_raw_mode(stat.st_mode).is_file()
            {
                let seconds = u32::try_from(stat.st_mtime).unwrap_or(u32::MAX).into();
                let changed = SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
                files.push((format!("{subfolder}/{name}"), changed));
            }
        }
        Ok(files)
    }

    /// Opens a file for reading, and returns the length too.
    pub(crate) fn read(&self, object: &str) -> io::Result<(File, u64)> {
        let (subfolder, name) = split(object);
        let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let file = File::from(fs::openat(self.subfolder(subfolder)?, name, flags, Mode::empty())?);
        match file.metadata()? {
            metadata if metadata.is_file() => Ok((file, metadata.len())),
            _ => Err(io::Error::other("not a regular file")),
        }
    }

    /// Begins a file, and creates a missing subfolder.
    pub(crate) fn create(&self, object: &str) -> io::Result<(NewFile, File)> {
        let (subfolder, name) = split(object);
        match fs::mkdirat(&self.0, subfolder, Mode::from(0o777)) {
            Ok(()) | Err(Errno::EXIST) => fs::fsync(&self.0)?,
            Err(error) => return Err(error.into()),
        }
        let dir = self.subfolder(subfolder)?;
        let partial_name = format!("{name}.{}{PARTIAL}", uuid::Uuid::new_v4().simple());
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let file = fs::openat(&dir, &partial_name, flags, Mode::from(0o644))?;
        Ok((NewFile { dir, name: name.to_owned(), partial_name }, file.into()))
    }

    pub(crate) fn delete(&self, object: &str) -> io::Result<()> {
        let (subfolder, name) = split(object);
        let dir = self.subfolder(subfolder)?;
        match fs::unlinkat(&dir, name, AtFlags::empty()) {
            Ok(()) | Err(Errno::NOENT) => Ok(fs::fsync(dir)?),
            Err(error) => Err(error.into()),
        }
    }

    fn subfolder(&self, name: &str) -> io::Result<OwnedFd> {
        let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        match fs::openat(&self.0, name, flags, Mode::empty()) {
            Err(Errno::NOTDIR) => Err(io::Error::other(format!("{name} is a link or a file"))),
            dir => Ok(dir?),
        }
    }
}

impl NewFile {
    /// Makes the content and the name durable.
    pub(crate) fn commit(self, file: &File) -> io::Result<()> {
        file.sync_all()?;
        fs::renameat(&self.dir, &self.partial_name, &self.dir, &self.name)?;
        Ok(fs::fsync(&self.dir)?)
    }
}

impl Drop for NewFile {
    fn drop(&mut self) {
        // After a commit, the name is gone already.
        let _ = fs::unlinkat(&self.dir, &self.partial_name, AtFlags::empty());
    }
}

fn split(object: &str) -> (&str, &str) {
    object.split_once('/').expect("every object is in a subfolder")
}
