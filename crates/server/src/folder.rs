//! The data folder of a node: the domain and Raft id, the enrolment key, and the encrypted shares.
//!
//! ```text
//! <data_dir>/lock                        held while a node runs
//! <data_dir>/enrolment                   HPKE key pair, made once for an empty folder
//! <data_dir>/domains/<hex id>/identity   which domain, and as which Raft id
//! <data_dir>/domains/<hex id>/shares/<epoch>
//! <data_dir>/domains/<hex id>/recovered  what it was made from, if the quorum was once lost
//! <data_dir>/domains/<hex id>/…          log, snapshots and audit segments: the replica's
//! ```
//! Each file is written under another name, synced and renamed. The only plaintext secret in this folder is the enrolment
//! key, which opens only messages inside connections between open nodes.

mod unfinished;

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use conclave_crypto::{HpkePrivateKey, Key, SystemEntropy};
use conclave_proto::seal::{Enrolment, NodeIdentity, Recovered};
use conclave_seal::stored::STORED_SHARE_LEN_MAX;
use conclave_seal::stored::decrypt_disk_keys;
use conclave_seal::{DomainId, EpochNumber, OperatorKey, RaftId, StartCode, StoredShare};
use prost::Message;
use zeroize::Zeroizing;

/// The format number of all files.
pub(crate) const FORMAT: u32 = 1;
/// The largest file that is read, in bytes: a share.
const FILE_LEN_MAX: u64 = STORED_SHARE_LEN_MAX as u64;

/// Why a data folder cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    /// The system returned an error.
    #[error("{path}: {source}")]
    Io {
        /// The file or folder.
        path: PathBuf,
        /// The error.
        source: io::Error,
    },
    /// Another process uses the folder.
    #[error(
        "{path} is in use by another process; end that one, or give this node a folder of its own"
    )]
    InUse {
        /// The folder.
        path: PathBuf,
    },
    /// Conclave makes no links, and files behind one would be deleted or overwritten for others.
    #[error(
        "{path} is a link, or has another name: somebody changed this disk, and the node must be replaced. If you copied the folder yourself, copy the files instead of linking them"
    )]
    Link {
        /// The file or folder.
        path: PathBuf,
    },
    /// The content of a file is damaged.
    #[error(
        "{path} is damaged ({reason}); restore the file, or remove the node from the cluster, empty its folder and add it anew"
    )]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The damage.
        reason: &'static str,
    },
    /// A recovery into this folder was not finished.
    #[error(
        "{path} holds a recovery that was not finished: run `conclave recover begin` again, or empty the folder"
    )]
    Unfinished {
        /// The folder.
        path: PathBuf,
    },
    /// The folder was recovered for another node.
    #[error(
        "{path} was recovered for node {owner}, and this one is {name}: start it with that node's configuration, or recover again with this one's"
    )]
    OtherNode {
        /// The folder.
        path: PathBuf,
        /// The node that the folder belongs to.
        owner: String,
        /// The node that was started.
        name: String,
    },
    /// A path outside the data folder cannot be written.
    #[error("{1}; create this folder for the node's user, or set `{0}` in the configuration")]
    Setting(&'static str, Box<DataDirError>),
}

/// A locked data folder.
#[derive(Debug)]
pub(crate) struct DataDir {
    path: PathBuf,
    /// The open file holds the lock.
    _lock: File,
}

impl DataDir {
    /// Creates or opens the folder and locks it.
    pub(crate) fn open(path: &Path) -> Result<Self, DataDirError> {
        create_private_dir(path)?;
        let lock_path = path.join("lock");
        let lock = OpenOptions::new()
            .create(true)
            .truncate(false)
            .write(true)
            .mode(0o600)
            .custom_flags(rustix::fs::OFlags::NOFOLLOW.bits() as i32)
            .open(&lock_path)
            .map_err(io_at(&lock_path))?;
        if rustix::fs::flock(&lock, rustix::fs::FlockOperation::NonBlockingLockExclusive).is_err() {
            return Err(DataDirError::InUse { path: path.to_owned() });
        }
        Ok(Self { path: path.to_owned(), _lock: lock })
    }

    /// The node's enrolment key, made when the folder is new.
    pub(crate) fn load_or_create_enrolment_key(&self) -> Result<HpkePrivateKey, DataDirError> {
        let path = self.path.join("enrolment");
        if let Some(bytes) = read_file(&path)? {
            let bytes = Zeroizing::new(bytes);
            let mut file = decode_file::<Enrolment>(&path, &bytes)?;
            check_format(&path, file.format)?;
            let key = Zeroizing::new(std::mem::take(&mut file.private_key));
            return HpkePrivateKey::from_bytes(&key).map_err(|_| damaged(&path, "not a key"));
        }
        let key = HpkePrivateKey::generate(&mut SystemEntropy);
        self.put_enrolment_key(&key)?;
        Ok(key)
    }

