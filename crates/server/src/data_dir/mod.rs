//! The data directory of a node.
//!
//! | path | contents |
//! |---|---|
//! | `lock` | locked while the node runs |
//! | `enrolment` | the HPKE enrolment key, generated once |
//! | `renewed-tls.pem` | the certificate that the node has renewed itself, with its key |
//! | `renewed-tls.previous.pem` | the same file from before the last renewal |
//! | `domains/<hex id>/identity` | the domain id and the node's Raft id |
//! | `domains/<hex id>/incomplete` | an empty directory, renamed to `shares` for the first share |
//! | `domains/<hex id>/shares/<epoch>` | the node's wrapped shares |
//! | `domains/<hex id>/recovered` | the source of a recovery, if any |
//! | `domains/<hex id>/saved-keys` | keys from the journal, until the recovered node has added them |
//! | `domains/<hex id>/region` | the regions that a start accepts in the certificate |
//! | `domains/<hex id>/…` | the replica's log, snapshots and audit segments |
//! | `deleting` | a domain that the node has given up |
//!
//! A *domain* is a Raft group with its records and its root key, and a directory has at most one
//! domain. A wrapped share is the node's encrypted Shamir share of the root key number `<epoch>`.
//! Members encrypt each new root key to the node's enrolment key.
//!
//! The disk may be the last copy of the domain. So a start deletes a domain only under a mark that
//! the node has written, `incomplete` or `deleting`, and never because a file is missing.
//!
//! The directory has two plaintext secrets. The enrolment key decrypts only messages inside
//! connections between *open* nodes, the nodes that hold the root key. The renewed TLS key is worth
//! as much as the configured TLS key.

pub(crate) mod domain;
pub(crate) mod error;
pub(crate) mod files;
pub(crate) mod renewed_tls;
mod unfinished;

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use conclave_crypto::{HpkePrivateKey, SystemEntropy};
use conclave_proto::seal::{Enrolment, NodeIdentity};
use prost::Message;
use zeroize::Zeroizing;

use self::domain::{DomainDir, INCOMPLETE, is_incomplete, read_recovered};
use self::error::{DataDirError, damaged, io_at};
use self::files::{
    FORMAT, check_format, create_private_dir, decode_file, exists, read_file, refuse_links,
    remove_tree, sync_dir, write_atomically,
};

/// The name of a domain's directory during the deletion.
const DELETING: &str = "deleting";

/// A locked data directory.
#[derive(Debug)]
pub(crate) struct DataDir {
    path: PathBuf,
    /// The open file holds the lock. `None` only inside [`peek_domain`].
    _lock: Option<File>,
}

impl DataDir {
    /// Creates or opens the directory, and takes the lock.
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
        Ok(Self { path: path.to_owned(), _lock: Some(lock) })
    }

    /// Returns the node's enrolment key. A new directory gets a new key.
    pub(crate) fn load_or_create_enrolment_key(&self) -> Result<HpkePrivateKey, DataDirError> {
        let path = self.path.join("enrolment");
        if let Some(bytes) = read_file(&path)? {
            return parse_enrolment_key(&path, bytes);
        }
        let key = HpkePrivateKey::generate(&mut SystemEntropy);
        self.put_enrolment_key(&key)?;
        Ok(key)
    }

    /// Stores the enrolment key of a node that is no member yet.
    #[expect(clippy::disallowed_methods, reason = "stores the node's enrolment key")]
    pub(crate) fn put_enrolment_key(&self, key: &HpkePrivateKey) -> Result<(), DataDirError> {
        let mut file = Enrolment { format: FORMAT, private_key: key.to_secret().expose().to_vec() };
        let bytes = Zeroizing::new(file.encode_to_vec());
        zeroize::Zeroize::zeroize(&mut file.private_key);
        write_atomically(&self.path.join("enrolment"), &bytes)
    }

    /// Returns the directory of the domain, if the node has a domain. Removes the leftovers of an
    /// interrupted init, admission or deletion.
    pub(crate) fn find_domain(&self) -> Result<Option<DomainDir>, DataDirError> {
        let (domain, leftovers) = self.classify_domains()?;
        remove_tree(&self.path.join(DELETING))?;
        for path in leftovers {
            // The next attempt assigns a new Raft id: the other nodes remember the vote and the log
            // end of the old id, and would take an empty log for a rollback.
            tracing::warn!("removing an unfinished init or admission: the node never had a share");
            self.remove_domain(&path)?;
        }
        Ok(domain)
    }

    /// Returns the domain, and the directories of unfinished inits and admissions.
    fn classify_domains(&self) -> Result<(Option<DomainDir>, Vec<PathBuf>), DataDirError> {
        if self.has_unfinished()? {
            return Err(DataDirError::Unfinished { path: self.path.clone() });
        }
        let (found, mut leftovers) = scan_domains(&self.path.join("domains"))?;
        for path in &leftovers {
            // A crash before the creation of the mark leaves an empty directory.
            let is_empty = fs::read_dir(path).map_err(io_at(path))?.next().is_none();
            if !is_empty && !is_incomplete(path)? {
                return Err(DataDirError::Missing { path: path.join("identity") });
            }
        }
        let Some(domain) = found else { return Ok((None, leftovers)) };
        if is_incomplete(&domain.path)? {
            leftovers.push(domain.path);
            return Ok((None, leftovers));
        }
        let shares = domain.path.join("shares");
        if domain.recovered.is_none() && !exists(&shares)? {
            return Err(DataDirError::Missing { path: shares });
        }
        Ok((Some(domain), leftovers))
    }

    /// Creates the directory for a domain, during init or admission.
    pub(crate) fn create_domain(
        &self,
        domain_id: [u8; 16],
        raft_id: u64,
        name: &str,
    ) -> Result<DomainDir, DataDirError> {
        let path = self.path.join("domains").join(hex::encode(domain_id));
        if let Some(found) = self.find_domain()? {
            return Err(DataDirError::Occupied { path: found.path });
        }
        create_private_dir(&path.join(INCOMPLETE))?;
        sync_dir(&path)?;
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

    /// Removes the directory of a domain. The rename comes first, so a crash leaves either the
    /// whole domain or a directory that the next start may delete.
    pub(crate) fn remove_domain(&self, domain: &Path) -> Result<(), DataDirError> {
        let deleting = self.path.join(DELETING);
        fs::rename(domain, &deleting).map_err(io_at(domain))?;
        sync_dir(&self.path.join("domains"))?;
        sync_dir(&self.path)?;
        renewed_tls::delete(&self.path)?;
        remove_tree(&deleting)
    }
}

