//! A log and a disk in memory, for the tests and the fuzzer.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::ops::Range;

use conclave_crypto::{Entropy, Key, Secret, SeededEntropy, aead, hkdf, sha256};
use conclave_proto::audit::{ChainEntry, EncryptedEntry, Entry, Opening};
use prost::Message;

use super::host::{Disk, Host, IndexError};
use super::span::Span;
use super::writer::hash_terms;

/// A [`Host`] whose entries are not encrypted, and whose faults the caller controls.
pub struct MemoryHost {
    /// All entries, also the archived ones.
    pub log: Vec<ChainEntry>,
    /// The index of the first entry that is not archived.
    pub first_kept: u64,
    /// The content of each file.
    pub files: RefCell<BTreeMap<Span, Vec<u8>>>,
    /// The bytes that writes may still add before the disk is full.
    pub free_bytes: Cell<usize>,
    /// Whether the keys are gone.
    pub is_sealed: bool,
    /// If false, runs are neither encrypted nor authenticated, so a fuzzer reaches their parsers.
    pub encrypts: bool,
    key: Key,
    entropy: RefCell<SeededEntropy>,
}

impl MemoryHost {
    /// An empty log. The keys follow from `seed`.
    pub fn new(seed: u64) -> Self {
        let mut entropy = SeededEntropy::from_number(seed);
        Self {
            log: Vec::new(),
            first_kept: 0,
            files: RefCell::default(),
            free_bytes: Cell::new(usize::MAX),
            is_sealed: false,
            encrypts: true,
            key: Key::generate(&mut entropy),
            entropy: RefCell::new(entropy),
        }
    }

    /// Appends an entry, at its own time, under the audit key with the number `key`.
    pub fn append(&mut self, entry: &Entry, key: u32) {
        let opening = Opening { salt: vec![0; 32], entry: entry.encode_to_vec() };
        self.append_opening(opening.encode_to_vec(), entry.time_ms, key);
    }

    /// Appends any bytes as an entry's plaintext. Empty bytes do not decrypt.
    pub fn append_opening(&mut self, opening: Vec<u8>, time_ms: u64, key: u32) {
        let previous = self.log.last().map_or(&[][..], |last| &last.hash);
        let hash = sha256(&[previous, &time_ms.to_be_bytes(), &opening]).to_vec();
        let entry = Some(EncryptedEntry { key, commitment: Vec::new(), ciphertext: opening });
        let index = self.log.len() as u64;
        self.log.push(ChainEntry { index, time_ms, entry, hash, ..ChainEntry::default() });
    }

    /// The term hashes that the index would store for a block with these plaintexts, ascending.
    pub fn hash_block(plaintexts: &[&[u8]]) -> Vec<u32> {
        let mut host = Self::new(0);
        for plaintext in plaintexts {
            host.append_opening(plaintext.to_vec(), 0, 1);
        }
        hash_terms(&host, &host.log).expect("a new host is not sealed")
    }

    fn derive_key(&self, info: &[u8]) -> Result<Key, IndexError> {
        match self.is_sealed {
            true => Err(IndexError::NotReady("sealed".to_owned())),
            false => Ok(hkdf::derive(&self.key, &[info])),
        }
    }
}

impl Host for MemoryHost {
    fn kept_entries(&self) -> Result<Range<u64>, IndexError> {
        Ok(self.first_kept..self.log.len() as u64)
    }

    fn read_entries(&self, range: Range<u64>) -> Result<Vec<ChainEntry>, IndexError> {
        assert!(range.start >= self.first_kept, "the index reads archived entries");
        Ok(self.log[range.start as usize..range.end as usize].to_vec())
    }

    fn decrypt_opening(&self, entry: &EncryptedEntry) -> Result<Option<Secret>, IndexError> {
        Ok((!entry.ciphertext.is_empty()).then(|| Secret::copy_from(&entry.ciphertext)))
    }

    fn term_key(&self) -> Result<Key, IndexError> {
        self.derive_key(b"terms")
    }

    fn new_run_id(&self) -> [u8; 16] {
        let mut id = [0; 16];
        self.entropy.borrow_mut().fill(&mut id);
        id
    }

    fn encrypt_part(&self, key: u32, context: &[u8], part: &[u8]) -> Result<Vec<u8>, IndexError> {
        let key = self.derive_key(&key.to_be_bytes())?;
        Ok(match self.encrypts {
            true => aead::encrypt(&key, &mut *self.entropy.borrow_mut(), context, part),
            false => part.to_vec(),
        })
    }

    fn decrypt_part(
        &self,
        key: u32,
        context: &[u8],
        encrypted: &[u8],
    ) -> Result<Option<Secret>, IndexError> {
        let key = self.derive_key(&key.to_be_bytes())?;
        Ok(match self.encrypts {
            true => aead::decrypt(&key, context, encrypted).ok(),
            false => Some(Secret::copy_from(encrypted)),
        })
    }

    fn disk(&self) -> &dyn Disk {
        self
    }
}

impl Disk for MemoryHost {
    fn list(&self) -> io::Result<Vec<Span>> {
        Ok(self.files.borrow().keys().copied().collect())
    }

    fn read(&self, span: Span, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        let files = self.files.borrow();
        let file = files.get(&span).ok_or(ErrorKind::NotFound)?;
        let bytes = file.get(offset as usize..).and_then(|rest| rest.get(..len));
        Ok(bytes.ok_or(ErrorKind::UnexpectedEof)?.to_vec())
    }

    fn write(&self, span: Span, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut files = self.files.borrow_mut();
        let file = files.entry(span).or_default();
        let free_bytes = self.free_bytes.get().checked_sub(bytes.len());
        self.free_bytes.set(free_bytes.ok_or(ErrorKind::StorageFull)?);
        let range = offset as usize..offset as usize + bytes.len();
        file.resize(file.len().max(range.end), 0);
        file[range].copy_from_slice(bytes);
        Ok(())
    }

    fn sync(&self, _: Span) -> io::Result<()> {
        Ok(())
    }

    fn remove(&self, span: Span) {
        self.files.borrow_mut().remove(&span);
    }
}
