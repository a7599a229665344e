//! A file with the secret between the agent and its clients.

#![expect(clippy::disallowed_methods, reason = "writes a new local credential to its file")]

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use conclave_crypto::{Key, SystemEntropy};
use conclave_input::{Input, Limit};
use conclave_platform::files::{create_new, sync_file, sync_name};
use conclave_platform::permissions::{read_access, require_creatable};
use conclave_platform::{Visibility, parent_dir};
use zeroize::Zeroizing;

use crate::error::SetupError;
use crate::followed_file::{FileRole, FollowedFile, use_file};

/// A kind of private file.
pub(crate) struct PrivateFile<T> {
    pub(crate) role: FileRole<T>,
    /// Makes the text of a new file from a new secret.
    pub(crate) render: fn(&str) -> String,
    pub(crate) load: fn(&Path) -> Result<T, SetupError>,
}

impl<T: Send + Sync + 'static> PrivateFile<T> {
    /// Creates a missing file, unless this process has already seen one: an operator may be about
    /// to replace it.
    pub(crate) async fn open(self, path: PathBuf) -> FollowedFile<T> {
        let Self { role, render, load } = self;
        let has_existed = AtomicBool::new(false);
        // Blocking: a followed file runs its loader on a neighbour's thread.
        let file = FollowedFile::new(path, role, move |path| {
            if !has_existed.load(Ordering::Relaxed) {
                create_if_missing(path, render)?;
                has_existed.store(true, Ordering::Relaxed);
            }
            load(path)
        });
        file.loaded().await
    }

    /// The problems that [`Self::open`] would have.
    pub(crate) async fn check(self, path: PathBuf) -> Vec<String> {
        let load = self.load;
        let checked = use_file(&path, move |path| match path.symlink_metadata() {
            Ok(_) => load(path).map(drop),
            Err(_) => check_creatable(path),
        });
        let FileRole { protocol, without, .. } = self.role;
        Vec::from_iter(checked.await.err().map(|error| format!("{protocol}: {without}: {error}")))
    }
}

/// Fails unless this user may create files in the directory of `path`.
pub(crate) fn check_creatable(path: &Path) -> Result<(), SetupError> {
    require_creatable(path).map_err(|source| SetupError::File {
        verb: "create",
        path: path.to_owned(),
        source,
    })
}

/// Creates a complete private file, whose text `render` makes from a new secret. If another
/// agent creates the file at the same moment, the first file stays, and both agents use its secret.
pub(crate) fn create_if_missing(path: &Path, render: fn(&str) -> String) -> Result<(), SetupError> {
    if path.exists() {
        return Ok(());
    }
    let secret = Zeroizing::new(hex::encode(Key::generate(&mut SystemEntropy).expose()));
    // The whole error names the temporary file, and so would be a new warning at each attempt.
    let failed = |error: io::Error| SetupError::File {
        verb: "write",
        path: path.to_owned(),
        source: error.kind().into(),
    };
    create(path, &Zeroizing::new(render(&secret))).map_err(failed)
}

/// Checks the opened file and not the path, because another user may swap the file at any time.
pub(crate) fn read(path: &Path, limit: Limit) -> Result<Zeroizing<String>, SetupError> {
    let failed = |source| SetupError::File { verb: "read", path: path.to_owned(), source };
    let refused = |reason| Err(SetupError::Invalid(format!("{} {reason}", path.display())));
    let file = File::open(path).map_err(failed)?;
    let access = read_access(&file).map_err(failed)?;
    if !access.has_trusted_owner {
        return refused(
            "belongs to another user, who could use the agent; give the name of a new file",
        );
    }
    if access.is_writable_by_others || access.exposure.is_some() {
        return refused(
            "is open to other users; delete the file, and the agent creates a new key at its next start",
        );
    }
    Ok(Input::from_reader(path, file).text(limit)?)
}

fn create(path: &Path, text: &str) -> io::Result<()> {
    let create = |temporary: &Path| create_new(temporary, Visibility::Private);
    let mut file = tempfile::Builder::new().make_in(parent_dir(path), create)?;
    file.write_all(text.as_bytes())?;
    sync_file(file.as_file())?;
    match file.persist_noclobber(path) {
        Err(failed) if failed.error.kind() != io::ErrorKind::AlreadyExists => Err(failed.error),
        _ => sync_name(path),
    }
}
