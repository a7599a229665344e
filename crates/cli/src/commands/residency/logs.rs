//! Verifies and folds the logs of several domains. The header of an export selects the domain.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;

use conclave_audit::export::LineParser;
use conclave_audit::export::{Header, Line};
use conclave_audit::residency::{DomainHistory, DomainLog, Moment};
use conclave_audit::{Expectation, ExpectationError, Report, Verifier, VerifierKey};
use conclave_audit::{Head, archive::Summary, repeats::WINDOW_MS};
use conclave_client::Client;
use conclave_inspect::audit::Archive;
use futures::TryStreamExt;

use crate::commands::audit::history::{ARCHIVE_PASSES, HistoryReader, MissingFiles, read_export};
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

/// A reader for each audit key. The first reader is for the domain of `--audit-key`.
pub(crate) struct LogReaders(Vec<LogReader>);

struct LogReader {
    key: VerifierKey,
    reader: HistoryReader,
    log: DomainLog,
    /// The fold has only the summaries of the entries before this index.
    summarized: u64,
    /// Where the cluster continues the archive.
    archive_end: Option<Head>,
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
            let position = domain.as_deref().map_or(Ok(0), |name| find_domain(&keys, name))?;
            expected[position].push(*expectation);
        }
        let reader = |(key, expected): (&VerifierKey, Vec<Expectation>)| LogReader {
            key: key.clone(),
            summarized: 0,
            archive_end: None,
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

    /// `visit` gets the lines of the first log, which count only after [`Self::finish`].
    pub(crate) fn read_files(
        &mut self,
        paths: &[PathBuf],
        mut visit: impl FnMut(&Line),
    ) -> Result<(), CliError> {
        let (mut current, mut parser) = (0, LineParser::default());
        for path in paths {
            let read = read_export(path, |bytes| {
                // The verifier names the defect.
                let Ok(line) = parser.parse(bytes) else {
                    return Ok(self.0[current].reader.verifier.push(bytes)?);
                };
                if let Line::Header(header) = &line {
                    current = self.select(header, path)?;
                }
                if current == 0 {
                    visit(&line);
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
        Ok(())
    }

    /// Continues the first log with every entry of the archive.
    pub(crate) async fn read_archive(
        &mut self,
        archive: &Arc<Archive>,
        mut visit: impl FnMut(&Line),
    ) -> Result<(), CliError> {
        let LogReader { reader, log, archive_end, .. } = &mut self.0[0];
        let reading = reader.read_archive(archive, MissingFiles::Skip, |line, _| {
            fold(log, line);
            visit(line);
        });
        reading.await?;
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
                    "no export in --history has the audit key of {}; add the export",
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

fn find_domain(keys: &[&VerifierKey], name: &str) -> Result<usize, CliError> {
    let mut found = (0..keys.len()).filter(|at| domain_name(keys[*at]) == name);
    match (found.next(), found.next()) {
        (Some(position), None) => Ok(position),
        _ => Err(CliError::Usage(format!(
            "--expect names the domain {name:?}, which must have exactly one of the given audit keys"
        ))),
    }
}

/// The name of an audit key is `conclave/CLUSTER/DOMAIN`.
fn domain_name(key: &VerifierKey) -> &str {
    key.name().rsplit('/').next().unwrap_or_default()
}
