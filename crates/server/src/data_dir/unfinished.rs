//! The staging directory of a recovery. The domain is built in `<data_dir>/recovering`, and takes
//! effect with a single rename.
//!
//! A promotion recovers a node from its own disk, and first moves the old domain into
//! `<data_dir>/before-promotion-<Raft id>`. No node starts while `recovering` has a domain, so a
//! crash between the two renames never leaves a directory that passes for empty.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use aws_lc_rs::digest::{SHA256, digest};
use conclave_proto::record::StagedKeys;
use conclave_proto::seal::{NodeIdentity, Recovered};
use conclave_replica::remove_reserve;
use prost::Message;

use crate::data_dir::domain::{DomainDir, SAVED_KEYS};
use crate::data_dir::error::{DataDirError, io_at};
use crate::data_dir::files::{
    FORMAT, create_private_dir, exists, remove_tree, sync_dir, write_atomically,
};
use crate::data_dir::{DELETING, DataDir, renewed_tls, scan_domains};

const UNFINISHED: &str = "recovering";
/// The beginning of the name under which a promotion keeps the old files.
const BEFORE_PROMOTION: &str = "before-promotion-";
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

    /// Returns the domain for a promotion. Completes a promotion that was interrupted between its
    /// two renames, and removes the leftovers of an earlier interruption.
    pub(crate) fn settle_promotion(&self) -> Result<Option<DomainDir>, DataDirError> {
        let (staged, domains) = (self.path.join(UNFINISHED).join(DOMAINS), self.path.join(DOMAINS));
        if !exists(&domains)? && scan_domains(&staged)?.0.is_some() {
            self.install_unfinished()?;
        }
        self.clear_unfinished()?;
        Ok(scan_domains(&domains)?.0)
    }

    /// Where a promotion keeps the files of the member `raft_id`, laid out as a data directory.
    pub(crate) fn old_files(&self, raft_id: u64) -> PathBuf {
        old_files_in(&self.path, raft_id)
    }

    /// Moves the domain of the member `raft_id` to [`Self::old_files`], without its disk reserve,
    /// which nothing would release there.
    pub(crate) fn move_aside(&self, raft_id: u64) -> Result<(), DataDirError> {
        if let Some(domain) = scan_domains(&self.path.join(DOMAINS))?.0 {
            remove_reserve(&domain.path);
        }
        let aside = self.old_files(raft_id);
        create_private_dir(&aside)?;
        sync_dir(&self.path)?;
        fs::rename(self.path.join(DOMAINS), aside.join(DOMAINS)).map_err(io_at(&aside))?;
        sync_dir(&aside)?;
        sync_dir(&self.path)
    }

    /// Moves the completed domain from the staging directory into place.
    pub(crate) fn install_unfinished(&self) -> Result<(), DataDirError> {
        let (top, to) = (self.path.join(UNFINISHED), self.path.join(DOMAINS));
        fs::rename(top.join(DOMAINS), &to).map_err(io_at(&to))?;
        sync_dir(&self.path)?;
        sync_dir(&top)?;
        fs::remove_dir(&top).map_err(io_at(&top))
    }

    /// Whether `path` has files that a recovery must not replace. Creates and locks nothing.
    pub(crate) fn has_data(path: &Path) -> Result<bool, DataDirError> {
        if !exists(path)? {
            return Ok(false);
        }
        for entry in fs::read_dir(path).map_err(io_at(path))? {
            let name = entry.map_err(io_at(path))?.file_name();
            let allowed = [LOCK, LOST_AND_FOUND, ENROLMENT, UNFINISHED, renewed_tls::NAME];
            if !allowed.iter().any(|allowed| name == *allowed) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns false if the directory has data. Otherwise removes the leftovers of an earlier
    /// recovery, and the enrolment key of a node that was started before the recovery.
    pub(crate) fn reset_if_unused(&self) -> Result<bool, DataDirError> {
        if Self::has_data(&self.path)? {
            return Ok(false);
        }
        self.clear_unfinished()?;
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

impl DomainDir {
    /// Whether a promotion has built this directory: only then are the files of its source beside it.
    pub(crate) fn is_promoted(&self) -> Result<bool, DataDirError> {
        match (&self.recovered, self.path.parent().and_then(Path::parent)) {
            (Some(from), Some(data_dir)) => exists(&old_files_in(data_dir, from.source_raft_id)),
            _ => Ok(false),
        }
    }
}

impl DomainDir {
    /// A file or directory in `data_dir` with records that no sweep rewrites.
    pub(crate) fn find_old_records(
        &self,
        data_dir: &Path,
    ) -> Result<Option<PathBuf>, DataDirError> {
        let has_records = |name: &str| {
            [BEFORE_PROMOTION, UNFINISHED, DELETING, SAVED_KEYS]
                .iter()
                .any(|it| name.starts_with(it))
        };
        for dir in [data_dir, &self.path] {
            for entry in std::fs::read_dir(dir).map_err(io_at(dir))? {
                let entry = entry.map_err(io_at(dir))?;
                if has_records(&entry.file_name().to_string_lossy()) && !is_empty_dir(&entry.path())
                {
                    return Ok(Some(entry.path()));
                }
            }
        }
        Ok(None)
    }
}

fn is_empty_dir(path: &Path) -> bool {
    path.read_dir().is_ok_and(|mut entries| entries.next().is_none())
}

fn old_files_in(data_dir: &Path, raft_id: u64) -> PathBuf {
    data_dir.join(format!("{BEFORE_PROMOTION}{raft_id}"))
}

impl UnfinishedRecovery<'_> {
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Writes the keys from the journal, and returns the SHA-256 of the file.
    pub(crate) fn put_saved_keys(&self, staged: &StagedKeys) -> Result<Vec<u8>, DataDirError> {
        let bytes = staged.encode_to_vec();
        write_atomically(&self.path.join(SAVED_KEYS), &bytes)?;
        Ok(digest(&SHA256, &bytes).as_ref().to_vec())
    }

    /// Writes the last files, and makes the staging directory durable.
    pub(crate) fn complete(self, raft_id: u64, recovered: &Recovered) -> Result<(), DataDirError> {
        write_atomically(&self.path.join("recovered"), &recovered.encode_to_vec())?;
        let identity = NodeIdentity {
            format: FORMAT,
            domain_id: self.domain_id.to_vec(),
            raft_id,
            name: recovered.node.clone(),
        };
        write_atomically(&self.path.join("identity"), &identity.encode_to_vec())?;
        let top = self.data_dir.path.join(UNFINISHED);
        sync_dir(&top.join(DOMAINS))?;
        sync_dir(&top)?;
        sync_dir(&self.data_dir.path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data_dir::open_read_only;

    #[test]
    fn the_saved_keys_are_read_only_as_they_were_staged() {
        let temp = tempfile::tempdir().unwrap();
        let dir = DataDir::open(temp.path()).unwrap();
        let unfinished = dir.begin_unfinished([7; 16]).unwrap();
        let staged = StagedKeys { format: FORMAT, feature_level: 11, ..Default::default() };
        let sha256 = unfinished.put_saved_keys(&staged).unwrap();
        unfinished.complete(9, &Recovered { format: FORMAT, ..Default::default() }).unwrap();
        dir.install_unfinished().unwrap();
        let domain = dir.find_domain().unwrap().unwrap();
        assert_eq!(domain.saved_keys(&sha256).unwrap(), staged);

        let other = StagedKeys { feature_level: 12, ..staged };
        fs::write(domain.path.join(SAVED_KEYS), other.encode_to_vec()).unwrap();
        let refusal = domain.saved_keys(&sha256).unwrap_err().to_string();
        assert!(refusal.contains("was changed"), "{refusal}");
        domain.delete_saved_keys().unwrap();
        assert!(matches!(domain.saved_keys(&sha256), Err(DataDirError::Missing { .. })));
    }

    #[test]
    fn a_promotion_that_stops_at_any_step_keeps_the_old_files_and_starts_no_empty_node() {
        for steps in 1..=4 {
            let temp = tempfile::tempdir().unwrap();
            let dir = DataDir::open(temp.path()).unwrap();
            let standby = dir.create_domain([7; 16], 3, "n3").unwrap();
            standby.put_share(1, b"wrapped").unwrap();
            fs::write(standby.path.join("reserve"), "").unwrap();
            let staged = dir.begin_unfinished([7; 16]).unwrap();
            if steps >= 2 {
                staged.complete(9, &Recovered { format: FORMAT, ..Default::default() }).unwrap();
            }
            if steps >= 3 {
                dir.move_aside(3).unwrap();
            }
            match steps {
                4 => dir.install_unfinished().unwrap(),
                _ => assert!(matches!(dir.find_domain(), Err(DataDirError::Unfinished { .. }))),
            }

            let mut old = dir.settle_promotion().unwrap().unwrap();
            assert_eq!(dir.find_domain().unwrap().unwrap().raft_id, old.raft_id);
            if steps >= 3 {
                assert_eq!(old.raft_id, 9);
                old = open_read_only(&dir.old_files(3)).unwrap().1.unwrap();
            }
            assert_eq!((old.raft_id, old.shares().unwrap()), (3, vec![(1, b"wrapped".to_vec())]));
            assert_eq!(old.path.join("reserve").exists(), steps < 3);
        }
    }
}
