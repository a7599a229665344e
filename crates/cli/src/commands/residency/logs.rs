//! Verifies and folds the logs of several domains. The header of an export selects the domain.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;

use conclave_archive::read::{Anchor, Archive};
use conclave_audit::export::LineParser;
use conclave_audit::export::{Header, Line};
use conclave_audit::residency::{DomainHistory, DomainLog, Moment};
use conclave_audit::{Expectation, ExpectationError, Report, Verifier, VerifierKey};
use conclave_audit::{Head, archive::Summary, repeats::WINDOW_MS};
use conclave_backup::Location;
use conclave_client::Client;
use futures::TryStreamExt;

use crate::app::audit_source::open_archive;
use crate::commands::audit::history::{
    ARCHIVE_PASSES, HistoryPart, HistoryReader, MissingFiles, peek_header, read_export,
};
use crate::error::CliError;
use crate::output::printable;

/// `SIZE:HASH` for the domain of `--audit-key`, or `NAME=SIZE:HASH`.
#[derive(Debug, Clone)]
pub(crate) struct DomainExpectation {
    domain: Option<String>,
    expectation: Expectation,
}

impl FromStr for DomainExpectation {
    type Err = ExpectationError;

    fn from_str(text: &str) -> Result<Self, ExpectationError> {
        let (domain, text) = text.split_once('=').map_or((None, text), |it| (Some(it.0), it.1));
        Ok(Self { domain: domain.map(str::to_owned), expectation: text.parse()? })
    }
}

/// `NAME=LOCATION`: the archive of a linked domain.
#[derive(Debug, Clone)]
pub(crate) struct LinkedArchive {
    domain: String,
    location: Location,
}

impl FromStr for LinkedArchive {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (domain, location) = text.split_once('=').ok_or("write NAME=LOCATION")?;
        let location = location.parse::<Location>().map_err(|error| error.to_string())?;
        Ok(Self { domain: domain.to_owned(), location })
    }
}

/// A reader for each audit key. The first reader is for the domain of `--audit-key`.
pub(crate) struct LogReaders(Vec<LogReader>);

struct LogReader {
    key: VerifierKey,
    reader: HistoryReader,
    log: DomainLog,
    /// The fold has only the summaries of the entries before this index.
    summarized: u64,
    /// Adds the entries that no export has.
    archive: Option<Arc<Archive>>,
    /// Where the cluster continues the archive.
    archive_end: Option<Head>,
    /// The entry after the newest gap in the exports, or 0.
    unbroken_from: u64,
}

impl LogReader {
    /// The reports take each entry once and in order, so they would ignore one that fills a gap.
    fn check_order(&mut self, header: &Header, path: &Path) -> Result<(), CliError> {
        let first = header.start.size;
        if first < self.unbroken_from {
            return Err(CliError::Usage(printable(&format!(
                "{} begins at entry {first}, but follows an export that begins at entry {}; give the exports oldest first",
                path.display(),
                self.unbroken_from
            ))));
        }
        if first > self.reader.verifier.end().map_or(0, |end| end.size) {
            self.unbroken_from = first;
        }
        Ok(())
    }
}

impl LogReaders {
    pub(crate) fn new(
        own: VerifierKey,
        linked: &[VerifierKey],
        expectations: &[DomainExpectation],
    ) -> Result<Self, CliError> {
        let mut keys = vec![&own];
        for key in linked {
            if !keys.contains(&key) {
                keys.push(key);
            }
        }
        let mut expected = vec![Vec::new(); keys.len()];
        for DomainExpectation { domain, expectation } in expectations {
            let position =
                domain.as_deref().map_or(Ok(0), |name| find_domain(&keys, "--expect", name))?;
            expected[position].push(*expectation);
        }
        let reader = |(key, expected): (&VerifierKey, Vec<Expectation>)| LogReader {
            key: key.clone(),
            summarized: 0,
            archive: None,
            archive_end: None,
            unbroken_from: 0,
            reader: HistoryReader::new(Verifier::new(Some(key.clone()), expected).with_gaps()),
            log: DomainLog {
                name: domain_name(key).to_owned(),
                id: String::new(),
                end_ms: 0,
                history: DomainHistory::default(),
            },
        };
        Ok(Self(keys.into_iter().zip(expected).map(reader).collect()))
    }

