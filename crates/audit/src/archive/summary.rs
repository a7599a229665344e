//! The signed summary of a file.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read};

use aws_lc_rs::digest::{Context, SHA256};
use conclave_crypto::SigningKey;
use conclave_crypto::sha256;
use conclave_proto::audit::{
    ArchiveExtract, ArchiveSummary, ArchiveTally, ArchivedEntry, Entry, SignedArchiveSummary,
};
use flate2::bufread::{GzEncoder, MultiGzDecoder};
use prost::Message;
use prost::bytes::Bytes;

use super::file::{FileFacts, LEVEL};
use super::link::{ActionFilter, Link};
use super::{ArchiveDefect, FILE_BYTES_MAX};
use crate::export::Line;
use crate::{Checkpoint, Head, VerifierKey};

const FORMAT: u32 = 1;
/// A checkpoint has no zero byte, so the two kinds of signatures cannot be confused.
const SIGNATURE_LABEL: &[u8] = b"conclave/audit/summary/v1\0";
/// A larger summary is decompressed twice, and takes memory only after it has passed the first time.
const ONE_PASS_BYTES_MAX: usize = 8 << 20;

/// An authentic summary: a trusted link or the auditor's key has vouched for it.
#[derive(Clone, Debug)]
pub struct Summary {
    /// The link to this summary.
    pub link: Link,
    /// The summaries just before this one, oldest first.
    pub earlier: Vec<Link>,
    /// The file with the entries.
    pub file: FileFacts,
    /// What the writer claims about the entries.
    pub extract: ArchiveExtract,
    /// The days after which files of entries expire, if the writer's configuration has stated that.
    pub expires_days: Option<u32>,
}

/// A [`SignedArchiveSummary`] that shares the buffer from which it was decoded.
#[derive(Message)]
struct SignedView {
    #[prost(bytes = "bytes", tag = "1")]
    summary: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    signature: Bytes,
}

impl Summary {
    /// Signs a summary as `node`. Returns its link, and the compressed file.
    pub fn encode(
        node: &str,
        earlier: &[Link],
        file: &FileFacts,
        extract: ArchiveExtract,
        expires_days: Option<u32>,
        key: &SigningKey,
    ) -> (Link, Vec<u8>) {
        let mut link = describe(file, &extract);
        let summary = ArchiveSummary {
            format: FORMAT,
            node: node.to_owned(),
            header: Line::Header(file.header.clone()).encode(),
            checkpoint: file.checkpoint.clone(),
            frontier: file.end.frontier().iter().map(|node| node.to_vec()).collect(),
            file_sha256: file.sha256.to_vec(),
            earlier: Link::encode_all(earlier),
            extract: Some(extract),
            expires_days: expires_days.unwrap_or(0),
        };
        let summary = summary.encode_to_vec();
        let signature = key.sign(&signed_message(&summary)).to_vec();
        let content = SignedArchiveSummary { summary, signature }.encode_to_vec();
        link.sha256 = sha256(&[&content]);
        let mut compressed = Vec::new();
        GzEncoder::new(content.as_slice(), LEVEL)
            .read_to_end(&mut compressed)
            .expect("a write to memory cannot fail");
        (link, compressed)
    }

    /// Opens the compressed summary that a trusted `link` names.
    pub fn open(compressed: &[u8], link: &Link) -> Result<Self, ArchiveDefect> {
        let content = decompress(compressed, Some(link.sha256.as_slice()))?;
        Some(Self::parse(&content)?)
            .filter(|summary| summary.link == *link)
            .ok_or(ArchiveDefect::FalseSummary)
    }

    /// Opens a compressed summary. `None` unless `key` has signed it.
    pub fn open_signed(
        compressed: &[u8],
        key: &VerifierKey,
    ) -> Result<Option<Self>, ArchiveDefect> {
        let content = Bytes::from(decompress(compressed, None)?);
        let signed = SignedView::decode(content.clone()).map_err(|_| ArchiveDefect::Malformed)?;
        let is_signed =
            key.key().verify(&signed_message(&signed.summary), &signed.signature).is_ok();
        is_signed.then(|| Self::parse(&content)).transpose()
    }

