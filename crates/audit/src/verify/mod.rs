//! Verifies an *export* (the decrypted audit log), given as a file or as a stream of messages.
//! `conclave audit verify` is the caller. The auditor needs only the log's public key (the *audit
//! key*), obtained in advance, and preferably *expectations*: sizes and hashes noted earlier.
//!
//! 1. The header must name the auditor's key.
//! 2. Each entry must match its *commitment* (salted hash) and extend the hash chain. Times must
//!    not decrease, and *revisions* (positions in the Raft log) must increase.
//! 3. At the size of each expectation, the computed hash must equal the expected hash.
//! 4. The final *checkpoint* must have a valid signature, and the computed size and hashes.
//!
//! A *history* is a series of exports. Each export must begin at or before the end of the previous
//! one, and must contain the root and the head of the previous checkpoint like expectations.
//! So only the last export needs the auditor's key, and earlier ones may have a key that was replaced.
//!
//! A successful verification proves that the export contains all entries up to the checkpoint, as
//! signed by the cluster. The log may still have later entries. An [`Expectation`] from an
//! independent source, such as another export or a client's log, can reveal the truncation.

use conclave_proto::v1::ExportedEntry;

use crate::checkpoint::{Checkpoint, Origin};
use crate::entry;
use crate::export::{DecryptedEntry, Header, Line, LineError, LineParser, MAX_LINE};
use crate::note::VerifierKey;
use crate::{DomainId, Head};

mod expectation;
mod finding;
mod report;

pub use expectation::{Expectation, ExpectationError};
pub use finding::Finding;
pub use report::Report;

/// Verifies an export incrementally and stops at the first [`Finding`]. All later calls return the
/// same finding.
pub struct Verifier {
    key: Option<VerifierKey>,
    expected: Vec<Expectation>,
    is_history: bool,
    is_partial: bool,
    accepts_gaps: bool,
    /// The domain id in the first header.
    domain: Option<DomainId>,
    /// The report on the complete exports so far. It counts only if the auditor's key has signed it.
    report: Option<Report>,
    state: VerifierState,
    /// The current, incomplete line: at most [`MAX_LINE`] bytes.
    partial: Vec<u8>,
    parser: LineParser,
    /// The number of lines parsed.
    lines: u64,
    finding: Option<Finding>,
}

enum VerifierState {
    Header,
    Entries(Box<ChainVerifier>),
    Done,
}

impl Verifier {
    /// Creates a verifier that trusts `audit_key` and `expected`. Without a key, the entries are
    /// still checked, but the checkpoint fails with [`Finding::NoKey`].
    pub fn new(audit_key: Option<VerifierKey>, mut expected: Vec<Expectation>) -> Self {
        expected.sort_unstable();
        Self {
            key: audit_key,
            expected,
            is_history: false,
            is_partial: false,
            accepts_gaps: false,
            domain: None,
            report: None,
            state: VerifierState::Header,
            partial: Vec::new(),
            parser: LineParser::default(),
            lines: 0,
            finding: None,
        }
    }

    /// Accepts further exports after a checkpoint, if all exports form one history.
    #[must_use]
    pub fn history(self) -> Self {
        Self { is_history: true, ..self }
    }

    /// Accepts a first export that begins after entry 0. Otherwise such an export needs an
    /// expectation for its start, because an attacker can cut the beginning off any export.
    #[must_use]
    pub fn partial(self) -> Self {
        Self { is_partial: true, ..self }
    }

    /// Like [`Self::partial`], and also accepts missing entries between two exports. Nothing then
    /// links the two exports, and the [`Report`] does not show the gap, so the caller must.
    #[must_use]
    pub fn with_gaps(self) -> Self {
        Self { accepts_gaps: true, ..self.partial() }
    }

    /// Forgets the exports so far, so that the history begins with the next one. The caller must have
    /// authenticated them in another way.
    pub fn begin_again(&mut self) {
        self.report = None;
        self.state = VerifierState::Header;
    }

    /// The chain after the last entry so far, where the history continues. The auditor's key may not
    /// have confirmed it yet.
    pub fn end(&self) -> Option<&Head> {
        self.head().or(self.report.as_ref().map(|report| &report.end))
    }

