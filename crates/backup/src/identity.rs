//! The *identity* of a repository: a random id that tells it from an empty mount point, or from
//! another bucket.
//!
//! The id is the name of an object, and no id is ever overwritten or deleted. So a write that
//! arrives late changes nothing, and a restored backup finds the id that it knows. The id protects
//! against mistakes, not against someone who can write to the repository.

use std::io::Cursor;

use crate::error::BackupError;
use crate::repository::Repository;
use crate::root::Root;

const FOLDER: &str = "identity";
/// Only for people who come across the file.
const CONTENT: &str = "Conclave recognizes this backup repository by the name of this file.\n";

impl Repository {
    /// Gives the repository a further id, durably, and returns it.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn add_identity(&self) -> Result<Vec<u8>, BackupError> {
        let id = uuid::Uuid::new_v4().as_bytes().to_vec();
        let object = identity_object(&id);
        self.write(&object, Cursor::new(CONTENT)).await?;
        if !self.has_identity(&id).await? {
            return Err(self.location.failed("read back from", format!("{object} is missing")));
        }
        Ok(id)
    }

    /// The lowest id of the repository, so that all nodes that share it find the same one.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn find_identity(&self) -> Result<Option<Vec<u8>>, BackupError> {
        let objects = self.list(Root::Given, FOLDER).await?;
        let mut ids = objects.iter().filter_map(|object| hex::decode(object.name()).ok());
        Ok(ids.find(|id| id.len() == size_of::<uuid::Uuid>()))
    }

    /// Whether the repository has this id.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn has_identity(&self, id: &[u8]) -> Result<bool, BackupError> {
        Ok(self.length(&identity_object(id)).await?.is_some())
    }
}

/// The path of an id in its repository.
pub fn identity_object(id: &[u8]) -> String {
    format!("{FOLDER}/{}", hex::encode(id))
}
