//! Opens, appends to and syncs the segment files of the audit log.
//!
//! The audit log is a hash chain of *chain entries*, and a *segment* is one numbered file of the
//! chain. An entry passes three stages:
//!
//! 1. `append_applied` buffers the entry, when the state machine applies a Raft entry.
//! 2. `write` makes the entry readable, without an fsync. After a crash, the replay of the Raft log
//!    writes the entry again.
//! 3. `sync` or `unsynced` makes the entry durable, before a snapshot lets Raft purge its log.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;

use conclave_audit::segment::{self, Header};
use conclave_audit::{DomainId, Head};
use conclave_proto::audit::ChainEntry;
use conclave_store::{AppendedEntry, AuditStart};

use super::error::AuditLogError;
use super::gap::{Gap, HistoryStatus, PublishedStatus};
use super::layout::{ANCHOR_INTERVAL, ChainEnd, ChainPosition, Segment, segment_path};
use super::scan::truncate_to;
use crate::disk::{FileError, OnFile, create_dir, is_transient, no_follow};
use crate::panics::describe_panic;

/// The segment files of one domain on one node.
#[derive(Debug)]
pub(crate) struct AuditLog {
    pub(super) dir: PathBuf,
    /// The open handle of `dir`, because a node without a free file descriptor must keep running.
    dir_handle: Arc<File>,
    pub(super) domain: DomainId,
    /// The start of the history in the files. The applied state may name a later start.
    pub(super) start: AuditStart,
    /// Oldest first. The last segment is being written.
    pub(super) segments: Vec<Segment>,
    /// The entries that `segments` lacks, oldest first.
    pub(super) gaps: Vec<Gap>,
    /// The number of the next new segment.
    next_segment: u64,
    tail: Option<Tail>,
    /// The syncs of full files that were started since the last [`AuditLog::unsynced`].
    syncing: Vec<SyncThread>,
    /// Appended but not yet written, in order.
    pending: VecDeque<PendingWrite>,
    /// The end of the chain, including the pending entries.
    pub(super) appended: Head,
    /// The end of the chain entries that were written to the files, though perhaps not synced.
    pub(super) written: ChainEnd,
    /// Counts the changes that make the plan of a scrub outdated.
    pub(super) layout_revision: u64,
    pub(super) boundaries_revision: u64,
    status: PublishedStatus,
}

/// A thread that syncs a full file.
type SyncThread = JoinHandle<Result<(), FileError>>;

/// The newest file.
#[derive(Debug)]
struct Tail {
    number: u64,
    file: File,
}

/// Bytes to append to one file. The file may not exist yet.
#[derive(Debug)]
struct PendingWrite {
    number: u64,
    bytes: Vec<u8>,
}

impl AuditLog {
    /// Opens the files and keeps the entries from `start` to `keep`, except the `gaps`, as the last
    /// durable snapshot names them. Verifies only the last file, and leaves the older files to
    /// [`AuditLog::next_scrub`].
    pub(crate) fn open(
        dir: &Path,
        domain: DomainId,
        start: AuditStart,
        gaps: Vec<Gap>,
        keep: &Head,
    ) -> Result<Self, AuditLogError> {
        create_dir(dir).on(dir)?;
        let segments = truncate_to(dir, domain, &start, &gaps, ChainEnd::of(keep))?;
        let mut tail = None;
        if let Some(last) = segments.last() {
            let path = segment_path(dir, last.number);
            let file = no_follow().append(true).open(&path).on(&path)?;
            tail = Some(Tail { number: last.number, file });
        }
        let dir_handle = Arc::new(File::open(dir).on(dir)?);
        let (dir, syncing, pending) = (dir.to_owned(), Vec::new(), VecDeque::new());
        let next_segment = segments.last().map_or(start.segment, |last| last.number + 1);
        // After a restore without the newest file, the log ends with a gap.
        let next_segment = next_segment.max(gaps.last().map_or(0, |gap| gap.until.segment));
        let log = Self {
            dir,
            dir_handle,
            domain,
            start,
            segments,
            gaps,
            next_segment,
            tail,
            syncing,
            pending,
            appended: keep.clone(),
            written: ChainEnd::of(keep),
            layout_revision: 0,
            boundaries_revision: 0,
            status: PublishedStatus::default(),
        };
        log.publish_status();
        Ok(log)
    }

    pub(crate) fn published_status(&self) -> PublishedStatus {
        self.status.clone()
    }

    pub(super) fn publish_status(&self) {
        self.status.set(HistoryStatus {
            missing: self.gaps.iter().map(Gap::entries).collect(),
            unverified_entries: self.segments.iter().map(Segment::unverified_entries).sum(),
        });
    }

    /// Notes a change of the older segments or of the gaps.
    pub(super) fn relayout(&mut self) {
        self.layout_revision += 1;
        self.boundaries_revision += 1;
        self.publish_status();
    }