    /// Fails unless `named` is the auditor's key, as it must be in the last export of a history.
    pub fn check_key(&self, named: &VerifierKey) -> Result<(), Finding> {
        match &self.key {
            Some(given) if given != named => {
                Err(Finding::OtherKey { given: given.clone(), named: named.clone() })
            }
            _ => Ok(()),
        }
    }

    /// The chain after the last verified entry. `None` outside of an export.
    pub fn head(&self) -> Option<&Head> {
        match &self.state {
            VerifierState::Entries(chain) => Some(&chain.head),
            VerifierState::Header | VerifierState::Done => None,
        }
    }

    /// Verifies the next bytes of an export file. The chunks need not end at line boundaries.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), Finding> {
        self.run_check(|verifier| {
            for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
                if verifier.partial.len() + piece.len() > MAX_LINE {
                    return Err(verifier.bad_line(LineError::TooLong));
                }
                verifier.partial.extend_from_slice(piece);
                if piece.ends_with(b"\n") {
                    let line = std::mem::take(&mut verifier.partial);
                    verifier.verify_line(&line)?;
                }
            }
            Ok(())
        })
    }

    /// Parses the next line of a file, in the format of the file's header. Verifies nothing.
    ///
    /// # Errors
    /// If the line is malformed. [`Verifier::push`] turns such a line into a finding.
    pub fn parse_line(&mut self, bytes: &[u8]) -> Result<Line, LineError> {
        self.parser.parse(bytes)
    }

    /// Verifies the next line of an export, which the caller has parsed.
    pub fn push_line(&mut self, line: &Line) -> Result<(), Finding> {
        self.run_check(|verifier| match verifier.partial.is_empty() {
            true => verifier.verify_parsed(line),
            false => Err(verifier.bad_line(LineError::NotCanonical)),
        })
    }

    /// Starts a stream of messages with the header of the requested log.
    pub fn push_header(&mut self, header: &Header) -> Result<(), Finding> {
        self.run_check(|verifier| verifier.verify_header(header))
    }

    /// Verifies the next entry of a stream from a node.
    pub fn push_entry(&mut self, exported: &ExportedEntry) -> Result<(), Finding> {
        self.run_check(|verifier| {
            let exported = DecryptedEntry::try_from(exported);
            let exported =
                exported.map_err(|reason| Finding::Entry { index: verifier.size(), reason })?;
            verifier.verify_entry(&exported)
        })
    }

    /// Verifies the checkpoint at the end of a stream.
    pub fn push_checkpoint(&mut self, note: &str) -> Result<(), Finding> {
        self.run_check(|verifier| verifier.verify_checkpoint(note))
    }

    /// Returns the report after the last input.
    ///
    /// # Errors
    /// The first [`Finding`]. A missing header or checkpoint is a finding too.
    pub fn finish(self) -> Result<Report, Finding> {
        let report = self.finish_with_any_key()?;
        self.check_key(&report.signed_by)?;
        Ok(report)
    }

    /// Like [`Self::finish`], but the last export may have any key. The entries are authentic only
    /// if the caller trusts [`Report::signed_by`], or a trusted log continues [`Report::end`].
    pub fn finish_with_any_key(&self) -> Result<Report, Finding> {
        if let Some(finding) = &self.finding {
            return Err(finding.clone());
        }
        match self.state {
            VerifierState::Header => Err(Finding::NoHeader),
            VerifierState::Done if !self.partial.is_empty() => Err(Finding::Trailing),
            VerifierState::Done => {
                self.check_not_truncated()?;
                self.report.clone().ok_or(Finding::NoHeader)
            }
            VerifierState::Entries(_) => {
                self.check_not_truncated()?;
                Err(Finding::NoCheckpoint { size: self.size() })
            }
        }
    }

    fn check_not_truncated(&self) -> Result<(), Finding> {
        match (self.expected.last(), self.size()) {
            (Some(last), size) if last.size > size => {
                Err(Finding::Truncated { expected: last.size, size })
            }
            _ => Ok(()),
        }
    }

    /// Runs `check` unless an earlier check has failed, and stores the first finding.
    fn run_check(
        &mut self,
        check: impl FnOnce(&mut Self) -> Result<(), Finding>,
    ) -> Result<(), Finding> {
        if let Some(finding) = &self.finding {
            return Err(finding.clone());
        }
        check(self).inspect_err(|finding| self.finding = Some(finding.clone()))
    }

    fn verify_line(&mut self, bytes: &[u8]) -> Result<(), Finding> {
        if matches!(self.state, VerifierState::Done) && !self.is_history {
            return Err(Finding::Trailing);
        }
        let line = self.parse_line(bytes).map_err(|reason| self.bad_line(reason))?;
        self.verify_parsed(&line)
    }

    fn verify_parsed(&mut self, line: &Line) -> Result<(), Finding> {
        self.lines += 1;
        match line {
            Line::Header(header) => self.verify_header(header),
            Line::Entry(exported) => self.verify_entry(exported),
            Line::Checkpoint(note) => self.verify_checkpoint(note),
        }
    }

    fn bad_line(&self, reason: LineError) -> Finding {
        match self.state {
            VerifierState::Header => Finding::Header { reason },
            VerifierState::Entries(_) => {
                Finding::Line { line: self.lines + 1, index: self.size(), reason }
            }
            VerifierState::Done if self.is_history => Finding::Header { reason },
            VerifierState::Done => Finding::Trailing,
        }
    }

    fn size(&self) -> u64 {
        self.end().map_or(0, |head| head.size)
    }

    fn verify_header(&mut self, header: &Header) -> Result<(), Finding> {
        if self.head().is_some() || (self.report.is_some() && !self.is_history) {
            return Err(Finding::SecondHeader { index: self.size() });
        }
        let origin = header.audit_key.name().parse::<Origin>().map_err(|_| Finding::Origin)?;
        if !self.is_history || self.key.as_ref().is_some_and(|key| key.name() != origin.as_str()) {
            self.check_key(&header.audit_key)?;
        }
        // Only a chain from entry 0 on covers the domain id.
        if *self.domain.get_or_insert(header.domain) != header.domain {
            return Err(Finding::Origin);
        }
        let expected = self.expectations_from(header.start.size)?;
        let chain = ChainVerifier::new(origin, header, expected)?;
        self.state = VerifierState::Entries(Box::new(chain));
        Ok(())
    }

    /// The expectations for the next export, which begins at entry `first`.
    fn expectations_from(&self, first: u64) -> Result<Vec<Expectation>, Finding> {
        let Some(Report { end, signed_by, .. }) = &self.report else {
            return match self.expected.first().map(|oldest| oldest.size) {
                Some(expected) if expected < first => Err(Finding::BeforeStart { expected, first }),
                oldest if first == 0 || self.is_partial || oldest == Some(first) => {
                    Ok(self.expected.clone())
                }
                _ => Err(Finding::Gap { index: 0, first }),
            };
        };
        let later = self.expected.iter().copied().filter(|expected| expected.size > end.size);
        if first > end.size {
            // No later checkpoint covers the entries before a gap.
            if self.accepts_gaps {
                self.check_key(signed_by)?;
            }
            return match later.clone().next().map(|oldest| oldest.size) {
                _ if !self.accepts_gaps => Err(Finding::Gap { index: end.size, first }),
                Some(expected) if expected < first => Err(Finding::BeforeStart { expected, first }),
                _ => Ok(later.collect()),
            };
        }
        // The root of an export without entries does not cover its head, which an expectation may name.
        let link = [end.root(), end.hash].map(|hash| Expectation { size: end.size, hash });
        Ok(link.into_iter().chain(later).collect())
    }

    fn verify_entry(&mut self, exported: &DecryptedEntry) -> Result<(), Finding> {
        match &mut self.state {
            VerifierState::Header => Err(Finding::NoHeader),
            VerifierState::Entries(chain) => chain.verify_entry(exported),
            VerifierState::Done => Err(Finding::Trailing),
        }
    }

    fn verify_checkpoint(&mut self, note: &str) -> Result<(), Finding> {
        let chain = match &self.state {
            VerifierState::Header => return Err(Finding::NoHeader),
            VerifierState::Entries(chain) => chain,
            VerifierState::Done => return Err(Finding::Trailing),
        };
        self.key.as_ref().ok_or(Finding::NoKey)?;
        if !self.is_history {
            self.check_not_truncated()?;
        }
        let (size, earlier) = (chain.head.size, self.report.as_ref());
        if let Some(earlier) = earlier.filter(|earlier| earlier.end.size > size) {
            return Err(Finding::Truncated { expected: earlier.end.size, size });
        }
        self.report = Some(Report {
            checkpoint: chain.verify_checkpoint(note)?,
            first: earlier.map_or(chain.first, |earlier| earlier.first.min(chain.first)),
            end: chain.head.clone(),
            first_ms: earlier.and_then(|it| it.first_ms).into_iter().chain(chain.first_ms).min(),
            last_ms: chain.last_ms.or(earlier.and_then(|earlier| earlier.last_ms)),
            signed_by: chain.key.clone(),
            summarized: 0,
            expectations_met: self.expected.partition_point(|expected| expected.size <= size),
        });
        self.state = VerifierState::Done;
        Ok(())
    }
}

