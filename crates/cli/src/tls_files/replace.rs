//! Replaces a certificate and its key, so that a crash at any point leaves a usable pair.
//!
//! Both new files are staged beside the old files. The rename of the certificate is the commit
//! point, and the rename of the key follows. After a crash in between, readers use the staged key,
//! and the next renewer moves that key into place.
//!
//! Everything that is likely to fail happens before the domain issues the certificate: the staged
//! files exist and have their space, and the old files are known to allow a rename.
//!
//! On Unix, the lock is on the key file itself, which other users cannot open. The key is renamed
//! last, so a renewer that locks the new key file finds a finished renewal. On Windows and NFS, the
//! lock is on a separate file, `KEY.lock`.

#![expect(clippy::disallowed_methods, reason = "writes a renewed TLS key")]

use std::fs::{self, File, TryLockError};
use std::io::{self, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use conclave_pki::{MaterialError, PrivateKeyPem, TlsFiles, read_private};
use conclave_platform::files::{create_new, resolve_path, sync_file, sync_name};
use conclave_platform::locks::{PathLock, open_lock_file, try_lock_path};
use conclave_platform::parent_dir;
use conclave_platform::permissions::{copy_access, is_immutable};

use super::load::{
    UsablePair, load_pair, load_usable, load_with_staged_key, previous_path, staged_path,
};
use crate::error::CliError;
use crate::files::{SECRET, read_pem_text};

/// The space that is reserved for the new chain. Enough for five certificates with RSA keys.
const CHAIN_BYTES: usize = 12 << 10;

/// The files of a client, locked against other renewers.
pub(super) struct LockedFiles {
    /// Without symbolic links, so that a rename replaces the target of a link.
    paths: TlsFiles,
    pub(super) present: UsablePair,
    _lock: PathLock,
}

impl LockedFiles {
    /// Locks the files, and finishes or discards an interrupted renewal. `None` if the caller
    /// should try again, because another renewer has the lock or the key file has changed.
    pub(super) fn try_lock(files: &TlsFiles) -> Result<Option<Self>, CliError> {
        let resolve = |path: &Path| resolve_path(path).map_err(failed("read", path));
        let paths = TlsFiles {
            ca: files.ca.clone(),
            cert: resolve(&files.cert)?,
            key: resolve(&files.key)?,
        };
        let lock = open_lock_file(&paths.key).map_err(failed("read", &paths.key))?;
        let lock = match try_lock_path(lock, &paths.key) {
            Ok(lock) => lock,
            Err(TryLockError::WouldBlock) => return Ok(None),
            Err(TryLockError::Error(error)) => return Err(failed("lock", &paths.key)(error)),
        };
        if matches!(load_pair(&paths), Err(MaterialError::KeyMismatch))
            && load_with_staged_key(&paths).is_ok()
        {
            return commit(&paths.key).map(|()| None);
        }
        let present = load_usable(&paths)?;
        discard_all(&paths);
        Ok(Some(Self { paths, present, _lock: lock }))
    }

    /// Creates the staged files. Call this method before the domain issues a certificate, because
    /// it also proves that the files can be replaced.
    pub(super) fn stage(self, key: &PrivateKeyPem) -> Result<StagedFiles, CliError> {
        let TlsFiles { ca, cert, key: key_path } = self.paths.clone();
        if resolve_path(&ca).is_ok_and(|ca| ca == cert || ca == key_path) {
            return Err(CliError::Usage(format!(
                "a renewal would overwrite the CA file {}; keep the CA in a file of its own",
                ca.display()
            )));
        }
        let mut staged = StagedFiles { locked: self, certificate: None, is_committed: false };
        require_replaceable(&cert)?;
        require_replaceable(&key_path)?;
        if staged.locked.present.set_aside.is_none() {
            stage_previous(&staged.locked.paths)?;
        }
        let mut key_file = create_like(&key_path, &key_path)?;
        let written = append(&mut key_file, key.expose().as_bytes());
        written.map_err(failed("write", &staged_path(&key_path)))?;
        sync_parent(&key_path)?;
        // One file may hold both the key and the certificate.
        let mut file = if cert == key_path { key_file } else { create_like(&cert, &cert)? };
        reserve_chain(&mut file).map_err(failed("write", &staged_path(&cert)))?;
        staged.certificate = Some(file);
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
    /// Replaces both files. Without `keeps_previous`, no previous pair stays.
    pub(super) fn install(mut self, chain_pem: &str, keeps_previous: bool) -> Result<(), CliError> {
        let TlsFiles { cert, key, .. } = &self.locked.paths;
        // People and other tools take no lock.
        let UsablePair { tls, set_aside } = &self.locked.present;
        let expected = set_aside.as_ref().unwrap_or(tls.identity());
        let is_unchanged = match load_pair(&self.locked.paths) {
            Ok(found) => found.identity() == expected,
            Err(
                MaterialError::Expired { identity, .. }
                | MaterialError::NotYetValid { identity, .. },
            ) => *identity == *expected,
            Err(_) => false,
        };
        if !is_unchanged {
            return Err(CliError::NotDone(format!(
                "{} or its key was replaced during the renewal, and stays as it is",
                cert.display()
            )));
        }
        let file = self.certificate.as_mut().expect("`stage` has created the file");
        write_chain(file, chain_pem).map_err(failed("write", &staged_path(cert)))?;
        let previous = previous_path(key);
        if !keeps_previous {
            discard(&previous);
            if previous.exists() {
                fs::remove_file(&previous).map_err(failed("delete", &previous))?;
            }
        } else if set_aside.is_none() {
            commit(&previous)?;
        }
        fs::rename(staged_path(cert), cert).map_err(failed("replace", cert))?;
        self.is_committed = true;
        sync_parent(cert)?;
        if cert == key { Ok(()) } else { commit(key) }
    }
}

impl Drop for StagedFiles {
    fn drop(&mut self) {
        if !self.is_committed {
            discard_all(&self.locked.paths);
        }
    }
}

/// Refuses a file that no rename can replace, although its directory is writable.
fn require_replaceable(path: &Path) -> Result<(), CliError> {
    // A hard link cannot leave its mount. Other errors say nothing about a rename.
    let linked = fs::hard_link(path, staged_path(path));
    discard(path);
    let obstacle = if linked.is_err_and(|error| error.kind() == io::ErrorKind::CrossesDevices) {
        "the file is a mount point, so mount its directory instead, or renew outside the container"
    } else if is_immutable(path) {
        "the file is immutable or append-only"
    } else {
        return Ok(());
    };
    Err(failed("replace", path)(io::Error::other(obstacle)))
}

/// Stages a copy of the present key and chain as the previous pair.
fn stage_previous(paths: &TlsFiles) -> Result<(), CliError> {
    let previous = previous_path(&paths.key);
    let key = read_private(&paths.key)?;
    let chain = (paths.cert != paths.key).then(|| read_pem_text(&paths.cert)).transpose()?;
    let mut file = create_like(&previous, &paths.key)?;
    let mut write = || {
        file.write_all(&key)?;
        file.write_all(b"\n")?;
        append(&mut file, chain.as_ref().map_or("", |chain| chain.as_str()).as_bytes())
    };
    write().map_err(failed("write", &staged_path(&previous)))
}

/// Takes the space for [`write_chain`], so that a full disk stops a renewal early.
fn reserve_chain(file: &mut File) -> io::Result<()> {
    let start = file.stream_position()?;
    append(file, &[b'\n'; CHAIN_BYTES])?;
    file.seek(SeekFrom::Start(start)).map(drop)
}

fn write_chain(file: &mut File, chain_pem: &str) -> io::Result<()> {
    file.write_all(chain_pem.as_bytes())?;
    let end = file.stream_position()?;
    file.set_len(end)?;
    sync_file(file)
}

/// Creates the empty staged file for `target`, with the owner, the mode and the ACL of `path`.
fn create_like(target: &Path, path: &Path) -> Result<File, CliError> {
    let staged = staged_path(target);
    let file = create_new(&staged, SECRET).map_err(failed("create", &staged))?;
    copy_access(path, &file).map_err(failed("keep the owner and the mode of", path))?;
    Ok(file)
}

fn append(file: &mut File, bytes: &[u8]) -> io::Result<()> {
    file.write_all(bytes)?;
    sync_file(file)
}

fn commit(path: &Path) -> Result<(), CliError> {
    fs::rename(staged_path(path), path).map_err(failed("replace", path))?;
    sync_parent(path)
}

fn discard_all(paths: &TlsFiles) {
    discard(&paths.cert);
    discard(&paths.key);
    discard(&previous_path(&paths.key));
}

/// A file that stays makes the next `stage` fail, with the file's name.
fn discard(path: &Path) {
    let _ = fs::remove_file(staged_path(path));
}

fn sync_parent(path: &Path) -> Result<(), CliError> {
    sync_name(path).map_err(failed("sync", parent_dir(path)))
}

fn failed(verb: &'static str, path: &Path) -> impl FnOnce(io::Error) -> CliError + use<> {
    let path = PathBuf::from(path);
    move |source| CliError::File { verb, path, source }
}