    /// The place of the segment `number` in `segments`.
    pub(super) fn position_of(&self, number: u64) -> Option<usize> {
        self.segments.binary_search_by_key(&number, |segment| segment.number).ok()
    }

    /// The places of the segments with any of the entries `first..end`.
    pub(super) fn overlapping(&self, first: u64, end: u64) -> Range<usize> {
        let begin = self.segments.partition_point(|segment| segment.end <= first);
        let later = self.segments.partition_point(|segment| segment.first < end);
        begin..if first < end { later.max(begin) } else { begin }
    }

    /// Ends the anchors of the newest segment, which gets no further entry.
    pub(super) fn anchor_end(&mut self) {
        if let Some(last) = self.segments.last_mut() {
            last.add_anchor(ChainEnd::of(&self.appended));
        }
    }

    /// Lets the next entry begin the segment at `start`. Nothing may be pending.
    pub(super) fn continue_at(&mut self, start: &ChainPosition) {
        (self.appended, self.written) = (start.head.clone(), ChainEnd::of(&start.head));
        self.next_segment = start.segment;
    }

    /// The end of the chain, including the pending entries.
    pub(crate) fn head(&self) -> &Head {
        &self.appended
    }

    /// The index of the next chain entry.
    pub(crate) fn end(&self) -> u64 {
        self.appended.size
    }

    /// The index after the last entry in the files.
    pub(crate) fn written_size(&self) -> u64 {
        self.written.size
    }

    /// The number and the entries of each segment, oldest first.
    pub(crate) fn segment_ranges(&self) -> Vec<(u64, Range<u64>)> {
        self.segments.iter().map(|segment| (segment.number, segment.first..segment.end)).collect()
    }

    /// The first index and the bytes of each segment, oldest first.
    pub(crate) fn segment_sizes(&self) -> Vec<(u64, u64)> {
        self.segments.iter().map(|segment| (segment.first, segment.bytes)).collect()
    }

    /// Buffers the next chain entry for segment `number`, until [`AuditLog::write`]. Computes the
    /// Merkle tree, so that the caller can check a received snapshot against [`AuditLog::head`].
    pub(crate) fn append(&mut self, number: u64, entry: &ChainEntry) -> Result<(), AuditLogError> {
        self.buffer_entry(number, entry)?;
        self.appended.append_hash(ChainEnd::after(entry).hash);
        self.anchor_if_due();
        Ok(())
    }

    /// Like [`AuditLog::append`], for an entry whose hashes this node's state has just computed.
    pub(crate) fn append_applied(&mut self, applied: &AppendedEntry) -> Result<(), AuditLogError> {
        self.buffer_entry(applied.segment, &applied.entry)?;
        self.appended.repeat_step(applied.step);
        self.anchor_if_due();
        Ok(())
    }

    fn buffer_entry(&mut self, number: u64, entry: &ChainEntry) -> Result<(), AuditLogError> {
        let (current, end) = (self.next_segment - 1, self.end());
        let continues = self.segments.last().is_some_and(|it| (it.number, it.end) == (number, end));
        if entry.index != end || !(continues || number == self.next_segment) {
            return Err(AuditLogError::OutOfOrder { index: entry.index, number, end, current });
        }
        if !continues {
            let header = Header { number, first_index: end, domain: self.domain };
            if self.segments.last().is_some_and(|last| last.end == end) {
                self.anchor_end();
            }
            self.segments.push(Segment::after(number, &self.appended));
            self.next_segment += 1;
            self.boundaries_revision += 1;
            self.buffer(number).extend_from_slice(&segment::encode_header(&header));
        }
        let frame_bytes = segment::append_frame(entry, self.buffer(number));
        if let Some(last) = self.segments.last_mut() {
            last.add_entry(last.bytes + frame_bytes as u64);
        }
        Ok(())
    }

    fn anchor_if_due(&mut self) {
        if self.appended.size.is_multiple_of(ANCHOR_INTERVAL) {
            self.anchor_end();
            if let Some(last) = self.segments.last_mut() {
                last.note_subtree(&self.appended);
            }
        }
    }

    /// The pending bytes of the segment `number`, which must be the newest.
    fn buffer(&mut self, number: u64) -> &mut Vec<u8> {
        if self.pending.back().is_none_or(|last| last.number != number) {
            self.pending.push_back(PendingWrite { number, bytes: Vec::new() });
        }
        &mut self.pending.back_mut().expect("the queue is not empty here").bytes
    }