/// Recomputes the chain from the entries and compares the result with expectations and checkpoint.
struct ChainVerifier {
    origin: Origin,
    /// The key in the header.
    key: VerifierKey,
    /// The index of the export's first entry.
    first: u64,
    head: Head,
    first_ms: Option<u64>,
    last_ms: Option<u64>,
    /// The log index and position of the previous entry.
    revision: Option<(u64, u32)>,
    /// Sorted by size. The first `met` expectations have been verified.
    expected: Vec<Expectation>,
    met: usize,
}

impl ChainVerifier {
    fn new(origin: Origin, header: &Header, expected: Vec<Expectation>) -> Result<Self, Finding> {
        let head = header.start.clone();
        let (first, first_ms, last_ms, revision) = (head.size, None, None, None);
        let mut chain = Self {
            origin,
            key: header.audit_key.clone(),
            first,
            head,
            first_ms,
            last_ms,
            revision,
            expected,
            met: 0,
        };
        chain.check_expectations()?;
        Ok(chain)
    }

    fn verify_entry(&mut self, exported: &DecryptedEntry) -> Result<(), Finding> {
        let (index, data) = (self.head.size, &exported.data);
        if exported.index != index {
            return Err(Finding::Sequence { index, found: exported.index });
        }
        if let Some(before) = self.last_ms
            && data.time_ms < before
        {
            return Err(Finding::Time { index });
        }
        let revision = (data.log_index, data.position);
        if self.revision.is_some_and(|before| revision <= before) {
            return Err(Finding::Revision { index });
        }
        if entry::commitment(&exported.salt, &entry::encode_entry(&exported.entry))
            != data.commitment
        {
            return Err(Finding::Commitment { index });
        }
        if self.head.append(data) != exported.hash {
            return Err(Finding::Chain { index });
        }
        self.first_ms.get_or_insert(data.time_ms);
        self.last_ms = Some(data.time_ms);
        self.revision = Some(revision);
        self.check_expectations()
    }

    /// Checks the expectations for the current size of the log.
    fn check_expectations(&mut self) -> Result<(), Finding> {
        while let Some(expected) = self.expected.get(self.met) {
            if expected.size != self.head.size {
                break;
            }
            if expected.hash != self.head.hash && expected.hash != self.head.root() {
                return Err(Finding::Expected { expected: *expected, root: self.head.root() });
            }
            self.met += 1;
        }
        Ok(())
    }

    fn verify_checkpoint(&self, note: &str) -> Result<Checkpoint, Finding> {
        let size = self.head.size;
        let checkpoint = Checkpoint::verify(note, &self.key);
        let checkpoint = checkpoint.map_err(|reason| Finding::CheckpointSignature { reason })?;
        if checkpoint.origin != self.origin {
            return Err(Finding::Origin);
        }
        if checkpoint.size != size {
            return Err(Finding::CheckpointSize { signed: checkpoint.size, size });
        }
        if checkpoint.root != self.head.root() {
            return Err(Finding::CheckpointRoot { size });
        }
        if checkpoint.head != self.head.hash {
            return Err(Finding::CheckpointHead { size });
        }
        Ok(checkpoint)
    }
}
