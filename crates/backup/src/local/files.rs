//! The objects of a repository as files. Other users may be able to write to the folder, so no
//! function follows a link below the root, or opens anything but a regular file. All of them block.

use std::fs::File;
use std::io::{self, Write};
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, SystemTime};

use conclave_archive::listing::{Form, Listing, PARTIAL, StoredObject};
use rustix::fs::{self, AtFlags, Dir, FileType, Mode, OFlags};
use rustix::io::Errno;

use crate::error::NotAFile;

/// The entries that one call lists. Each may take a round trip to a file server.
const ENTRIES_PER_CALL: usize = 64;
/// Keeps each fsync short, however large the file is.
const UNSYNCED_BYTES_MAX: usize = 8 << 20;

/// The open directory of a repository.
#[derive(Debug)]
pub(super) struct RootDir(OwnedFd);

/// The unread entries of a subfolder.
pub(super) struct UnreadEntries {
    subfolder: String,
    entries: Dir,
}

/// An unfinished file, which gets the final name from [`NewFile::commit`].
pub(super) struct NewFile {
    dir: OwnedFd,
    file: File,
    name: String,
    partial_name: String,
    unsynced_bytes: usize,
}

impl RootDir {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        Ok(Self(fs::open(path, OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?))
    }

    /// `None` if the subfolder does not exist.
    pub(super) fn list(&self, subfolder: &str) -> io::Result<Option<UnreadEntries>> {
        match self.subfolder(subfolder) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            dir => Ok(Some(UnreadEntries {
                subfolder: subfolder.to_owned(),
                entries: Dir::new(dir?)?,
            })),
        }
    }

    pub(super) fn length(&self, object: &str) -> io::Result<u64> {
        Ok(self.open_file(object)?.1)
    }

    pub(super) fn read(&self, object: &str, range: Range<u64>) -> io::Result<Vec<u8>> {
        let mut chunk = vec![0; (range.end - range.start) as usize];
        self.open_file(object)?.0.read_exact_at(&mut chunk, range.start)?;
        Ok(chunk)
    }

    /// Opens a file for reading, and returns the length too.
    fn open_file(&self, object: &str) -> io::Result<(File, u64)> {
        let (subfolder, name) = split(object);
        let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let file = match fs::openat(self.subfolder(subfolder)?, name, flags, Mode::empty()) {
            Err(Errno::LOOP) => return Err(NotAFile(name.to_owned()).into()),
            file => File::from(file?),
        };
        match file.metadata()? {
            metadata if metadata.is_file() => Ok((file, metadata.len())),
            _ => Err(NotAFile(name.to_owned()).into()),
        }
    }

    /// Begins a file, and creates a missing subfolder.
    pub(super) fn create(&self, object: &str) -> io::Result<NewFile> {
        let (subfolder, name) = split(object);
        let mut dir = self.0.try_clone()?;
        for part in subfolder.split('/') {
            match fs::mkdirat(&dir, part, Mode::from(0o777)) {
                Ok(()) | Err(Errno::EXIST) => fs::fsync(&dir)?,
                Err(error) => return Err(error.into()),
            }
            dir = open_subfolder(&dir, part)?;
        }
        let partial_name = format!("{name}.{}{PARTIAL}", uuid::Uuid::new_v4().simple());
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let file = fs::openat(&dir, &partial_name, flags, Mode::from(0o644))?;
        Ok(NewFile {
            dir,
            file: file.into(),
            name: name.to_owned(),
            partial_name,
            unsynced_bytes: 0,
        })
    }

    pub(super) fn delete(&self, object: &str) -> io::Result<()> {
        let (subfolder, name) = split(object);
        let dir = self.subfolder(subfolder)?;
        match fs::unlinkat(&dir, name, AtFlags::empty()) {
            Ok(()) | Err(Errno::NOENT) => Ok(fs::fsync(dir)?),
            Err(error) => Err(error.into()),
        }
    }

    fn subfolder(&self, path: &str) -> io::Result<OwnedFd> {
        match path.rsplit_once('/') {
            Some((parent, name)) => open_subfolder(&self.subfolder(parent)?, name),
            None => open_subfolder(&self.0, path),
        }
    }
}

fn open_subfolder(parent: &OwnedFd, name: &str) -> io::Result<OwnedFd> {
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    match fs::openat(parent, name, flags, Mode::empty()) {
        Err(Errno::NOTDIR) => match fs::statat(parent, name, AtFlags::SYMLINK_NOFOLLOW) {
            Ok(stat) if FileType::from_raw_mode(stat.st_mode) == FileType::Symlink => {
                Err(NotAFile(name.to_owned()).into())
            }
            _ => Err(io::Error::other(format!("{name} is a file, not a folder"))),
        },
        dir => Ok(dir?),
    }
}

impl UnreadEntries {
    /// Adds the next entries to `listing`. Returns `None` at the end.
    pub(super) fn read_some(mut self, listing: &mut Listing) -> io::Result<Option<Self>> {
        for _ in 0..ENTRIES_PER_CALL {
            let Some(entry) = self.entries.next().transpose()? else { return Ok(None) };
            let name = entry.file_name();
            if [c".", c".."].contains(&name) {
                continue;
            }
            // Retention would delete the data of a manifest that an error has hidden.
            let stat = match fs::statat(self.entries.fd()?, name, AtFlags::SYMLINK_NOFOLLOW) {
                Err(Errno::NOENT) => continue,
                stat => stat?,
            };
            let path = format!("{}/{}", self.subfolder, name.to_string_lossy());
            let form = match FileType::from_raw_mode(stat.st_mode) {
                // Without its true name, nobody could look inside.
                FileType::Directory if name.to_str().is_ok() => {
                    listing.folders.push(path);
                    continue;
                }
                FileType::RegularFile => Form::File,
                _ => Form::Link,
            };
            let seconds = u32::try_from(stat.st_mtime).unwrap_or(u32::MAX).into();
            let changed = SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
            listing.objects.push(StoredObject { path, changed, form });
        }
        Ok(Some(self))
    }
}

impl NewFile {
    pub(super) fn append(mut self, chunk: &[u8]) -> io::Result<Self> {
        self.file.write_all(chunk)?;
        self.unsynced_bytes += chunk.len();
        if self.unsynced_bytes >= UNSYNCED_BYTES_MAX {
            self.file.sync_data()?;
            self.unsynced_bytes = 0;
        }
        Ok(self)
    }

    /// Makes the content and the name durable.
    pub(super) fn commit(self) -> io::Result<()> {
        self.file.sync_all()?;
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
    object.rsplit_once('/').expect("every object is in a subdirectory")
}