    /// Lets [`Self::read_history`] read every entry of the first log's archive.
    pub(crate) fn set_own_archive(&mut self, archive: Arc<Archive>) {
        self.0[0].archive = Some(archive);
    }

    /// Like [`Self::set_own_archive`], for the other logs.
    pub(crate) async fn open_linked(&mut self, archives: &[LinkedArchive]) -> Result<(), CliError> {
        for LinkedArchive { domain, location } in archives {
            let keys = Vec::from_iter(self.0[1..].iter().map(|it| &it.key));
            let reader = find_domain(&keys, "--linked-audit-archive", domain)? + 1;
            let reader = &mut self.0[reader];
            reader.archive =
                Some(open_archive(location, reader.key.clone(), Anchor::Listing).await?);
        }
        Ok(())
    }

    /// Reads the exports, and each archive around them. `visit` gets the parts of the first log, which
    /// count only after [`Self::finish`].
    pub(crate) async fn read_history(
        &mut self,
        exports: &[PathBuf],
        mut visit: impl FnMut(HistoryPart<'_>),
    ) -> Result<(), CliError> {
        let (mut current, mut parser) = (0, LineParser::default());
        for path in exports {
            if let Some(header) = peek_header(path) {
                self.read_archive(self.select(&header, path)?, header.start.size, &mut visit)
                    .await?;
            }
            let read = read_export(path, |bytes| {
                // The verifier names the defect.
                let Ok(line) = parser.parse(bytes) else {
                    return Ok(self.0[current].reader.verifier.push(bytes)?);
                };
                if let Line::Header(header) = &line {
                    current = self.select(header, path)?;
                    self.0[current].check_order(header, path)?;
                }
                if current == 0 {
                    visit(HistoryPart::Line(&line, None));
                }
                fold(&mut self.0[current].log, &line);
                self.0[current].reader.push(&line)
            });
            read.map_err(|error| match error {
                // An index alone does not tell the domain.
                CliError::Verification(finding) if self.0.len() > 1 => {
                    CliError::Unproven(printable(&format!("{}: {finding}", path.display())))
                }
                error => error,
            })?;
        }
        for position in 0..self.0.len() {
            self.read_archive(position, u64::MAX, &mut visit).await?;
        }
        Ok(())
    }

    /// Continues a log with its archive, up to the entry `end`. A summary stands in for a file that is
    /// gone, because it has every entry that moves a key.
    async fn read_archive(
        &mut self,
        position: usize,
        end: u64,
        mut visit: impl FnMut(HistoryPart<'_>),
    ) -> Result<(), CliError> {
        let LogReader { reader, log, summarized, archive, archive_end, .. } = &mut self.0[position];
        let Some(archive) = archive else { return Ok(()) };
        let mut last_unread = None;
        let reading = reader.read_archive(archive, end, MissingFiles::Skip, |part| {
            match part {
                HistoryPart::Line(line, _) => fold(log, line),
                HistoryPart::Verified(_) => last_unread = None,
                HistoryPart::Unread(summary) => {
                    log.history.push_summary(summary);
                    *summarized = summary.link.entries.end;
                    last_unread = Some(summary.file.clone());
                }
            }
            if position == 0 {
                visit(part);
            }
        });
        reading.await?;
        // An export without entries lets the log end where the summaries do.
        if let Some(file) = last_unread.filter(|_| end == u64::MAX) {
            let header = Line::Header(Header { start: file.end, ..file.header });
            fold(log, &header);
            reader.push(&header)?;
            reader.push(&Line::Checkpoint(file.checkpoint))?;
        }
        *archive_end = reader.verifier.end().cloned();
        Ok(())
    }

    /// Begins the first log with the summaries of the archive. The cluster must continue it.
    pub(crate) async fn read_summaries(
        &mut self,
        archive: &Arc<Archive>,
        mut visit: impl FnMut(&Summary),
    ) -> Result<(), CliError> {
        let LogReader { log, summarized, archive_end, .. } = &mut self.0[0];
        // The cluster repeats the last minutes, whose requests later entries may retry.
        let mut recent = VecDeque::new();
        for _ in 0..ARCHIVE_PASSES {
            let mut summaries = archive.summaries(archive.links(*summarized..u64::MAX, 0).await?);
            while let Some(summary) = summaries.try_next().await? {
                log.history.push_summary(&summary);
                visit(&summary);
                *summarized = summary.link.entries.end;
                recent.retain(|(last_ms, _)| summary.link.last_ms.abs_diff(*last_ms) <= WINDOW_MS);
                recent.push_back((summary.link.last_ms, summary.file.header.start));
            }
        }
        *archive_end = recent.pop_front().map(|(_, start)| start);
        Ok(())
    }

    /// Continues the first log with the entries that the nodes keep.
    pub(crate) async fn read_cluster(
        &mut self,
        client: &Client,
        mut visit: impl FnMut(&Line),
    ) -> Result<(), CliError> {
        let LogReader { reader, log, archive_end, .. } = &mut self.0[0];
        reader
            .read_cluster_from(client, archive_end.as_ref(), |line, _| {
                fold(log, line);
                visit(line);
            })
            .await
    }

    /// Returns the logs only if all entries of all logs are verified.
    pub(crate) fn finish(self) -> Result<(Vec<DomainLog>, Vec<Report>), CliError> {
        let (mut logs, mut reports) = (Vec::<DomainLog>::new(), Vec::new());
        let has_linked_keys = self.0.len() > 1;
        for LogReader { key, reader, mut log, summarized, .. } in self.0 {
            if has_linked_keys && log.id.is_empty() {
                return Err(CliError::Usage(format!(
                    "no export in --history has the audit key of {}; add the export, or --linked-audit-archive",
                    key.name()
                )));
            }
            let report = reader.verifier.finish()?;
            log.end_ms = report.checkpoint.time_ms;
            logs.push(log);
            reports.push(Report { summarized, ..report });
        }
        Ok((logs, reports))
    }

    /// A key with a known name goes to the verifier of that name, which explains the difference.
    fn select(&self, header: &Header, path: &Path) -> Result<usize, CliError> {
        let named = &header.audit_key;
        let exact = self.0.iter().position(|it| it.key == *named);
        let by_name = || self.0.iter().position(|it| it.key.name() == named.name());
        exact.or_else(by_name).ok_or_else(|| {
            CliError::Unproven(printable(&format!(
                "{} is an export of {}, and no given audit key has that name. For a linked \
                 domain, get the key from its operators, and give it with --linked-audit-key",
                path.display(),
                named.name()
            )))
        })
    }
}

/// Refuses to replace an export, which may be the only copy of archived entries.
pub(crate) fn check_output_path(
    flag: &str,
    out: &Path,
    history: &[PathBuf],
) -> Result<(), CliError> {
    let Ok(out) = out.canonicalize() else { return Ok(()) };
    match history.iter().any(|path| path.canonicalize().is_ok_and(|path| path == out)) {
        true => Err(CliError::Usage(format!("{flag} would replace an export of --history"))),
        false => Ok(()),
    }
}

fn fold(log: &mut DomainLog, line: &Line) {
    match line {
        Line::Header(header) => {
            log.id = hex::encode(header.domain);
            log.history.skip_to(header.start.size);
        }
        Line::Entry(it) => {
            log.history.push(Moment { index: it.index, time_ms: it.data.time_ms }, &it.entry);
        }
        Line::Checkpoint(_) => {}
    }
}

fn find_domain(keys: &[&VerifierKey], flag: &str, name: &str) -> Result<usize, CliError> {
    let mut found = (0..keys.len()).filter(|at| domain_name(keys[*at]) == name);
    match (found.next(), found.next()) {
        (Some(position), None) => Ok(position),
        _ => Err(CliError::Usage(format!(
            "{flag} names the domain {name:?}, which must have exactly one of the given audit keys"
        ))),
    }
}

/// The name of an audit key is `conclave/CLUSTER/DOMAIN`.
fn domain_name(key: &VerifierKey) -> &str {
    key.name().rsplit('/').next().unwrap_or_default()
}