    /// Stores the enrolment key of a node that is no member yet.
    pub(crate) fn put_enrolment_key(&self, key: &HpkePrivateKey) -> Result<(), DataDirError> {
        let mut file = Enrolment { format: FORMAT, private_key: key.to_secret().expose().to_vec() };
        let bytes = Zeroizing::new(file.encode_to_vec());
        zeroize::Zeroize::zeroize(&mut file.private_key);
        write_atomically(&self.path.join("enrolment"), &bytes)
    }

    /// The domain in this folder, if there is one.
    pub(crate) fn find_domain(&self) -> Result<Option<DomainDir>, DataDirError> {
        if self.has_unfinished()? {
            return Err(DataDirError::Unfinished { path: self.path.clone() });
        }
        let (found, without_identity) = scan_domains(&self.path.join("domains"))?;
        for path in without_identity {
            // A founding or an admission broke off before its first file. The folder is empty.
            fs::remove_dir_all(&path).map_err(io_at(&path))?;
        }
        Ok(found)
    }

    /// Makes the folder of a new domain, or of a domain that admitted this node.
    pub(crate) fn create_domain(
        &self,
        domain_id: [u8; 16],
        raft_id: u64,
        name: &str,
    ) -> Result<DomainDir, DataDirError> {
        let path = self.path.join("domains").join(hex::encode(domain_id));
        // An earlier attempt broke off. Its folder has nothing that counts.
        while let Some(left) = self.find_domain()? {
            self.remove_domain(&left)?;
        }
        create_private_dir(&path)?;
        let identity = NodeIdentity {
            format: FORMAT,
            domain_id: domain_id.to_vec(),
            raft_id,
            name: name.to_owned(),
        };
        write_atomically(&path.join("identity"), &identity.encode_to_vec())?;
        sync_dir(&self.path.join("domains"))?;
        sync_dir(&self.path)?;
        Ok(DomainDir { path, domain_id, raft_id, recovered: None })
    }

    /// Removes a domain that this node never became a member of.
    pub(crate) fn remove_domain(&self, domain: &DomainDir) -> Result<(), DataDirError> {
        // The identity file goes first. Without this file, the other files have no meaning.
        let identity = domain.path.join("identity");
        fs::remove_file(&identity).map_err(io_at(&identity))?;
        sync_dir(&domain.path)?;
        fs::remove_dir_all(&domain.path).map_err(io_at(&domain.path))
    }
}

/// The domain in a data folder, read without any change, and the lock that keeps a node from starting meanwhile.
pub(crate) fn open_read_only(
    path: &Path,
) -> Result<(Option<File>, Option<DomainDir>), DataDirError> {
    let lock_path = path.join("lock");
    let lock = match File::open(&lock_path) {
        Ok(lock) => Some(lock),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(source) => return Err(DataDirError::Io { path: lock_path, source }),
    };
    let is_free = |lock: &File| {
        rustix::fs::flock(lock, rustix::fs::FlockOperation::NonBlockingLockExclusive).is_ok()
    };
    if !lock.as_ref().is_none_or(is_free) {
        return Err(DataDirError::InUse { path: path.to_owned() });
    }
    Ok((lock, scan_domains(&path.join("domains"))?.0))
}

/// Finds the domain folder with an identity file. Also returns the folders without one.
fn scan_domains(domains: &Path) -> Result<(Option<DomainDir>, Vec<PathBuf>), DataDirError> {
    let (mut found, mut without_identity) = (None, Vec::new());
    let entries = match fs::read_dir(domains) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Ok((None, without_identity));
        }
        Err(source) => return Err(DataDirError::Io { path: domains.to_owned(), source }),
    };
    refuse_links(domains)?;
    for entry in entries {
        let path = entry.map_err(io_at(domains))?.path();
        let Some(bytes) = read_file(&path.join("identity"))? else {
            without_identity.push(path);
            continue;
        };
        let identity = decode_file::<NodeIdentity>(&path, &bytes)?;
        check_format(&path, identity.format)?;
        let domain_id = identity
            .domain_id
            .as_slice()
            .try_into()
            .map_err(|_| damaged(&path, "its domain id is not 16 bytes"))?;
        if found.is_some() {
            return Err(damaged(domains, "two domains in one folder"));
        }
        let recovered = read_recovered(&path)?;
        found = Some(DomainDir { path, domain_id, raft_id: identity.raft_id, recovered });
    }
    Ok((found, without_identity))
}

/// The folder of one domain.
#[derive(Clone, Debug)]
pub(crate) struct DomainDir {
    pub(crate) path: PathBuf,
    pub(crate) domain_id: [u8; 16],
    pub(crate) raft_id: u64,
    /// The origin of a recovered folder.
    pub(crate) recovered: Option<Recovered>,
}

