//! The files of a domain: the wrapped shares and the record of a recovery.
//!
//! `shares/<epoch>` holds the node's encrypted Shamir share of the root key with the number
//! `epoch`. The file also holds the *disk key*, the MAC key that authenticates the Raft log and the
//! snapshots. A directory built by `conclave recover begin` has no share yet, so the file
//! `recovered` holds the disk key instead, encrypted under each valid root key.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use aws_lc_rs::digest::{SHA256, digest};
use conclave_crypto::Key;
use conclave_proto::record::StagedKeys;
use conclave_proto::seal::{NodeRegions, Recovered};
use conclave_seal::stored::decrypt_disk_keys;
use conclave_seal::{DomainId, EpochNumber, OperatorKey, RaftId, StoredShare};
use prost::Message;

use crate::data_dir::error::{DataDirError, damaged, io_at};
use crate::data_dir::files::{
    check_format, create_private_dir, decode_file, exists, read_file, read_file_up_to,
    remove_if_present, sync_dir, write_atomically,
};

/// An empty directory that marks a domain in which the node never had a share. A single rename
/// removes the mark and creates `shares`, so no crash leaves a domain with neither.
pub(super) const INCOMPLETE: &str = "incomplete";
/// The keys that a recovery takes from the key journal.
pub(super) const SAVED_KEYS: &str = "saved-keys";
/// Enough for millions of keys.
const SAVED_KEYS_LEN_MAX: u64 = 4 << 30;

/// The directory `domains/<hex id>`.
#[derive(Clone, Debug)]
pub(crate) struct DomainDir {
    pub(crate) path: PathBuf,
    pub(crate) domain_id: [u8; 16],
    pub(crate) raft_id: u64,
    /// The origin of a recovered directory.
    pub(crate) recovered: Option<Recovered>,
}

/// The associated data of a recovered disk key. Authenticates the facts about the source, because
/// these facts later enter the audit log.
pub(crate) fn recovery_context(raft_id: u64, recovered: &Recovered) -> Vec<u8> {
    let facts = Recovered { disk_keys: Vec::new(), ..recovered.clone() };
    [&raft_id.to_be_bytes()[..], &facts.encode_to_vec()].concat()
}

pub(super) fn read_recovered(domain: &Path) -> Result<Option<Recovered>, DataDirError> {
    let path = domain.join("recovered");
    let Some(bytes) = read_file(&path)? else { return Ok(None) };
    let recovered = decode_file::<Recovered>(&path, &bytes)?;
    check_format(&path, recovered.format)?;
    Ok(Some(recovered))
}

/// Whether the node began an init or admission in the directory `domain`, and never had a share.
pub(super) fn is_incomplete(domain: &Path) -> Result<bool, DataDirError> {
    Ok(exists(&domain.join(INCOMPLETE))? && !exists(&domain.join("shares"))?)
}

impl DomainDir {
    /// Checks that the Raft log of an existing domain is present. The replica would otherwise
    /// create an empty log, which keeps the operator from putting the real log back.
    pub(crate) fn check_log(&self) -> Result<(), DataDirError> {
        let path = self.path.join("raft");
        if exists(&path)? { Ok(()) } else { Err(DataDirError::Missing { path }) }
    }

    /// Checks that a recovered directory belongs to this node.
    pub(crate) fn check_owner(&self, name: &str) -> Result<(), DataDirError> {
        match &self.recovered {
            Some(recovered) if recovered.node != name => {
                let (path, owner) = (self.path.clone(), recovered.node.clone());
                Err(DataDirError::OtherNode { path, owner, name: name.to_owned() })
            }
            _ => Ok(()),
        }
    }

    /// The MAC keys of this disk, from the node's share of `epoch`. `None` if the share is missing,
    /// `root` is not the root key of the epoch, or no open node signed the share for these
    /// operators.
    pub(crate) fn disk_keys(
        &self,
        operator: &OperatorKey,
        (epoch, root): (EpochNumber, &Key),
    ) -> Result<Option<Vec<Key>>, DataDirError> {
        let mut shares = self.shares()?.into_iter().filter(|(number, _)| *number == epoch.0);
        let stored = shares.next().and_then(|(_, bytes)| StoredShare::parse(&bytes).ok());
        let domain = DomainId(self.domain_id);
        let signed = stored.filter(|it| it.plan.check(domain, operator.domain()).is_ok());
        Ok(signed.and_then(|stored| stored.disk_keys_by_root(root, RaftId(self.raft_id))))
    }

