//! Lends the log, the keyring and the disk of a domain to its index.

use std::ops::Range;

use conclave_audit::index::{Disk, Host, IndexError};
use conclave_crypto::{Entropy, Key, Secret, SystemEntropy};
use conclave_proto::audit::{ChainEntry, EncryptedEntry};
use conclave_replica::ReserveState;
use conclave_seal::Keyring;

use crate::audit::index::files::IndexFiles;
use crate::hosted::HostedDomain;

/// The methods block, so callers run on a blocking thread.
pub(crate) struct IndexHost<'a> {
    hosted: &'a HostedDomain,
    files: IndexFiles,
}

impl<'a> IndexHost<'a> {
    pub(crate) fn new(hosted: &'a HostedDomain) -> Self {
        let is_disk_full = hosted.replica.reserve().state == ReserveState::Released;
        let files = IndexFiles { dir: hosted.dir.path.join("audit-index"), is_disk_full };
        Self { hosted, files }
    }

    fn with_keyring<T>(&self, work: impl FnOnce(&Keyring) -> T) -> Result<T, IndexError> {
        let done = self.hosted.with_keyring(|keyring| keyring.map(work));
        done.ok_or_else(|| not_ready("this node is sealed"))
    }
}

impl Host for IndexHost<'_> {
    fn kept_entries(&self) -> Result<Range<u64>, IndexError> {
        kept_entries(self.hosted)
    }

    fn read_entries(&self, range: Range<u64>) -> Result<Vec<ChainEntry>, IndexError> {
        // The entries may use an entry key that the keyring's reconciler has not loaded yet.
        self.hosted.refresh_keyring().map_err(not_ready)?;
        let replica = &self.hosted.replica;
        match replica.take_recent_chain_entries(range.clone()) {
            Some(entries) => Ok(entries),
            None => replica.chain_entries(range.start, range.end).map_err(not_ready),
        }
    }

    fn decrypt_opening(&self, entry: &EncryptedEntry) -> Result<Option<Secret>, IndexError> {
        self.with_keyring(|keyring| keyring.decrypt_opening(entry))
    }

    fn term_key(&self) -> Result<Key, IndexError> {
        self.with_keyring(Keyring::audit_term_key)
    }

    fn new_run_id(&self) -> [u8; 16] {
        let mut id = [0; 16];
        SystemEntropy.fill(&mut id);
        id
    }

    fn encrypt_part(&self, key: u32, context: &[u8], part: &[u8]) -> Result<Vec<u8>, IndexError> {
        self.with_keyring(|it| it.encrypt_index_part(key, context, part, &mut SystemEntropy))
    }

    fn decrypt_part(
        &self,
        key: u32,
        context: &[u8],
        encrypted: &[u8],
    ) -> Result<Option<Secret>, IndexError> {
        self.with_keyring(|keyring| keyring.decrypt_index_part(key, context, encrypted))
    }

    fn disk(&self) -> &dyn Disk {
        &self.files
    }
}

/// The indexes of the applied entries that are not archived. Does not block.
pub(crate) fn kept_entries(hosted: &HostedDomain) -> Result<Range<u64>, IndexError> {
    let view = hosted.replica.view();
    Ok(view.audit_start().map_err(not_ready)?.head.size..view.state().head().size)
}

fn not_ready(reason: impl ToString) -> IndexError {
    IndexError::NotReady(reason.to_string())
}