/// The associated data of a recovered disk key. It covers the facts about the source, which later enter the audit log.
pub(crate) fn recovery_context(raft_id: u64, recovered: &Recovered) -> Vec<u8> {
    let facts = Recovered { disk_keys: Vec::new(), ..recovered.clone() };
    [&raft_id.to_be_bytes()[..], &facts.encode_to_vec()].concat()
}

fn read_recovered(domain: &Path) -> Result<Option<Recovered>, DataDirError> {
    let path = domain.join("recovered");
    let Some(bytes) = read_file(&path)? else { return Ok(None) };
    let recovered = decode_file::<Recovered>(&path, &bytes)?;
    check_format(&path, recovered.format)?;
    Ok(Some(recovered))
}

impl DomainDir {
    /// Checks that a recovered folder belongs to this node.
    pub(crate) fn check_owner(&self, name: &str) -> Result<(), DataDirError> {
        match &self.recovered {
            Some(recovered) if recovered.node != name => {
                let (path, owner) = (self.path.clone(), recovered.node.clone());
                Err(DataDirError::OtherNode { path, owner, name: name.to_owned() })
            }
            _ => Ok(()),
        }
    }

    /// The keys of the codes on this disk, from the node's share of `epoch`. None: there is no such share, `root` is not the
    /// root key of this epoch, or no open node signed the share for these operators.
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

    /// The key of the codes on a recovered disk, which has no share yet. `root` must be a root key of the domain, because
    /// everybody can make the key of a recovered folder under a key of their own.
    pub(crate) fn recovered_disk_key(&self, epoch: EpochNumber, root: &Key) -> Option<Key> {
        let recovered = self.recovered.as_ref()?;
        let under = (root, DomainId(self.domain_id), epoch);
        let context = recovery_context(self.raft_id, recovered);
        let mut keys = recovered.disk_keys.iter().filter(|key| key.share_epoch == epoch.0);
        keys.find_map(|key| decrypt_disk_keys(&key.encrypted, under, &context)?.pop())
    }

    /// Whether this node has ever had a share, or was recovered.
    pub(crate) fn was_member(&self) -> Result<bool, DataDirError> {
        let shares = self.path.join("shares");
        let has_shares = shares.try_exists().map_err(io_at(&shares))?;
        Ok(self.recovered.is_some() || has_shares)
    }

    /// The encrypted shares by share epoch.
    pub(crate) fn shares(&self) -> Result<Vec<(u64, Vec<u8>)>, DataDirError> {
        let folder = self.path.join("shares");
        let entries = match fs::read_dir(&folder) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(source) => return Err(DataDirError::Io { path: folder, source }),
        };
        let mut shares = Vec::new();
        for entry in entries {
            let path = entry.map_err(io_at(&folder))?.path();
            if path.extension().is_some() {
                continue; // half-written: a rename is what makes it count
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
        let folder = self.path.join("shares");
        create_private_dir(&folder)?;
        sync_dir(&self.path)?;
        write_atomically(&folder.join(epoch.to_string()), bytes)
    }

    /// Deletes the share of `epoch`.
    pub(crate) fn delete_share(&self, epoch: u64) -> Result<(), DataDirError> {
        let folder = self.path.join("shares");
        let path = folder.join(epoch.to_string());
        match fs::remove_file(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.map_err(io_at(&path)),
        }?;
        sync_dir(&folder)
    }
}

/// Writes the line `NAME CODE` to `path`, or removes the file if the node has no code to show.
pub(crate) fn put_start_code(
    path: &Path,
    name: &str,
    code: Option<&StartCode>,
) -> Result<(), DataDirError> {
    let Some(code) = code else { return remove_if_present(path) };
    path.parent()
        .map_or(Ok(()), create_private_dir)
        .and_then(|()| write_atomically(path, format!("{name} {code}\n").as_bytes()))
        .map_err(|error| DataDirError::Setting("start_code_file", Box::new(error)))
}

/// Creates the node's private folder in `cache_dir`.
pub(crate) fn create_cache_dir(path: &Path) -> Result<(), DataDirError> {
    create_private_dir(path).map_err(|error| DataDirError::Setting("cache_dir", Box::new(error)))
}

fn remove_if_present(path: &Path) -> Result<(), DataDirError> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(io_at(path)),
    }
}

/// Refuses links in `path`.
fn refuse_links(path: &Path) -> Result<(), DataDirError> {
    let metadata = path.symlink_metadata().map_err(io_at(path))?;
    if metadata.is_dir() {
        let mut entries = fs::read_dir(path).map_err(io_at(path))?;
        return entries.try_for_each(|entry| refuse_links(&entry.map_err(io_at(path))?.path()));
    }
    match metadata.is_file() && metadata.nlink() == 1 {
        true => Ok(()),
        false => Err(DataDirError::Link { path: path.to_owned() }),
    }
}

