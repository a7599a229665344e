//! The place that holds the backups of a domain: a folder, or a prefix in an S3 bucket.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use conclave_archive::Absence;
use conclave_archive::listing::{Class, StoredObject};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncSeek};

use crate::error::{BackupError, Defect};
use crate::location::Location;
use crate::manifest::{MANIFEST_BYTES_MAX, SignedManifest};
use crate::neighbours::{NODE_WAIT_MAX, directory_neighbour};
use crate::root::Root;
use crate::storage::{ObjectReader, Storage, VersionCheck, find_absence, is_outage};

/// An open repository.
#[derive(Clone, Debug)]
pub struct Repository {
    pub(crate) location: Location,
    /// The folder for downloads. By default, the temporary folder of the system.
    pub scratch: PathBuf,
    pub(crate) storage: Storage,
    /// `None`: only visible and regular objects count.
    pub(crate) revealed: Option<Arc<Mutex<Revealed>>>,
}

/// What a reader has found behind delete markers.
#[derive(Debug, Default)]
pub(crate) struct Revealed {
    /// The hidden manifests that count as backups.
    pub(crate) manifests: BTreeSet<String>,
    /// The id of a hidden backup that does not count, although it may be of the latest history.
    pub(crate) passed_over: Option<String>,
    /// The hidden objects that were read.
    pub(crate) used: BTreeSet<String>,
    /// Why a listing of versions has failed. The reader then goes on without them.
    pub(crate) failure: Option<String>,
}

impl Repository {
    /// Opens an existing repository for a command. This blocks, and later calls wait for a directory
    /// without a limit, so a node uses [`Repository::connect`] instead.
    ///
    /// # Errors
    /// If the folder does not exist, or the `AWS_*` variables are invalid.
    pub fn open(location: &Location) -> Result<Self, BackupError> {
        Self::open_with(location, Duration::MAX)
    }

    fn open_with(location: &Location, wait_max: Duration) -> Result<Self, BackupError> {
        let storage = location.open_storage(directory_neighbour, wait_max)?;
        Ok(Self {
            location: location.clone(),
            scratch: std::env::temp_dir(),
            storage,
            revealed: None,
        })
    }

    /// Like [`Repository::open`], and creates a missing folder with mode 700.
    ///
    /// # Errors
    /// If the folder cannot be created.
    pub fn open_or_create(location: &Location) -> Result<Self, BackupError> {
        location.create_folder()?;
        Self::open(location)
    }

    /// Opens a repository for a node: nothing blocks, and a call to a hanging directory fails.
    /// `None` if the directory does not exist.
    ///
    /// # Errors
    /// If the directory fails or hangs, or the `AWS_*` variables are invalid.
    pub async fn connect(location: &Location) -> Result<Option<Self>, BackupError> {
        let opened = location.call(directory_neighbour, |location| match location {
            Location::Folder(path) if matches!(path.try_exists(), Ok(false)) => Ok(None),
            _ => Self::open_with(location, NODE_WAIT_MAX).map(Some),
        });
        opened.await
    }

    /// Like [`Repository::connect`], and creates a missing directory with mode 700.
    ///
    /// # Errors
    /// If the directory cannot be created.
    pub async fn connect_or_create(location: &Location) -> Result<Self, BackupError> {
        let opened = location.call(directory_neighbour, |location| {
            location.create_folder()?;
            Self::open_with(location, NODE_WAIT_MAX)
        });
        opened.await
    }

    /// The address under which the repository was opened.
    pub fn location(&self) -> &Location {
        &self.location
    }

