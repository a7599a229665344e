//! A file of entries: one export, compressed with gzip.

use std::io::{BufRead, BufReader, BufWriter, Read, Write};
use std::ops::Range;

use aws_lc_rs::digest::{Context, SHA256};
use conclave_proto::audit::Outcome;
use flate2::Compression;
use flate2::bufread::MultiGzDecoder;
use flate2::write::GzEncoder;

use super::{ArchiveDefect, ENTRIES_FOLDER, FILE_BYTES_MAX, HOUR_MS, day_folder};
use crate::action::AuditAction;
use crate::export::{DecryptedEntry, Header, Line, MAX_LINE};
use crate::{Finding, Hash, Head, Verifier};

/// A file ends at this size before compression, which keeps it and its summary within
/// [`FILE_BYTES_MAX`]. Only unusually repetitive entries reach it within a segment.
const FULL_BYTES: usize = 128 << 20;
/// Most of a compressed entry is hashes, so higher levels gain little.
pub(super) const LEVEL: Compression = Compression::new(2);
const BUFFER_BYTES: usize = 64 << 10;
const IN_MEMORY: &str = "a write to memory cannot fail";

/// Everything about a file except its entries. With them, it determines every byte of the export.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileFacts {
    /// Has the chain before the first entry.
    pub header: Header,
    /// The chain after the last entry.
    pub end: Head,
    /// The signed note for `end`.
    pub checkpoint: String,
    /// The digest before compression, so that another version of gzip can write the file again.
    pub sha256: Hash,
}

/// What the name of a file says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileName {
    /// Never empty.
    pub entries: Range<u64>,
    /// The chain hash before the first entry.
    pub hash_before: Hash,
    /// The chain hash after the last entry.
    pub hash: Hash,
}

impl FileName {
    /// `None` for the path of any other file.
    pub fn parse(path: &str) -> Option<Self> {
        let name = path.rsplit('/').next()?.strip_suffix(".jsonl.gz")?;
        let [first, end, before, after] = Vec::from_iter(name.split('-')).try_into().ok()?;
        let hash = |digits: &str| hex::decode(digits).ok()?.try_into().ok();
        let entries = Some(first.parse().ok()?..end.parse().ok()?).filter(|it| !it.is_empty())?;
        Some(Self { entries, hash_before: hash(before)?, hash: hash(after)? })
    }
}

impl FileFacts {
    /// Verifies a compressed file as an export, under the key that the file itself names.
    pub fn verify(compressed: &[u8]) -> Result<Self, ArchiveDefect> {
        let mut reading = None;
        let mut checkpoint = String::new();
        let sha256 = read_lines(compressed, |bytes| {
            let line = Line::parse(bytes).map_err(|_| ArchiveDefect::Malformed)?;
            match &line {
                Line::Header(header) if reading.is_none() => {
                    let verifier = Verifier::new(Some(header.audit_key.clone()), Vec::new());
                    reading = Some((header.clone(), verifier.partial()));
                }
                Line::Checkpoint(note) => checkpoint.clone_from(note),
                _ => {}
            }
            let (_, verifier) = reading.as_mut().ok_or(Finding::NoHeader)?;
            Ok::<_, ArchiveDefect>(verifier.push_line(&line)?)
        })?;
        let (header, verifier) = reading.ok_or(Finding::NoHeader)?;
        Ok(Self { header, end: verifier.finish()?.end, checkpoint, sha256 })
    }

    /// Gives each line of the compressed file to `take`. The lines are authentic only if the call
    /// succeeds.
    pub fn read<E: From<ArchiveDefect>>(
        &self,
        compressed: &[u8],
        take: impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        match read_lines(compressed, take)? == self.sha256 {
            true => Ok(()),
            false => Err(ArchiveDefect::Digest.into()),
        }
    }

    /// Whether both files have the same entries of the same log, whichever key has signed them.
    pub fn has_entries_of(&self, other: &Self) -> bool {
        self.header.domain == other.header.domain
            && self.header.audit_key.name() == other.header.audit_key.name()
            && self.header.start == other.header.start
            && self.end == other.end
    }