/// The domain that a start would find, or the error that a start would meet. Takes no lock and
/// writes nothing, so a node may be running.
pub(crate) fn peek_domain(path: &Path) -> Result<Option<DomainDir>, DataDirError> {
    let (domain, _) = DataDir { path: path.to_owned(), _lock: None }.classify_domains()?;
    let enrolment = path.join("enrolment");
    if let (Some(_), Some(bytes)) = (&domain, read_file(&enrolment)?) {
        parse_enrolment_key(&enrolment, bytes)?;
    }
    Ok(domain)
}

/// Checks the files that the next start needs besides the shares. Does not read the Raft log.
pub(crate) fn check_start_files(domain: &DomainDir) -> Result<(), DataDirError> {
    let read = |path: &Path| read_file(path)?.ok_or_else(|| damaged(path, "the file is missing"));
    let path = domain.path.join("identity");
    let identity = decode_file::<NodeIdentity>(&path, &read(&path)?)?;
    if (&identity.domain_id[..], identity.raft_id) != (&domain.domain_id[..], domain.raft_id) {
        return Err(damaged(&path, "the file has changed"));
    }
    let path = domain.path.ancestors().nth(2).unwrap_or(&domain.path).join("enrolment");
    parse_enrolment_key(&path, read(&path)?)?;
    let path = domain.path.join("raft");
    match fs::read_dir(&path).map_err(io_at(&path))?.next() {
        Some(_) => Ok(()),
        None => Err(damaged(&path, "the Raft log is missing")),
    }
}

fn parse_enrolment_key(path: &Path, bytes: Vec<u8>) -> Result<HpkePrivateKey, DataDirError> {
    let mut file = decode_file::<Enrolment>(path, &Zeroizing::new(bytes))?;
    check_format(path, file.format)?;
    let key = Zeroizing::new(std::mem::take(&mut file.private_key));
    HpkePrivateKey::from_bytes(&key).map_err(|_| damaged(path, "not a key"))
}

/// Finds the domain in a data directory without writing. The returned lock prevents a node from
/// starting meanwhile.
pub(crate) fn open_read_only(
    path: &Path,
) -> Result<(Option<File>, Option<DomainDir>), DataDirError> {
    Ok((lock_without_writing(path)?, scan_domains(&path.join("domains"))?.0))
}

/// Takes the lock of a data directory, if the directory has a lock file.
pub(crate) fn lock_without_writing(path: &Path) -> Result<Option<File>, DataDirError> {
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
    Ok(lock)
}

/// Finds the domain directory with an identity file. Also returns all directories without an
/// identity file.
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
        let identity = decode_file::<NodeIdentity>(&path.join("identity"), &bytes)?;
        check_format(&path, identity.format)?;
        let domain_id = identity
            .domain_id
            .as_slice()
            .try_into()
            .map_err(|_| damaged(&path, "its domain id is not 16 bytes"))?;
        if found.is_some() {
            return Err(damaged(domains, "two domains in one directory"));
        }
        let recovered = read_recovered(&path)?;
        found = Some(DomainDir { path, domain_id, raft_id: identity.raft_id, recovered });
    }
    Ok((found, without_identity))
}