    /// The ids of all backups, oldest first.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn ids(&self) -> Result<Vec<String>, BackupError> {
        let manifests = self.list_manifests(self.roots().await?).await?;
        let mut ids = Vec::from_iter(manifests.into_iter().map(|(id, _)| id));
        ids.dedup();
        Ok(ids)
    }

    /// Writes and deletes a small object in a folder of its own, to test the right to do so.
    ///
    /// # Errors
    /// If the store refuses either.
    pub async fn test_write(&self) -> Result<(), BackupError> {
        const OBJECT: &str = "write-test/object";
        let written = self.storage.write(OBJECT, io::Cursor::new(OBJECT)).await;
        written.map_err(|error| self.location.failed("write to", error))?;
        self.storage.delete(OBJECT).await.map_err(|error| self.location.failed("delete in", error))
    }

    /// Checks that the backup `id` exists. This needs no listing, so a restore works even if the
    /// listing fails.
    pub(crate) async fn require(&self, id: &str) -> Result<(), BackupError> {
        if parse_id(id).is_none() || matches!(self.manifest(id).await, Err(Defect::Missing { .. }))
        {
            let location = self.location.to_string();
            return Err(BackupError::UnknownId { location, id: id.to_owned() });
        }
        Ok(())
    }

    /// Reads the manifest of a backup.
    ///
    /// # Errors
    /// If the manifest is unreadable or malformed, or belongs to another backup.
    pub async fn manifest(&self, id: &str) -> Result<SignedManifest, Defect> {
        let found = self.manifest_under(Root::Given, id).await;
        if let Err(Defect::Missing { object }) = &found {
            let roots = self.roots().await.map_err(|error| Defect::Unreachable {
                object: object.clone(),
                reason: error.to_string(),
            })?;
            if roots.contains(&Root::Encoded) {
                return self.manifest_under(Root::Encoded, id).await;
            }
        }
        found
    }

    pub(crate) async fn manifest_under(
        &self,
        root: Root,
        id: &str,
    ) -> Result<SignedManifest, Defect> {
        let object = manifest_object(root, id);
        let is_signed = |file: &[u8]| {
            let signed = SignedManifest::parse_under(root, file);
            signed.is_ok_and(|it| {
                it.authenticate(it.unauthenticated().domain).is_ok_and(|it| it.id == id)
            })
        };
        let file = self.read_valid(&object, MANIFEST_BYTES_MAX, Some(&is_signed)).await?;
        let manifest = SignedManifest::parse_under(root, &file)?;
        match &manifest.unauthenticated().id {
            found if found == id => Ok(manifest),
            found => Err(Defect::altered(&object, format!("the file describes backup {found}"))),
        }
    }

    /// The roots that can have backups. Credentials for only the given prefix have never written to
    /// the encoded prefix, so a refusal there is no error.
    pub(crate) async fn roots(&self) -> Result<&'static [Root], BackupError> {
        if !self.storage.has_encoded_root() {
            return Ok(&[Root::Given]);
        }
        match self.storage.list(&Root::Encoded.object("backups")).await {
            Ok(_) => Ok(&[Root::Given, Root::Encoded]),
            Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(&[Root::Given]),
            Err(error) => Err(self.location.failed("list", error)),
        }
    }

    /// The id and the root of each manifest, oldest first. A copied backup is there twice.
    pub(crate) async fn list_manifests(
        &self,
        roots: &[Root],
    ) -> Result<Vec<(String, Root)>, BackupError> {
        let mut manifests = BTreeSet::new();
        for &root in roots {
            for object in self.list(root, "backups").await? {
                let counts = match (class_of(&object), &self.revealed) {
                    (Class::Hidden, Some(revealed)) => {
                        revealed.lock().manifests.contains(&object.path)
                    }
                    (class, _) => self.counts(class),
                };
                if counts
                    && let Some((id, _)) = object.name().split_once(".manifest")
                    && let Some((time, log_index)) = parse_id(id)
                {
                    manifests.insert((time.to_owned(), log_index, id.to_owned(), root));
                }
            }
        }
        Ok(manifests.into_iter().map(|(_, _, id, root)| (id, root)).collect())
    }

    /// Whether this reader takes an object of the class for present. A node never does so for what it
    /// could not restore from. A restore does, so that it reads the object or names it.
    pub(crate) fn counts(&self, class: Class) -> bool {
        match class {
            Class::Ours | Class::Cold => true,
            Class::Hidden | Class::Linked | Class::Unpacked => self.revealed.is_some(),
            Class::Harmless | Class::Foreign => false,
        }
    }

    pub(crate) async fn list(
        &self,
        root: Root,
        subfolder: &str,
    ) -> Result<Vec<StoredObject>, BackupError> {
        let folder = root.object(subfolder);
        if let Some(revealed) = self.find_revealed().filter(|_| root == Root::Given) {
            match self.storage.list_all(&folder).await {
                Ok(listing) => return Ok(listing.objects),
                Err(error) => revealed.lock().failure = Some(error.to_string()),
            }
        }
        match self.storage.list(&folder).await {
            Ok(listing) => Ok(listing.objects),
            Err(error) if find_absence(&error) == Some(Absence::Linked) => {
                Err(BackupError::Linked {
                    location: self.location.to_string(),
                    reason: error.to_string(),
                })
            }
            Err(error) => Err(self.location.failed("list", error)),
        }
    }

    /// Opens an object, and returns the length too.
    pub(crate) async fn reader(&self, object: &str) -> Result<(ObjectReader, u64), Defect> {
        self.open_object(object, None).await
    }

    /// `is_valid` chooses among hidden versions.
    async fn open_object(
        &self,
        object: &str,
        is_valid: Option<&VersionCheck<'_>>,
    ) -> Result<(ObjectReader, u64), Defect> {
        let mut opened = self.storage.read(object).await;
        if opened.as_ref().is_err_and(|error| error.kind() == ErrorKind::NotFound)
            && let Some(revealed) = self.find_revealed()
            && let Some(hidden) = self.storage.read_hidden(object, is_valid).await
        {
            revealed.lock().used.extend(hidden.is_ok().then(|| object.to_owned()));
            opened = hidden;
        }
        match opened {
            Ok((_, 0)) => Err(Defect::Empty { object: object.to_owned() }),
            Ok((reader, bytes)) => Ok((Box::new(reader.take(bytes)), bytes)),
            Err(error) if error.kind() == ErrorKind::NotFound => {
                Err(Defect::Missing { object: object.to_owned() })
            }
            Err(error) => Err(describe_failure(object, &error)),
        }
    }

    /// `None` unless the reader looks behind delete markers.
    fn find_revealed(&self) -> Option<&Mutex<Revealed>> {
        let is_bucket = matches!(self.location, Location::S3 { .. });
        self.revealed.as_deref().filter(|it| is_bucket && it.lock().failure.is_none())
    }

    pub(crate) async fn read(&self, object: &str, bytes_max: u64) -> Result<Vec<u8>, Defect> {
        self.read_valid(object, bytes_max, None).await
    }

    /// Like [`Self::read`]. `is_valid` chooses among hidden versions.
    pub(crate) async fn read_valid(
        &self,
        object: &str,
        bytes_max: u64,
        is_valid: Option<&VersionCheck<'_>>,
    ) -> Result<Vec<u8>, Defect> {
        let (mut reader, bytes) = self.open_object(object, is_valid).await?;
        if bytes > bytes_max {
            return Err(Defect::altered(object, format!("{bytes} bytes are too many")));
        }
        let mut content = Vec::with_capacity(bytes as usize);
        let read = reader.read_to_end(&mut content).await;
        read.map_err(|error| describe_failure(object, &error))?;
        Ok(content)
    }

    pub(crate) async fn write(
        &self,
        object: &str,
        content: impl AsyncRead + AsyncSeek + Unpin,
    ) -> Result<(), BackupError> {
        let written = self.storage.write(object, content).await;
        written.map_err(|error| self.location.failed("write to", format!("{object}: {error}")))
    }

    pub(crate) async fn delete(&self, object: &str) -> Result<(), BackupError> {
        let deleted = self.storage.delete(object).await;
        deleted.map_err(|error| self.location.failed("delete old backups in", error))
    }
}