    /// The path in the archive. `first_ms` is the time of the first entry.
    pub fn path(&self, first_ms: u64) -> String {
        let Self { header: Header { start, .. }, end, .. } = self;
        let [before, after] = [start.hash, end.hash].map(hex::encode);
        let folder = day_folder(ENTRIES_FOLDER, first_ms);
        format!("{folder}/{:016}-{:016}-{before}-{after}.jsonl.gz", start.size, end.size)
    }
}

/// Builds a file in memory.
pub struct FileWriter {
    header: Header,
    head: Head,
    out: BufWriter<GzEncoder<Vec<u8>>>,
    sha256: Context,
    bytes: usize,
    hour: Option<u64>,
    has_new_key: bool,
}

impl FileWriter {
    /// Begins a file after `header.start`.
    pub fn new(header: Header) -> Self {
        let mut writer = Self {
            head: header.start.clone(),
            header: header.clone(),
            out: BufWriter::with_capacity(BUFFER_BYTES, GzEncoder::new(Vec::new(), LEVEL)),
            sha256: Context::new(&SHA256),
            bytes: 0,
            hour: None,
            has_new_key: false,
        };
        writer.write(&Line::Header(header));
        writer
    }

    /// Whether the next entry, which has this time, still belongs to the file. Only the entries
    /// decide, so all leaders cut alike.
    pub fn takes(&self, time_ms: u64) -> bool {
        self.hour.is_none_or(|hour| hour == time_ms / HOUR_MS)
            && self.bytes < FULL_BYTES
            && !self.has_new_key
    }

    /// Adds the next entry, which must continue the chain.
    pub fn push(&mut self, next: DecryptedEntry) -> Result<(), ArchiveDefect> {
        if self.head.append(&next.data) != next.hash {
            return Err(Finding::Chain { index: next.index }.into());
        }
        self.hour = Some(next.data.time_ms / HOUR_MS);
        self.has_new_key = next.entry.action == AuditAction::ReplaceAuditKey.name()
            && next.entry.outcome() == Outcome::Success;
        self.write(&Line::Entry(Box::new(next)));
        Ok(())
    }

    /// The chain after the last entry.
    pub fn head(&self) -> &Head {
        &self.head
    }

    /// Ends the file with the signed note for [`Self::head`], and returns it compressed.
    pub fn finish(mut self, checkpoint: String) -> (FileFacts, Vec<u8>) {
        self.write(&Line::Checkpoint(checkpoint.clone()));
        let compressed = self.out.into_inner().expect(IN_MEMORY).finish().expect(IN_MEMORY);
        let sha256 = to_hash(self.sha256);
        (FileFacts { header: self.header, end: self.head, checkpoint, sha256 }, compressed)
    }

    fn write(&mut self, line: &Line) {
        let bytes = line.encode();
        self.bytes += bytes.len();
        self.sha256.update(&bytes);
        self.out.write_all(&bytes).expect(IN_MEMORY);
    }
}

/// Returns the digest. It covers appended gzip members too, because other programs would read them.
fn read_lines<E: From<ArchiveDefect>>(
    compressed: &[u8],
    mut take: impl FnMut(&[u8]) -> Result<(), E>,
) -> Result<Hash, E> {
    let mut content = BufReader::with_capacity(
        BUFFER_BYTES,
        MultiGzDecoder::new(compressed).take(FILE_BYTES_MAX),
    );
    let mut sha256 = Context::new(&SHA256);
    let mut line = Vec::new();
    loop {
        line.clear();
        match (&mut content).take(MAX_LINE as u64).read_until(b'\n', &mut line) {
            Ok(0) if content.get_ref().limit() > 0 => return Ok(to_hash(sha256)),
            Ok(_) if line.ends_with(b"\n") => {}
            _ => return Err(ArchiveDefect::Compression.into()),
        }
        sha256.update(&line);
        take(&line)?;
    }
}

fn to_hash(context: Context) -> Hash {
    context.finish().as_ref().try_into().expect("SHA-256 has 32 bytes")
}