fn create_private_dir(path: &Path) -> Result<(), DataDirError> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(io_at(path))
}

fn sync_dir(path: &Path) -> Result<(), DataDirError> {
    match File::open(path) {
        Ok(folder) => folder.sync_all().map_err(io_at(path)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(source) => Err(DataDirError::Io { path: path.to_owned(), source }),
    }
}

fn read_file(path: &Path) -> Result<Option<Vec<u8>>, DataDirError> {
    let length = match fs::metadata(path) {
        Ok(metadata) => metadata.len(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(source) => return Err(DataDirError::Io { path: path.to_owned(), source }),
    };
    if length > FILE_LEN_MAX {
        return Err(damaged(path, "it is too large"));
    }
    fs::read(path).map(Some).map_err(io_at(path))
}

/// Writes a whole file or nothing: under another name, then synced and renamed.
fn write_atomically(path: &Path, bytes: &[u8]) -> Result<(), DataDirError> {
    let temporary = path.with_extension("new");
    // A new file, because whoever wrote to this folder while the node was stopped may have left a link there.
    remove_if_present(&temporary)?;
    let mut file = OpenOptions::new()
        .create_new(true)
        .write(true)
        .mode(0o600)
        .open(&temporary)
        .map_err(io_at(&temporary))?;
    file.write_all(bytes).and_then(|()| file.sync_all()).map_err(io_at(&temporary))?;
    fs::rename(&temporary, path).map_err(io_at(path))?;
    sync_dir(path.parent().unwrap_or(Path::new(".")))
}

fn decode_file<M: Message + Default>(path: &Path, bytes: &[u8]) -> Result<M, DataDirError> {
    M::decode(bytes).map_err(|_| damaged(path, "it does not parse"))
}

fn check_format(path: &Path, format: u32) -> Result<(), DataDirError> {
    if format == FORMAT {
        Ok(())
    } else {
        Err(damaged(path, "its format is not known to this version"))
    }
}

fn damaged(path: &Path, reason: &'static str) -> DataDirError {
    DataDirError::Damaged { path: path.to_owned(), reason }
}

fn io_at(path: &Path) -> impl FnOnce(io::Error) -> DataDirError + '_ {
    move |source| DataDirError::Io { path: path.to_owned(), source }
}

#[cfg(test)]
mod tests {
    use conclave_proto::seal::RecoveredDiskKey;
    use conclave_seal::stored::encrypt_disk_keys;

    use super::*;

    #[test]
    fn a_data_directory_survives_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let public = {
            let folder = DataDir::open(dir.path()).unwrap();
            assert!(matches!(DataDir::open(dir.path()), Err(DataDirError::InUse { .. })));
            assert!(folder.find_domain().unwrap().is_none());
            let domain = folder.create_domain([7; 16], 3, "n3").unwrap();
            for epoch in 1..=3 {
                domain.put_share(epoch, b"wrapped").unwrap();
            }
            domain.delete_share(1).unwrap();
            domain.delete_share(1).unwrap();
            *folder.load_or_create_enrolment_key().unwrap().public().as_bytes()
        };
        let folder = DataDir::open(dir.path()).unwrap();
        assert_eq!(folder.load_or_create_enrolment_key().unwrap().public().as_bytes(), &public);
        let domain = folder.find_domain().unwrap().unwrap();
        assert_eq!((domain.domain_id, domain.raft_id), ([7; 16], 3));
        let epochs: Vec<u64> = domain.shares().unwrap().iter().map(|(epoch, _)| *epoch).collect();
        assert_eq!(epochs, [2, 3]);
        folder.remove_domain(&domain).unwrap();
        assert!(folder.find_domain().unwrap().is_none());
    }

    #[test]
    fn a_recovered_disk_key_opens_only_with_the_true_facts() {
        let (root, epoch) = (Key::generate(&mut SystemEntropy), EpochNumber(1));
        let facts = Recovered { last_index: 7, ..Recovered::default() };
        let (under, context) = ((&root, DomainId([7; 16]), epoch), recovery_context(3, &facts));
        let encrypted = encrypt_disk_keys(&[&root], under, &context, &mut SystemEntropy);
        let opens_with = |last_index| {
            let disk_keys = vec![RecoveredDiskKey { share_epoch: 1, encrypted: encrypted.clone() }];
            let recovered = Some(Recovered { last_index, disk_keys, ..facts.clone() });
            let folder =
                DomainDir { path: PathBuf::new(), domain_id: [7; 16], raft_id: 3, recovered };
            folder.recovered_disk_key(epoch, &root).is_some()
        };
        assert!(opens_with(7) && !opens_with(8));
    }
}
