//! Makes new runs: from the entries of a block, or from the runs of the level below.

#![expect(clippy::disallowed_methods, reason = "finds the terms of decrypted audit entries")]

use std::sync::Arc;

use conclave_proto::audit::ChainEntry;
use prost::encoding::encode_varint;

use super::host::{Host, IndexError};
use super::run::{Address, BLOCKS_PER_TIME_PAGE, OFFSET_LEN, Run, TimeRange, encode_times};
use super::span::Span;
use super::terms::{Term, TermHash, TermHasher, TermSet, visit_terms};

/// A block with more distinct terms gets only [`Term::Any`]. The limit bounds the memory of a
/// merge. Ordinary entries add one to three terms each.
const TERMS_PER_BLOCK_MAX: usize = 4_096;
/// The bytes that wait for the next write.
const BUFFER_LEN_MAX: u64 = 256 << 10;
/// A smaller run is not synced, because its rebuild after a power loss takes less than a second.
const SYNC_LEN_MIN: u64 = 1 << 20;

/// Summarizes the entries of a block, without the archived entries.
pub(super) fn summarize_block(
    host: &dyn Host,
    block: u64,
    entries: &[ChainEntry],
) -> Result<Run, IndexError> {
    let (Some(first), Some(last)) = (entries.first(), entries.last()) else {
        return Err(IndexError::NotReady(format!("block {block} of the audit log is empty")));
    };
    let times = entries.iter().map(|it| TimeRange { min_ms: it.time_ms, max_ms: it.time_ms });
    let times = times.fold(TimeRange::EMPTY, TimeRange::union);
    let address = Address::new(Span::of_block(block), last, host.new_run_id());
    let hashes = hash_terms(host, entries)?;
    let postings: Vec<u64> = hashes.iter().map(|hash| address.posting(*hash, 0)).collect();
    let mut writer = RunWriter::new(host, address);
    writer.push_postings(&postings)?;
    writer.finish(first.index, &[times])
}

/// The distinct hashes of the entries' terms, in ascending order.
pub(super) fn hash_terms(
    host: &dyn Host,
    entries: &[ChainEntry],
) -> Result<Vec<TermHash>, IndexError> {
    let key = host.term_key()?;
    let mut terms = TermSet::new(&key);
    for chain_entry in entries {
        let opening = chain_entry.entry.as_ref().map(|entry| host.decrypt_opening(entry));
        let opening = opening.transpose()?.flatten();
        // Every search must meet an unreadable entry, and report the entry as a scan would.
        if opening.and_then(|it| visit_terms(it.expose(), |term| terms.insert(term))).is_none() {
            terms.insert(Term::Any);
        }
    }
    let hashes = terms.into_hashes();
    let has_too_many = hashes.len() > TERMS_PER_BLOCK_MAX;
    Ok(if has_too_many { vec![TermHasher(&key).hash(Term::Any)] } else { hashes })
}

/// Writes the run of `span`. `children` are the runs of the level below in ascending order, without
/// the archived runs at the start. The merge has only one page of each child in memory.
pub(super) fn merge(host: &dyn Host, span: Span, children: &[Arc<Run>]) -> Result<Run, IndexError> {
    let (first, last) = children.first().zip(children.last()).expect("a merge has a child");
    let address = Address { span, run_id: host.new_run_id(), ..last.address.clone() };
    let position = |child: &Run| (child.span().blocks().start - span.blocks().start) as usize;
    let mut writer = RunWriter::new(host, address.clone());

    let child_pages = last.address.posting_pages();
    let pages_per_child_page = address.posting_pages() / child_pages;
    for child_page in 0..child_pages {
        let mut postings = Vec::new();
        for child in children {
            for posting in child.read_postings(host, child_page)? {
                let (hash, block) = child.address.split_posting(posting);
                postings.push(address.posting(hash, position(child) + block));
            }
        }
        postings.sort_unstable();
        let mut rest = postings.as_slice();
        for page in child_page * pages_per_child_page..(child_page + 1) * pages_per_child_page {
            let len =
                rest.partition_point(|it| address.page_of(address.split_posting(*it).0) <= page);
            writer.push_postings(&rest[..len])?;
            rest = &rest[len..];
        }
    }

    let mut times = vec![TimeRange::EMPTY; position(first)];
    for child in children {
        for page in 0..child.address.time_pages() {
            times.extend(child.read_times(host, page)?);
        }
    }
    writer.finish(first.first_entry, &times)
}

/// Encrypts the parts of a run in their order.
struct RunWriter<'a> {
    host: &'a dyn Host,
    address: Address,
    /// The offset of each part so far, and of the next part.
    offsets: Vec<u64>,
    /// The encrypted parts that are not written yet.
    buffer: Vec<u8>,
    buffer_offset: u64,
}

impl<'a> RunWriter<'a> {
    fn new(host: &'a dyn Host, address: Address) -> Self {
        let buffer_offset = ((address.header_part() + 2) * OFFSET_LEN) as u64;
        Self { host, address, offsets: vec![buffer_offset], buffer: Vec::new(), buffer_offset }
    }

    fn push_postings(&mut self, postings: &[u64]) -> Result<(), IndexError> {
        let (mut page, mut previous) = (Vec::with_capacity(5 * postings.len()), 0);
        for posting in postings {
            encode_varint(posting - previous, &mut page);
            previous = *posting;
        }
        self.push_part(&page)
    }

    /// `times` has an item for each block of the span.
    fn finish(mut self, first_entry: u64, times: &[TimeRange]) -> Result<Run, IndexError> {
        let mut page_times = Vec::new();
        for page in times.chunks(BLOCKS_PER_TIME_PAGE) {
            self.push_part(&encode_times(page))?;
            page_times.push(page.iter().copied().fold(TimeRange::EMPTY, TimeRange::union));
        }
        assert_eq!(self.offsets.len() - 1, self.address.header_part(), "a part is missing");
        let id = self.address.run_id;
        self.push_part(
            &[&id[..], &first_entry.to_be_bytes(), &encode_times(&page_times)].concat(),
        )?;

        let table: Vec<u8> = self.offsets.iter().flat_map(|it| it.to_be_bytes()).collect();
        let span = self.address.span;
        let mut in_memory = None;
        if span.level == 0 {
            in_memory = Some([table, self.buffer].concat());
        } else {
            // The table comes last, so the next start refuses the file of an interrupted merge.
            self.flush()?;
            self.host.disk().write(span, 0, &table)?;
            if self.buffer_offset >= SYNC_LEN_MIN {
                self.host.disk().sync(span)?;
            }
        }
        Ok(Run { address: self.address, first_entry, page_times, in_memory })
    }

    fn push_part(&mut self, part: &[u8]) -> Result<(), IndexError> {
        if self.address.span.level > 0 && self.buffer.len() as u64 > BUFFER_LEN_MAX {
            self.flush()?;
        }
        let context = self.address.context(self.offsets.len() - 1);
        self.buffer.extend(self.host.encrypt_part(self.address.key, &context, part)?);
        self.offsets.push(self.buffer_offset + self.buffer.len() as u64);
        Ok(())
    }

    fn flush(&mut self) -> Result<(), IndexError> {
        self.host.disk().write(self.address.span, self.buffer_offset, &self.buffer)?;
        self.buffer_offset += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }
}
