//! Tells the archive from an empty mount point, which takes writes like any directory.
//!
//! A location is the archive if it has the cursor's newest summary, or the file of the cursor's
//! *identity*. Only an operator can make the leader *adopt* any other location. No identity is ever
//! deleted, so a restored backup finds the one that it knows.

use conclave_audit::archive::{IDENTITY_FOLDER, LINKS_CARRIED_OVER};
use conclave_planted_bugs::Bug;

use super::cursor::Cursor;
use super::host::{Archivist, CursorChange, KeepError, shorten};
use crate::files::{Absence, ArchiveFiles};

/// Only for people who come across the file.
const CONTENT: &[u8] = b"Conclave recognizes this audit archive by the name of this file.\n";

impl Cursor {
    /// Fails unless the leader could continue the archive here.
    pub async fn check_location(&self, files: &dyn ArchiveFiles) -> Result<(), KeepError> {
        match self.newest().map(|link| link.path()) {
            Some(path) if files.has(&path).await? => Ok(()),
            Some(path) => {
                self.require_identity(files).await?;
                Err(KeepError::absent(&path, Absence::Missing))
            }
            None if self.takes_any_location() => Ok(()),
            None => self.require_identity(files).await,
        }
    }

    /// Fails unless the location is the archive, although it may have lost files.
    pub(super) async fn require_identity(&self, files: &dyn ArchiveFiles) -> Result<(), KeepError> {
        let paths = match self.state.identity.as_slice() {
            [] => {
                let newest = self.links.iter().rev().take(LINKS_CARRIED_OVER);
                Vec::from_iter(newest.chain(&self.trimmed).map(|link| link.path()))
            }
            identity => vec![identity_path(identity)],
        };
        for path in &paths {
            if files.has(path).await? || Bug::EmptyLocationFilled.is_active() {
                return Ok(());
            }
        }
        let lacks = match paths.first() {
            Some(path) if path.starts_with(IDENTITY_FOLDER) => path.clone(),
            Some(path) => shorten(path),
            None => "an identity".to_owned(),
        };
        Err(KeepError::OtherLocation { location: files.to_string(), lacks })
    }
}

impl Archivist<'_> {
    /// Writes a new identity, which the caller puts into the cursor.
    pub async fn add_identity(&self) -> Result<Vec<u8>, KeepError> {
        let identity = self.host.new_identity();
        self.files.write(&identity_path(&identity), CONTENT).await?;
        Ok(identity)
    }

    /// Gives an identity to a location that has the newest summary. An archive lacks one after a leader
    /// of an older version, and after a copy of its two other folders.
    pub(super) async fn keep_identity(&self, cursor: &Cursor) -> Result<(), KeepError> {
        let known = &cursor.state.identity;
        if !known.is_empty() && self.files.has(&identity_path(known)).await? {
            return Ok(());
        }
        let identity = self.add_identity().await?;
        let adopt = |present: &mut Cursor| {
            let is_unmoved = present.state.identity == *known && present.links == cursor.links;
            present.state.identity.clone_from(&identity);
            is_unmoved
        };
        self.host.update_cursor(CursorChange::Adopted(identity.clone()), &adopt).await
    }
}

fn identity_path(identity: &[u8]) -> String {
    format!("{IDENTITY_FOLDER}/{}", hex::encode(identity))
}
