//! Output files that appear whole or not at all.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use conclave_platform::files::{
    create_new, create_unnamed, is_special, link_unnamed, sync_file, sync_name,
};
use conclave_platform::permissions::{allow_all_readers, copy_access};
use conclave_platform::{Visibility, parent_dir};

use crate::error::CliError;

/// A temporary file that `commit` syncs and renames into place. Dropping an uncommitted file
/// removes the file. A device or pipe, such as /dev/null, is written directly and never replaced.
///
/// If the file system allows, the file has no name before `commit`. A killed command then leaves no
/// hidden file, which could hold plaintext.
pub(crate) struct AtomicFile {
    path: PathBuf,
    temporary: Option<PathBuf>,
    /// Whether the file has yet to get the name `temporary`.
    is_unnamed: bool,
    file: Option<io::BufWriter<File>>,
}

impl AtomicFile {
    pub(crate) fn create(path: &Path, visibility: Visibility) -> Result<Self, CliError> {
        let Some(name) = path.file_name() else {
            return Err(CliError::Usage(format!("{} is not a file name", path.display())));
        };
        if is_special(path) {
            let file = OpenOptions::new().write(true).open(path);
            let file = Some(io::BufWriter::new(file.map_err(|source| write_failed(path, source))?));
            return Ok(Self { path: path.to_owned(), temporary: None, is_unnamed: false, file });
        }
        let mut hidden = std::ffi::OsString::from(".");
        hidden.push(name);
        hidden.push(format!(".{}.tmp", uuid::Uuid::new_v4().simple()));
        let temporary = path.with_file_name(hidden);
        let unnamed = create_unnamed(parent_dir(path), visibility);
        let is_unnamed = unnamed.is_some();
        let create = || create_new(&temporary, visibility);
        let file = unnamed.map_or_else(create, Ok).map_err(|source| write_failed(path, source))?;
        let file = Some(io::BufWriter::new(file));
        Ok(Self { path: path.to_owned(), temporary: Some(temporary), is_unnamed, file })
    }

    pub(crate) fn write(&mut self, bytes: &[u8]) -> Result<(), CliError> {
        self.writer().write_all(bytes).map_err(|source| write_failed(&self.path, source))
    }

    pub(crate) fn writer(&mut self) -> &mut dyn Write {
        self.file.as_mut().expect("the file is there until it is committed")
    }

    /// Commits the file for every user to read, whatever the umask. A device keeps its mode.
    pub(crate) fn publish(self) -> Result<(), CliError> {
        if let (Some(file), Some(_)) = (&self.file, &self.temporary) {
            allow_all_readers(file.get_ref()).map_err(|source| write_failed(&self.path, source))?;
        }
        self.commit()
    }

    /// Commits the file with the owner and the mode of `model`. A device keeps its own.
    pub(crate) fn commit_like(self, model: &Path) -> Result<(), CliError> {
        if let (Some(file), Some(_)) = (&self.file, &self.temporary) {
            copy_access(model, file.get_ref()).map_err(|source| CliError::File {
                verb: "keep the owner and the mode of",
                path: model.to_owned(),
                source,
            })?;
        }
        self.commit()
    }

    pub(crate) fn commit(mut self) -> Result<(), CliError> {
        let file = self.file.take().expect("a file is committed once");
        let written = file.into_inner().map_err(io::IntoInnerError::into_error);
        let named = written.and_then(|file| match &self.temporary {
            Some(temporary) => {
                sync_file(&file)?;
                // A link cannot replace a file.
                if self.is_unnamed {
                    link_unnamed(&file, temporary)?;
                }
                fs::rename(temporary, &self.path)?;
                sync_name(&self.path)
            }
            None => Ok(()),
        });
        named.map_err(|source| {
            self.remove();
            write_failed(&self.path, source)
        })
    }

    /// Removes the temporary file. A failure is ignored, because the original error matters more.
    fn remove(&self) {
        if let Some(temporary) = &self.temporary {
            let _ = fs::remove_file(temporary);
        }
    }
}

impl Drop for AtomicFile {
    fn drop(&mut self) {
        if self.file.take().is_some() {
            self.remove();
        }
    }
}

fn write_failed(path: &Path, source: io::Error) -> CliError {
    CliError::File { verb: "write", path: path.to_owned(), source }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    const SECRET: Visibility = Visibility::Private;

    fn write_whole(path: &Path, bytes: &[u8]) {
        let mut file = AtomicFile::create(path, SECRET).unwrap();
        file.write(bytes).unwrap();
        file.commit().unwrap();
    }

    #[test]
    fn a_file_appears_whole_or_not_at_all() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("out");
        fs::write(&path, "before").unwrap();
        let mut file = AtomicFile::create(&path, SECRET).unwrap();
        file.write(b"half").unwrap();
        drop(file);
        assert_eq!(fs::read(&path).unwrap(), b"before");

        write_whole(&path, b"after");
        assert_eq!(fs::read(&path).unwrap(), b"after");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "nothing else is left");
    }

    #[test]
    fn every_user_may_read_a_published_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("out");
        // The mode that the umask 077 gives to any file.
        AtomicFile::create(&path, SECRET).unwrap().publish().unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o644);
    }

    #[test]
    fn a_killed_command_leaves_no_file() {
        let dir = tempfile::tempdir().unwrap();
        if create_unnamed(dir.path(), SECRET).is_none() {
            return conclave_prerequisites::report_skip("unnamed files in the temporary directory");
        }
        let mut file = AtomicFile::create(&dir.path().join("out"), SECRET).unwrap();
        file.write(&[1; 100_000]).unwrap();
        std::mem::forget(file);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    #[test]
    fn a_device_stays_a_device() {
        use std::os::unix::fs::FileTypeExt;
        // Use a new pipe, because a failing test run by root could replace /dev/null.
        let dir = tempfile::tempdir().unwrap();
        let pipe = dir.path().join("pipe");
        rustix::fs::mkfifoat(
            rustix::fs::CWD,
            &pipe,
            rustix::fs::Mode::RUSR | rustix::fs::Mode::WUSR,
        )
        .unwrap();
        let reader = std::thread::spawn({
            let pipe = pipe.clone();
            move || fs::read(pipe).unwrap()
        });
        write_whole(&pipe, b"through");
        assert_eq!(reader.join().unwrap(), b"through");
        assert!(fs::metadata(&pipe).unwrap().file_type().is_fifo());
    }
}