    /// Decodes a summary after its decompression. The caller must have authenticated `content`,
    /// also because a short message can decode to a large one.
    pub fn parse(content: &[u8]) -> Result<Self, ArchiveDefect> {
        let signed = SignedArchiveSummary::decode(content).map_err(|_| ArchiveDefect::Malformed)?;
        let summary =
            ArchiveSummary::decode(&*signed.summary).map_err(|_| ArchiveDefect::Malformed)?;
        if summary.format != FORMAT {
            return Err(ArchiveDefect::Format(summary.format));
        }
        let file = parse_facts(&summary).ok_or(ArchiveDefect::Malformed)?;
        let earlier = Link::parse_all(&summary.earlier)?;
        let expires_days = Some(summary.expires_days).filter(|days| *days > 0);
        let extract = summary.extract.unwrap_or_default();
        let link = Link { sha256: sha256(&[content]), ..describe(&file, &extract) };
        let counted: u128 = extract.tallies.iter().map(|tally| u128::from(tally.entries)).sum();
        let is_consistent = counted == u128::from(link.entries.end - link.entries.start)
            && extract.tallies.iter().all(|it| it.pattern.is_some() && it.repeats <= it.entries)
            && extract
                .entries
                .iter()
                .all(|it| it.entry.is_some() && link.entries.contains(&it.index))
            && extract.entries.is_sorted_by(|a, b| a.index < b.index)
            && earlier.last().is_none_or(|last| last.entries.end <= link.entries.start);
        is_consistent
            .then_some(Self { link, earlier, file, extract, expires_days })
            .ok_or(ArchiveDefect::FalseSummary)
    }

    /// The path of the file with the entries.
    pub fn file_path(&self) -> String {
        self.file.path(self.link.first_ms)
    }

    /// The counts, each with the fields that its entries share.
    pub fn tallies(&self) -> impl Iterator<Item = (&ArchiveTally, &Entry)> {
        self.extract.tallies.iter().filter_map(|tally| Some((tally, tally.pattern.as_ref()?)))
    }

    /// The entries that the summary has in full, each with its place in the log.
    pub fn entries(&self) -> impl Iterator<Item = (&ArchivedEntry, &Entry)> {
        self.extract.entries.iter().filter_map(|place| Some((place, place.entry.as_ref()?)))
    }
}

/// A link without its digest.
fn describe(file: &FileFacts, extract: &ArchiveExtract) -> Link {
    let patterns = extract.tallies.iter().flat_map(|tally| &tally.pattern);
    let actions: BTreeSet<&str> = patterns.map(|pattern| pattern.action.as_str()).collect();
    Link {
        entries: file.header.start.size..file.end.size,
        first_ms: extract.first_ms,
        last_ms: extract.last_ms,
        sha256: [0; 32],
        actions: actions.into_iter().fold(ActionFilter::default(), ActionFilter::with),
    }
}

fn parse_facts(summary: &ArchiveSummary) -> Option<FileFacts> {
    let Ok(Line::Header(header)) = Line::parse(&summary.header) else { return None };
    let checkpoint = Checkpoint::verify(&summary.checkpoint, &header.audit_key).ok()?;
    let end = Head::from_parts(checkpoint.size, &checkpoint.head, &summary.frontier).ok()?;
    let sha256 = summary.file_sha256.as_slice().try_into().ok()?;
    (end.root() == checkpoint.root && header.start.size < end.size).then(|| FileFacts {
        header,
        end,
        checkpoint: summary.checkpoint.clone(),
        sha256,
    })
}

fn signed_message(summary: &[u8]) -> Vec<u8> {
    [SIGNATURE_LABEL, &sha256(&[summary])].concat()
}

/// The content, which must have the `expected` digest if one is given.
fn decompress(compressed: &[u8], expected: Option<&[u8]>) -> Result<Vec<u8>, ArchiveDefect> {
    let mut decoder = BufReader::new(MultiGzDecoder::new(compressed).take(FILE_BYTES_MAX));
    let mut digest = Context::new(&SHA256);
    let mut content = Vec::new();
    let mut len = 0;
    loop {
        let chunk = decoder.fill_buf().map_err(|_| ArchiveDefect::Compression)?;
        let chunk_len = chunk.len();
        if chunk_len == 0 {
            break;
        }
        digest.update(chunk);
        len += chunk_len;
        if len <= ONE_PASS_BYTES_MAX {
            content.extend_from_slice(chunk);
        }
        decoder.consume(chunk_len);
    }
    if len as u64 == FILE_BYTES_MAX {
        return Err(ArchiveDefect::Compression);
    }
    let digest = digest.finish();
    if expected.is_some_and(|expected| expected != digest.as_ref()) {
        return Err(ArchiveDefect::Digest);
    }
    if len > content.len() {
        content = vec![0; len];
        let read = MultiGzDecoder::new(compressed).read_exact(&mut content);
        read.map_err(|_| ArchiveDefect::Compression)?;
    }
    Ok(content)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_summary_is_checked_first_and_gets_an_exact_buffer() {
        let content = b"summary".repeat(ONE_PASS_BYTES_MAX / 7 + 1);
        let mut compressed = Vec::new();
        GzEncoder::new(content.as_slice(), LEVEL).read_to_end(&mut compressed).unwrap();
        let digest = sha256(&[&content]);
        let read = decompress(&compressed, Some(digest.as_slice())).unwrap();
        assert!(read == content);
        assert_eq!(read.capacity(), content.len());
        let other = [0_u8; 32];
        assert_eq!(decompress(&compressed, Some(other.as_slice())), Err(ArchiveDefect::Digest));
    }
}
