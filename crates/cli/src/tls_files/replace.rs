//! Replaces a certificate and its key, so that a crash at any point leaves a usable pair.
//!
//! Both new files are staged beside the old files. The rename of the certificate is the commit
//! point, and the rename of the key follows. After a crash in between, readers use the staged key,
//! and the next renewer moves that key into place.
//!
//! The lock is on the key file itself, which strangers cannot open. The key is renamed last, so a
//! renewer that locks the new key file finds a finished renewal.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};

use conclave_pki::{MaterialError, PrivateKeyPem, TlsFiles, TlsMaterial};
use rustix::fs::{XattrFlags, fremovexattr, fsetxattr, getxattr};
use rustix::io::Errno;

use super::load::{load_pair, load_with_staged_key, staged_path};
use crate::error::CliError;
use crate::files::SECRET;

const ACL_ATTRIBUTE: &str = "system.posix_acl_access";
/// The limit of Linux for an extended attribute.
const ACL_BYTES_MAX: usize = 64 << 10;

/// The files of a client, locked against other renewers.
pub(super) struct LockedFiles {
    /// Without symbolic links, so that a rename replaces the target of a link.
    paths: TlsFiles,
    pub(super) present: TlsMaterial,
    _lock: File,
}

impl LockedFiles {
    /// Locks the files, and finishes or discards an interrupted renewal. `None` if the caller
    /// should try again, because another renewer has the lock or the key file has changed.
    pub(super) fn try_lock(files: &TlsFiles) -> Result<Option<Self>, CliError> {
        let resolve = |path: &Path| path.canonicalize().map_err(failed("read", path));
        let paths = TlsFiles {
            ca: files.ca.clone(),
            cert: resolve(&files.cert)?,
            key: resolve(&files.key)?,
        };
        let lock = File::open(&paths.key).map_err(failed("read", &paths.key))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Ok(None),
            Err(TryLockError::Error(error)) => return Err(failed("lock", &paths.key)(error)),
        }
        let inode = |found: io::Result<fs::Metadata>| found.ok().map(|it| (it.dev(), it.ino()));
        if inode(lock.metadata()) != inode(fs::metadata(&paths.key)) {
            return Ok(None);
        }
        let present = match load_pair(&paths) {
            Err(MaterialError::KeyMismatch) if load_with_staged_key(&paths).is_ok() => {
                return commit(&paths.key).map(|()| None);
            }
            loaded => loaded?,
        };
        discard(&paths.cert);
        discard(&paths.key);
        Ok(Some(Self { paths, present, _lock: lock }))
    }

    /// Creates the staged files. Call this method before the domain issues a certificate, because
    /// it also proves that the files can be replaced.
    pub(super) fn stage(self, key: &PrivateKeyPem) -> Result<StagedFiles, CliError> {
        let TlsFiles { ca, cert, key: key_path } = self.paths.clone();
        if ca.canonicalize().is_ok_and(|ca| ca == cert || ca == key_path) {
            return Err(CliError::Usage(format!(
                "a renewal would overwrite the CA file {}; keep the CA in a file of its own",
                ca.display()
            )));
        }
        let mut staged = StagedFiles { locked: self, certificate: None, is_committed: false };
        let mut key_file = create_like(&key_path)?;
        append(&mut key_file, key.expose()).map_err(failed("write", &staged_path(&key_path)))?;
        sync_parent(&key_path)?;
        // One file may hold both the key and the certificate.
        staged.certificate = Some(if cert == key_path { key_file } else { create_like(&cert)? });
        Ok(staged)
    }
}

/// A new key that waits for its certificate. A drop discards the key.
pub(super) struct StagedFiles {
    locked: LockedFiles,
    certificate: Option<File>,
    is_committed: bool,
}

impl StagedFiles {
    /// Replaces both files.
    pub(super) fn install(mut self, chain_pem: &str) -> Result<(), CliError> {
        let TlsFiles { cert, key, .. } = &self.locked.paths;
        // People and other tools take no lock.
        let found = load_pair(&self.locked.paths);
        let is_unchanged = match &found {
            Ok(found) => found.identity() == self.locked.present.identity(),
            Err(error) => matches!(error, MaterialError::Expired { .. }),
        };
        if !is_unchanged {
            return Err(CliError::NotDone(format!(
                "{} or its key was replaced during the renewal, and stays as it is",
                cert.display()
            )));
        }
        let file = self.certificate.as_mut().expect("`stage` has created the file");
        append(file, chain_pem).map_err(failed("write", &staged_path(cert)))?;
        fs::rename(staged_path(cert), cert).map_err(failed("replace", cert))?;
        self.is_committed = true;
        sync_parent(cert)?;
        if cert == key { Ok(()) } else { commit(key) }
    }
}

impl Drop for StagedFiles {
    fn drop(&mut self) {
        if !self.is_committed {
            discard(&self.locked.paths.cert);
            discard(&self.locked.paths.key);
        }
    }
}

/// Creates the empty staged file for `path`, with the owner, the mode and the ACL of `path`.
fn create_like(path: &Path) -> Result<File, CliError> {
    let (model, staged) = (fs::metadata(path).map_err(failed("read", path))?, staged_path(path));
    let file = OpenOptions::new().write(true).create_new(true).mode(SECRET).open(&staged);
    let file = file.map_err(failed("create", &staged))?;
    let copy_access = || {
        fchown(&file, Some(model.uid()), Some(model.gid()))?;
        copy_acl(path, &file)?;
        file.set_permissions(model.permissions())
    };
    copy_access().map_err(failed("keep the owner and the mode of", path))?;
    Ok(file)
}

/// With an ACL, the group bits of the mode are a mask, and would give the owning group new rights.
fn copy_acl(path: &Path, file: &File) -> Result<(), Errno> {
    let mut acl = vec![0_u8; ACL_BYTES_MAX];
    let copied = match getxattr(path, ACL_ATTRIBUTE, &mut acl[..]) {
        Ok(len) => return fsetxattr(file, ACL_ATTRIBUTE, &acl[..len], XattrFlags::empty()),
        // The new file may have inherited an ACL from its directory.
        Err(Errno::NODATA) => fremovexattr(file, ACL_ATTRIBUTE),
        Err(error) => Err(error),
    };
    if let Err(Errno::NODATA | Errno::NOTSUP) = copied { Ok(()) } else { copied }
}

fn append(file: &mut File, text: &str) -> io::Result<()> {
    file.write_all(text.as_bytes())?;
    file.sync_all()
}

fn commit(path: &Path) -> Result<(), CliError> {
    fs::rename(staged_path(path), path).map_err(failed("replace", path))?;
    sync_parent(path)
}

/// A file that stays makes the next `stage` fail, with the file's name.
fn discard(path: &Path) {
    let _ = fs::remove_file(staged_path(path));
}

fn sync_parent(path: &Path) -> Result<(), CliError> {
    let dir = path.parent().unwrap_or(path);
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(failed("sync", dir))
}

fn failed(verb: &'static str, path: &Path) -> impl FnOnce(io::Error) -> CliError + use<> {
    let path = PathBuf::from(path);
    move |source| CliError::File { verb, path, source }
}