    /// The MAC key of a recovered disk, which has no share yet. `root` must be a genuine root key
    /// of the domain, because an attacker can encrypt a disk key under a made-up root key.
    pub(crate) fn recovered_disk_key(&self, epoch: EpochNumber, root: &Key) -> Option<Key> {
        let recovered = self.recovered.as_ref()?;
        let under = (root, DomainId(self.domain_id), epoch);
        let context = recovery_context(self.raft_id, recovered);
        let mut keys = recovered.disk_keys.iter().filter(|key| key.share_epoch == epoch.0);
        keys.find_map(|key| decrypt_disk_keys(&key.encrypted, under, &context)?.pop())
    }

    /// The keys from the journal. `sha256` must come from an authenticated place.
    pub(crate) fn saved_keys(&self, sha256: &[u8]) -> Result<StagedKeys, DataDirError> {
        let path = self.path.join(SAVED_KEYS);
        let Some(bytes) = read_file_up_to(&path, SAVED_KEYS_LEN_MAX)? else {
            return Err(DataDirError::Missing { path });
        };
        if digest(&SHA256, &bytes).as_ref() != sha256 {
            return Err(damaged(&path, "it was changed after the recovery had begun"));
        }
        let staged = decode_file::<StagedKeys>(&path, &bytes)?;
        check_format(&path, staged.format)?;
        Ok(staged)
    }

    pub(crate) fn delete_saved_keys(&self) -> Result<(), DataDirError> {
        remove_if_present(&self.path.join(SAVED_KEYS))
    }

    /// The regions at the last opening. `None` if the node has never opened with this version.
    pub(crate) fn regions(&self) -> Result<Option<NodeRegions>, DataDirError> {
        let path = self.path.join("region");
        read_file(&path)?.map(|bytes| decode_file(&path, &bytes)).transpose()
    }

    pub(crate) fn put_regions(&self, regions: &NodeRegions) -> Result<(), DataDirError> {
        write_atomically(&self.path.join("region"), &regions.encode_to_vec())
    }

    /// The free and the total bytes of the file system, as an unprivileged process sees them.
    pub(crate) fn disk_usage(&self) -> Option<(u64, u64)> {
        let disk = rustix::fs::statvfs(&self.path).ok()?;
        let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
        Some((bytes(disk.f_bavail), bytes(disk.f_blocks)))
    }

    /// The encrypted shares by share epoch.
    pub(crate) fn shares(&self) -> Result<Vec<(u64, Vec<u8>)>, DataDirError> {
        let dir = self.path.join("shares");
        let entries = match fs::read_dir(&dir) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(source) => return Err(DataDirError::Io { path: dir, source }),
        };
        let mut shares = Vec::new();
        for entry in entries {
            let path = entry.map_err(io_at(&dir))?.path();
            if path.extension().is_some() {
                continue; // An interrupted write: only a renamed file is valid.
            }
            let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
            let epoch =
                name.parse().map_err(|_| damaged(&path, "its name is not a share epoch"))?;
            if let Some(bytes) = read_file(&path)? {
                shares.push((epoch, bytes));
            }
        }
        shares.sort_by_key(|(epoch, _)| *epoch);
        Ok(shares)
    }

    /// Stores an encrypted share durably.
    pub(crate) fn put_share(&self, epoch: u64, bytes: &[u8]) -> Result<(), DataDirError> {
        let dir = self.path.join("shares");
        if is_incomplete(&self.path)? {
            fs::rename(self.path.join(INCOMPLETE), &dir).map_err(io_at(&dir))?;
        }
        create_private_dir(&dir)?;
        sync_dir(&self.path)?;
        write_atomically(&dir.join(epoch.to_string()), bytes)
    }

    /// Deletes the share of `epoch`.
    pub(crate) fn delete_share(&self, epoch: u64) -> Result<(), DataDirError> {
        let dir = self.path.join("shares");
        let path = dir.join(epoch.to_string());
        match fs::remove_file(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.map_err(io_at(&path)),
        }?;
        sync_dir(&dir)
    }
}
