//! An audit archive in memory, which a test writes without a cluster.

use std::collections::BTreeMap;

use conclave_crypto::{Key, SigningKey};
use conclave_proto::audit::{ArchiveExtract, Entry};

use super::extract::Extractor;
use super::file::FileWriter;
use super::link::{Link, append_link};
use super::summary::Summary;
use crate::export::{DecryptedEntry, Header};
use crate::{ChainFields, Checkpoint, Origin, VerifierKey, commitment, encode_entry, new_entry};

/// The files that a leader would have written.
pub struct MemoryArchive {
    /// The compressed content, by path.
    pub files: BTreeMap<String, Vec<u8>>,
    /// Has the audit key, and the chain after the last file.
    pub header: Header,
    /// The links for the next summary.
    pub links: Vec<Link>,
    /// What the next summary states.
    pub expires_days: Option<u32>,
    extractor: Extractor,
}

impl Default for MemoryArchive {
    fn default() -> Self {
        let key = VerifierKey::new(origin().as_str(), signing_key().verifying_key())
            .expect("a valid name");
        Self {
            files: BTreeMap::new(),
            header: Header::whole(key, [1; 16]),
            links: Vec::new(),
            expires_days: None,
            extractor: Extractor::default(),
        }
    }
}

impl MemoryArchive {
    /// Adds a file with `entries`. `edit` may falsify the extract before it is signed.
    ///
    /// # Panics
    /// If an entry is invalid.
    pub fn append(&mut self, entries: &[Entry], edit: impl FnOnce(&mut ArchiveExtract)) -> Summary {
        let mut writer = FileWriter::new(self.header.clone());
        for entry in entries {
            let entry = new_entry(entry.clone()).expect("a valid entry");
            let index = self.header.start.size;
            let salt = [2; 32];
            let commitment = commitment(&salt, &encode_entry(&entry));
            let data = ChainFields {
                time_ms: entry.time_ms,
                session: 1,
                sequence: index,
                log_index: index,
                position: 0,
                key: 1,
                commitment,
                ciphertext_sha256: [3; 32],
            };
            let entry =
                DecryptedEntry { index, hash: self.header.start.append(&data), data, entry, salt };
            self.extractor.push(&entry, None);
            writer.push(entry).expect("the entry continues the chain");
        }
        let mut extract = self.extractor.finish();
        edit(&mut extract);
        let note = Checkpoint::of(origin(), writer.head(), extract.last_ms).sign(&signing_key());
        let (facts, file) = writer.finish(note);
        let (link, stored) =
            Summary::encode("n1", &self.links, &facts, extract, self.expires_days, &signing_key());
        let summary = Summary::open(&stored, &link).expect("the summary is consistent");
        self.files.extend([(link.path(), stored), (summary.file_path(), file)]);
        append_link(&mut self.links, link);
        summary
    }
}

fn origin() -> Origin {
    Origin::new("test", "eu").expect("a valid origin")
}

fn signing_key() -> SigningKey {
    SigningKey::from_seed(&Key::from_slice(&[4; 32]).expect("32 bytes"))
}
