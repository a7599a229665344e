//! The staging directory of a recovery. The domain is built in `<data_dir>/recovering`, and takes
//! effect with a single rename.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use conclave_proto::seal::{NodeIdentity, Recovered};
use prost::Message;

use crate::data_dir::DataDir;
use crate::data_dir::error::{DataDirError, io_at};
use crate::data_dir::files::{
    FORMAT, create_private_dir, exists, remove_tree, sync_dir, write_atomically,
};

const UNFINISHED: &str = "recovering";
const DOMAINS: &str = "domains";
const ENROLMENT: &str = "enrolment";
/// The lock file, which also exists in an empty data directory.
const LOCK: &str = "lock";
/// Exists if the data directory is the root of a file system.
const LOST_AND_FOUND: &str = "lost+found";

/// A domain directory under construction.
#[derive(Debug)]
pub(crate) struct UnfinishedRecovery<'a> {
    data_dir: &'a DataDir,
    domain_id: [u8; 16],
    path: PathBuf,
}

impl DataDir {
    /// Whether the making of a domain's directory was begun here and not finished.
    pub(super) fn has_unfinished(&self) -> Result<bool, DataDirError> {
        exists(&self.path.join(UNFINISHED).join(DOMAINS))
    }

    /// Removes the leftovers of an earlier recovery.
    pub(crate) fn clear_unfinished(&self) -> Result<(), DataDirError> {
        remove_tree(&self.path.join(UNFINISHED))
    }

    /// Returns false if the directory has data. Otherwise removes the enrolment key, which a node
    /// leaves behind if the node was started before the recovery.
    pub(crate) fn reset_if_unused(&self) -> Result<bool, DataDirError> {
        for entry in fs::read_dir(&self.path).map_err(io_at(&self.path))? {
            let name = entry.map_err(io_at(&self.path))?.file_name();
            if ![LOCK, LOST_AND_FOUND, ENROLMENT].iter().any(|allowed| name == *allowed) {
                return Ok(false);
            }
        }
        let path = self.path.join(ENROLMENT);
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(io_at(&path)(error)),
            _ => Ok(true),
        }
    }

    /// Creates the staging directory for a domain.
    pub(crate) fn begin_unfinished(
        &self,
        domain_id: [u8; 16],
    ) -> Result<UnfinishedRecovery<'_>, DataDirError> {
        let path = self.path.join(UNFINISHED).join(DOMAINS).join(hex::encode(domain_id));
        create_private_dir(&path)?;
        Ok(UnfinishedRecovery { data_dir: self, domain_id, path })
    }
}

impl UnfinishedRecovery<'_> {
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Writes the identity file, and moves the directory into place.
    pub(crate) fn finish(self, raft_id: u64, recovered: &Recovered) -> Result<(), DataDirError> {
        write_atomically(&self.path.join("recovered"), &recovered.encode_to_vec())?;
        let identity = NodeIdentity {
            format: FORMAT,
            domain_id: self.domain_id.to_vec(),
            raft_id,
            name: recovered.node.clone(),
        };
        write_atomically(&self.path.join("identity"), &identity.encode_to_vec())?;
        let top = self.data_dir.path.join(UNFINISHED);
        let (from, to) = (top.join(DOMAINS), self.data_dir.path.join(DOMAINS));
        sync_dir(&from)?;
        fs::rename(&from, &to).map_err(io_at(&to))?;
        sync_dir(&self.data_dir.path)?;
        sync_dir(&top)?;
        fs::remove_dir(&top).map_err(io_at(&top))
    }
}