#[cfg(test)]
mod tests {
    use conclave_crypto::Key;
    use conclave_proto::seal::{Recovered, RecoveredDiskKey};
    use conclave_seal::stored::encrypt_disk_keys;
    use conclave_seal::{DomainId, EpochNumber};

    use super::domain::recovery_context;
    use super::*;

    #[test]
    fn a_data_directory_survives_a_restart() {
        let temp = tempfile::tempdir().unwrap();
        let public = {
            let dir = DataDir::open(temp.path()).unwrap();
            assert!(matches!(DataDir::open(temp.path()), Err(DataDirError::InUse { .. })));
            assert!(dir.find_domain().unwrap().is_none());
            let domain = dir.create_domain([7; 16], 3, "n3").unwrap();
            for epoch in 1..=3 {
                domain.put_share(epoch, b"wrapped").unwrap();
            }
            domain.delete_share(1).unwrap();
            domain.delete_share(1).unwrap();
            *dir.load_or_create_enrolment_key().unwrap().public().as_bytes()
        };
        let dir = DataDir::open(temp.path()).unwrap();
        assert_eq!(dir.load_or_create_enrolment_key().unwrap().public().as_bytes(), &public);
        let domain = dir.find_domain().unwrap().unwrap();
        assert_eq!((domain.domain_id, domain.raft_id), ([7; 16], 3));
        let epochs: Vec<u64> = domain.shares().unwrap().iter().map(|(epoch, _)| *epoch).collect();
        assert_eq!(epochs, [2, 3]);
        dir.remove_domain(&domain.path).unwrap();
        assert!(dir.find_domain().unwrap().is_none());
    }

    #[test]
    fn a_missing_identity_file_is_reported_and_erases_nothing() {
        let temp = tempfile::tempdir().unwrap();
        let dir = DataDir::open(temp.path()).unwrap();
        dir.load_or_create_enrolment_key().unwrap();
        let domain = dir.create_domain([7; 16], 3, "n3").unwrap();
        domain.put_share(1, b"wrapped").unwrap();
        fs::create_dir_all(domain.path.join("raft/segment")).unwrap();
        for file in
            [temp.path().join("enrolment"), domain.path.join("raft"), domain.path.join("identity")]
        {
            check_start_files(&domain).unwrap();
            fs::rename(&file, temp.path().join("aside")).unwrap();
            assert!(check_start_files(&domain).is_err(), "{file:?}");
            assert_eq!(dir.find_domain().is_err(), file.ends_with("identity"));
            fs::rename(temp.path().join("aside"), &file).unwrap();
        }
        assert_eq!(dir.find_domain().unwrap().unwrap().shares().unwrap().len(), 1);
    }

    #[test]
    fn a_domain_that_lost_its_shares_is_refused_and_kept() {
        let temp = tempfile::tempdir().unwrap();
        let dir = DataDir::open(temp.path()).unwrap();
        let domain = dir.create_domain([7; 16], 3, "n3").unwrap();
        domain.put_share(1, b"wrapped").unwrap();
        fs::write(domain.path.join("log"), "entries").unwrap();
        assert!(matches!(dir.create_domain([8; 16], 4, "n3"), Err(DataDirError::Occupied { .. })));
        for lost in ["shares", "identity"] {
            fs::rename(domain.path.join(lost), temp.path().join(lost)).unwrap();
            let found = dir.find_domain();
            assert!(matches!(found, Err(DataDirError::Missing { path }) if path.ends_with(lost)));
            assert!(domain.path.join("log").exists());
        }
    }

    #[test]
    fn a_start_clears_an_interrupted_creation_or_deletion() {
        let temp = tempfile::tempdir().unwrap();
        let dir = DataDir::open(temp.path()).unwrap();
        let is_cleared = |path: &Path| dir.find_domain().unwrap().is_none() && !path.exists();
        for left in ["domains/07", "domains/07/incomplete", "deleting/shares"] {
            fs::create_dir_all(temp.path().join(left)).unwrap();
            assert!(is_cleared(&temp.path().join(left)), "{left}");
        }
        let domain = dir.create_domain([7; 16], 3, "n3").unwrap();
        fs::write(domain.path.join("log"), "entries").unwrap();
        assert!(is_cleared(&domain.path));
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
            let dir = DomainDir { path: PathBuf::new(), domain_id: [7; 16], raft_id: 3, recovered };
            dir.recovered_disk_key(epoch, &root).is_some()
        };
        assert!(opens_with(7) && !opens_with(8));
    }
}