/// The class of an object in a repository.
pub(crate) fn class_of(object: &StoredObject) -> Class {
    object.classify(|path| {
        let (folder, name) = path.rsplit_once('/').unwrap_or_default();
        let Some((stem, extension)) = name.split_once('.') else { return false };
        let hash = stem.rsplit('-').next().unwrap_or_default();
        match (folder.rsplit(' ').next().unwrap_or_default(), extension) {
            ("backups", "manifest") => parse_id(stem).is_some(),
            ("snapshots", "snap") | ("audit", "seg") | ("keys", "keys") => {
                hex::decode(hash).is_ok_and(|hash| hash.len() == 32)
                    && stem.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-')
            }
            _ => false,
        }
    })
}

/// The defect for a read that has failed.
pub(crate) fn describe_failure(object: &str, error: &io::Error) -> Defect {
    match is_outage(error) {
        true => Defect::Unreachable { object: object.to_owned(), reason: error.to_string() },
        // Another node may delete an old backup in the middle of a read.
        false if error.kind() == ErrorKind::NotFound => {
            Defect::Missing { object: object.to_owned() }
        }
        false => Defect::unreadable(object, error),
    }
}

/// Splits an id into the time and the log index, which give the order of backups.
pub(crate) fn parse_id(id: &str) -> Option<(&str, u64)> {
    let (time, digits) = id.split_once("Z-")?;
    let log_index = digits.parse().ok().filter(|index: &u64| index.to_string() == digits)?;
    time.bytes().all(|byte| byte.is_ascii_digit() || byte == b'T').then_some((time, log_index))
}

pub(crate) fn manifest_object(root: Root, id: &str) -> String {
    root.object(&format!("backups/{id}.manifest"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_object_that_is_deleted_during_its_read_is_missing_and_not_unread() {
        let dir = tempfile::tempdir().unwrap();
        let repository = Repository::open(&dir.path().to_str().unwrap().parse().unwrap()).unwrap();
        let object = "backups/old.manifest";
        std::fs::create_dir(dir.path().join("backups")).unwrap();
        std::fs::write(dir.path().join(object), "content").unwrap();
        let (mut reader, _) = repository.open_object(object, None).await.unwrap();
        std::fs::remove_file(dir.path().join(object)).unwrap();
        let error = reader.read_to_end(&mut Vec::new()).await.unwrap_err();
        assert!(matches!(describe_failure(object, &error), Defect::Missing { .. }));
    }
}