    /// Writes the buffered entries, which makes them readable.
    ///
    /// On a full disk, the rest stays in memory until the next call. After a crash, the replay
    /// would write the entries again. The buffer stays bounded, because the Raft log soon stops
    /// accepting entries.
    pub(crate) fn write(&mut self) -> Result<(), AuditLogError> {
        while let Some(next) = self.pending.front_mut() {
            let path = segment_path(&self.dir, next.number);
            let tail = match self.tail.take() {
                Some(tail) if tail.number == next.number => tail,
                before => match create_tail(next.number, &self.dir)? {
                    Some(tail) => {
                        self.syncing.push(sync_in_background(before, &self.dir, &self.dir_handle)?);
                        tail
                    }
                    None => {
                        self.tail = before;
                        return Ok(());
                    }
                },
            };
            let written = write_some(&tail.file, &next.bytes).on(&path)?;
            self.tail = Some(tail);
            next.bytes.drain(..written);
            if !next.bytes.is_empty() {
                return Ok(());
            }
            self.pending.pop_front();
        }
        self.written = ChainEnd::of(&self.appended);
        Ok(())
    }

    /// Repeats a write that has left entries in memory. Returns whether they still lack space.
    pub(crate) fn write_buffered(&mut self) -> Result<bool, AuditLogError> {
        if !self.pending.is_empty() {
            self.write()?;
        }
        Ok(self.lacks_space())
    }

    /// Whether an open file takes no more. A file that cannot be opened may lack only a descriptor.
    fn lacks_space(&self) -> bool {
        let stuck = self.pending.front().zip(self.tail.as_ref());
        stuck.is_some_and(|(next, tail)| next.number == tail.number)
    }

    /// The number of buffered bytes.
    pub(crate) fn pending_bytes(&self) -> usize {
        self.pending.iter().map(|pending| pending.bytes.len()).sum()
    }

    /// Makes everything appended durable.
    pub(crate) fn sync(&mut self) -> Result<(), AuditLogError> {
        if let Some(unsynced) = self.unsynced()? {
            unsynced.sync()?;
        }
        Ok(())
    }

    /// Returns the files that need a sync, so that the caller can sync without blocking appends.
    pub(crate) fn unsynced(&mut self) -> Result<Option<UnsyncedFiles>, AuditLogError> {
        self.write()?;
        if !self.pending.is_empty() {
            let kind =
                if self.lacks_space() { ErrorKind::StorageFull } else { ErrorKind::Interrupted };
            return Err(io::Error::new(kind, "audit entries wait for space or for a new file"))
                .on(&self.dir)?;
        }
        let Some(tail) = &self.tail else { return Ok(None) };
        let path = segment_path(&self.dir, tail.number);
        let file = tail.file.try_clone().on(&path)?;
        Ok(Some(UnsyncedFiles { file, path, syncing: std::mem::take(&mut self.syncing) }))
    }
}

/// Creates the next file. `None` if disk space or file descriptors are exhausted for now.
fn create_tail(number: u64, dir: &Path) -> Result<Option<Tail>, AuditLogError> {
    let path = segment_path(dir, number);
    // An attempt on a full disk may have left an empty file. A start removes any other leftovers.
    let file = match no_follow().append(true).create(true).open(&path) {
        Err(error) if is_transient(&error) => return Ok(None),
        file => file.on(&path)?,
    };
    if file.metadata().on(&path)?.len() != 0 {
        return Err(AuditLogError::Misplaced { file: path });
    }
    Ok(Some(Tail { number, file }))
}

/// Syncs a full file and the name of the next file. Uses a new thread, because apply shares its
/// thread with heartbeats, which must not wait for the disk.
fn sync_in_background(
    full: Option<Tail>,
    dir: &Path,
    dir_handle: &Arc<File>,
) -> Result<SyncThread, FileError> {
    let (path, dir_handle) = (dir.to_owned(), dir_handle.clone());
    let sync = move || {
        if let Some(Tail { number, file }) = full {
            file.sync_all().on(&segment_path(&path, number))?;
        }
        dir_handle.sync_all().on(&path)
    };
    std::thread::Builder::new().name("audit-sync".to_owned()).spawn(sync).on(dir)
}

/// Writes until the disk is full. Returns the number of written bytes.
fn write_some(mut file: &File, bytes: &[u8]) -> io::Result<usize> {
    let mut written = 0;
    while written < bytes.len() {
        match file.write(&bytes[written..]) {
            Ok(0) => break,
            Ok(more) => written += more,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) if is_transient(&error) => break,
            Err(error) => return Err(error),
        }
    }
    Ok(written)
}

/// The newest file, and the running syncs of full files.
pub(crate) struct UnsyncedFiles {
    file: File,
    path: PathBuf,
    syncing: Vec<SyncThread>,
}

impl UnsyncedFiles {
    /// Waits until all files are durable.
    pub(crate) fn sync(self) -> Result<(), FileError> {
        let sync_all = || {
            for syncing in self.syncing {
                let panicked = |panic| describe_panic("the sync of the audit log", panic);
                syncing.join().map_err(panicked).map_err(io::Error::other).on(&self.path)??;
            }
            self.file.sync_all().on(&self.path)
        };
        // The kernel reports a failed sync only once. So even a full disk must not count as
        // transient here: the next snapshot would refer to entries that are not durable.
        sync_all().map_err(|error| FileError { source: io::Error::other(error.source), ..error })
    }
}
