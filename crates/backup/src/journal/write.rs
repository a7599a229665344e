//! Adds an object to the key journal, beside a backup that opens it.

use std::io::Cursor;

use conclave_pki::domain::DomainId;
use futures::future::try_join;

use super::object::{EncodedObject, OBJECT_BYTES_MAX};
use crate::error::{BackupError, Defect};
use crate::manifest::Manifest;
use crate::repository::{Repository, manifest_object, parse_id};
use crate::root::Root;

impl Repository {
    /// The newest complete backup that `domain` has signed, among those whose log index `is_own`
    /// accepts. Reads no snapshot: a manifest is only written after its data was verified.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn newest_backup(
        &self,
        domain: DomainId,
        is_own: impl Fn(u64) -> bool,
    ) -> Result<Option<Manifest>, BackupError> {
        for (id, root) in self.list_manifests(&[Root::Given]).await?.into_iter().rev() {
            if !parse_id(&id).is_some_and(|(_, log_index)| is_own(log_index)) {
                continue;
            }
            let signed = match self.manifest_under(root, &id).await {
                Ok(signed) => signed,
                Err(defect) if defect.is_unread() => {
                    return Err(self.location.failed("read", defect));
                }
                Err(_) => continue,
            };
            if let Ok(manifest) = signed.authenticate(domain)
                && self.has_backup(manifest).await?
            {
                return Ok(Some(manifest.clone()));
            }
        }
        Ok(None)
    }

    /// Whether the manifest and the snapshot of a backup are still there.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn has_backup(&self, backup: &Manifest) -> Result<bool, BackupError> {
        let manifest = manifest_object(Root::Given, &backup.id);
        let snapshot = backup.snapshot_object();
        let (manifest_bytes, snapshot_bytes) =
            try_join(self.length(&manifest), self.length(&snapshot)).await?;
        Ok(manifest_bytes.is_some() && snapshot_bytes == Some(backup.snapshot_bytes))
    }

    /// Writes an object durably, and reads it back.
    ///
    /// # Errors
    /// If the store fails, or returns other bytes.
    pub async fn add_journal_object(&self, object: &EncodedObject) -> Result<(), BackupError> {
        let path = object.name.to_string();
        self.write(&path, Cursor::new(&object.file)).await?;
        let defect = match self.read(&path, OBJECT_BYTES_MAX).await {
            Ok(stored) if stored == object.file => return Ok(()),
            Ok(_) => Defect::altered(&path, "the store returns other bytes"),
            Err(defect) => defect,
        };
        Err(self.location.failed("read back from", defect))
    }

    /// The length of an object. `None` if it is missing or empty.
    pub(crate) async fn length(&self, object: &str) -> Result<Option<u64>, BackupError> {
        match self.reader(object).await {
            Ok((_, bytes)) => Ok(Some(bytes)),
            Err(Defect::Missing { .. } | Defect::Empty { .. }) => Ok(None),
            Err(defect) => Err(self.location.failed("read", defect)),
        }
    }
}
