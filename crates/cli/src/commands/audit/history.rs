//! Verifies a *history*, one or more consecutive exports, from files, the archive or the cluster.

use std::{
    fs::File,
    io::Read,
    path::{Path, PathBuf},
    sync::Arc,
};

use conclave_audit::{
    Head, Verifier,
    archive::{ArchiveDefect, Extractor, Summary},
    export::{Line, MAX_LINE},
};
use conclave_client::Client;
use conclave_input::{Input, InputError, Limit};
use conclave_inspect::audit::{Archive, ExportStream};
use conclave_proto::v1::AuditHeadRequest;

use super::approvals::ApprovalVerifier;
use crate::{
    app::{App, progress::Progress},
    error::CliError,
    files::skipped,
};

pub(super) const EXPORT_LINE: Limit = Limit::new("a line of an audit file", MAX_LINE);

/// Each pass reads the files that the leader has added during the one before.
pub(crate) const ARCHIVE_PASSES: usize = 3;

/// What a reader does about a file that the archive lacks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum MissingFiles {
    Fail,
    /// The history begins with the oldest file that exists.
    SkipOldest,
    /// The caller reports the gaps.
    Skip,
}

/// Checks the hashes, the checkpoints and the signatures of approvers.
pub(crate) struct HistoryReader {
    pub(crate) verifier: Verifier,
    pub(super) approvals: ApprovalVerifier,
}

impl HistoryReader {
    pub(crate) fn new(verifier: Verifier) -> Self {
        Self { verifier: verifier.history(), approvals: ApprovalVerifier::default() }
    }

    /// A reader for a history that may begin at any entry.
    pub(super) fn partial(app: &App) -> Result<Self, CliError> {
        Ok(Self::new(Verifier::new(Some(app.audit_key()?), Vec::new()).partial()))
    }

    /// Reads exports, oldest first. `visit` gets each line before its verification, with the chain
    /// before the line.
    pub(crate) fn read_files(
        &mut self,
        paths: &[PathBuf],
        mut visit: impl FnMut(&Line, Option<&Head>),
    ) -> Result<(), CliError> {
        for path in paths {
            read_export(path, |bytes| match self.verifier.parse_line(bytes) {
                Ok(line) => {
                    visit(&line, self.verifier.head());
                    self.push(&line)
                }
                // The verifier names the defect.
                Err(_) => self.verifier.push(bytes).map_err(|finding| {
                    CliError::Unproven(format!("{}: {finding}", path.display()))
                }),
            })?;
        }
        Ok(())
    }

    /// Like [`Self::read_files`], for all entries that the nodes keep.
    pub(crate) async fn read_cluster(
        &mut self,
        client: &Client,
        visit: impl FnMut(&Line, Option<&Head>),
    ) -> Result<(), CliError> {
        self.read_cluster_from(client, None, visit).await
    }

    /// Like [`Self::read_cluster`], but begins after `start` if the nodes still have those entries.
    pub(crate) async fn read_cluster_from(
        &mut self,
        client: &Client,
        start: Option<&Head>,
        mut visit: impl FnMut(&Line, Option<&Head>),
    ) -> Result<(), CliError> {
        let start = match start {
            Some(start)
                if start.size >= client.head(AuditHeadRequest::default()).await?.value.first =>
            {
                Some(start)
            }
            _ => None,
        };
        let (header, mut stream) = ExportStream::begin(client, start, false).await?;
        self.verifier.check_key(&header.audit_key)?;
        let mut next = Some(Line::Header(header));
        let mut progress = Progress::start();
        while let Some(line) = next {
            if let Line::Entry(entry) = &line {
                progress.update(|| format!("at entry {}", entry.index));
            }
            visit(&line, self.verifier.head());
            self.push(&line)?;
            next = stream.next().await?;
        }
        Ok(())
    }

    /// Continues the history with every later entry of the archive, and computes each summary again.
    pub(crate) async fn read_archive(
        &mut self,
        archive: &Arc<Archive>,
        missing: MissingFiles,
        mut visit: impl FnMut(&Line, Option<&Head>),
    ) -> Result<(), CliError> {
        let mut extractor = Extractor::default();
        let mut progress = Progress::start();
        let mut next = self.verifier.end().map_or(0, |end| end.size);
        // The nodes go on trimming while a long archive is read.
        for _ in 0..ARCHIVE_PASSES {
            let mut links = archive.links(next..u64::MAX, 0).await?;
            // No history leads across entries that a recovery has given up, as the signed links say.
            if missing != MissingFiles::Skip
                && let Some(last) =
                    links.windows(2).rposition(|two| two[0].entries.end < two[1].entries.start)
            {
                links.drain(..=last);
            }
            for link in &links {
                progress.update(|| format!("at entry {}", link.entries.start));
                next = link.entries.end;
                let may_skip = missing == MissingFiles::Skip
                    || (missing == MissingFiles::SkipOldest && self.verifier.end().is_none());
                let lost = match archive.summary(link).await? {
                    None => link.path(),
                    Some(summary) => match archive.file(&summary).await? {
                        None => summary.file_path(),
                        Some(file) => {
                            self.read_archived_file(
                                archive,
                                &summary,
                                &file,
                                &mut extractor,
                                &mut visit,
                            )?;
                            continue;
                        }
                    },
                };
                if !may_skip {
                    let advice = if self.verifier.end().is_none() && lost != link.path() {
                        ". If the oldest files have expired, add --partial"
                    } else {
                        ""
                    };
                    return Err(CliError::Unproven(format!(
                        "{}{advice}",
                        archive.damage(&lost, link, &ArchiveDefect::Missing)
                    )));
                }
            }
        }
        Ok(())
    }

    fn read_archived_file(
        &mut self,
        archive: &Archive,
        summary: &Summary,
        file: &[u8],
        extractor: &mut Extractor,
        mut visit: impl FnMut(&Line, Option<&Head>),
    ) -> Result<(), CliError> {
        let Summary { link, extract, .. } = summary;
        // A wrong digest names the file, and so is the better error.
        let mut pushed = Ok(());
        let read = summary.file.read(file, |bytes| {
            let line = Line::parse(bytes).map_err(|_| ArchiveDefect::Malformed)?;
            match &line {
                _ if pushed.is_err() => return Ok(()),
                Line::Entry(entry) => extractor.push(entry, Some(extract)),
                Line::Header(header) if *header == summary.file.header => {}
                Line::Checkpoint(note) if *note == summary.file.checkpoint => {}
                _ => return Err(ArchiveDefect::Digest),
            }
            visit(&line, self.verifier.head());
            pushed = self.push(&line);
            Ok(())
        });
        read.map_err(|defect| archive.damage(&summary.file_path(), link, &defect))?;
        pushed?;
        Ok(extractor
            .verify(extract)
            .map_err(|defect| archive.damage(&link.path(), link, &defect))?)
    }

    pub(crate) fn push(&mut self, line: &Line) -> Result<(), CliError> {
        self.verifier.push_line(line)?;
        match line {
            Line::Header(header) => self.approvals.domain = header.domain,
            Line::Entry(exported) => self.approvals.verify(exported.index, &exported.entry)?,
            Line::Checkpoint(_) => {}
        }
        Ok(())
    }
}

/// Passes the clean lines of an export to `take`, without verifying the lines.
pub(crate) fn read_export(
    path: &Path,
    mut take: impl FnMut(&[u8]) -> Result<(), CliError>,
) -> Result<(), CliError> {
    let mut lines = Input::open(path)?.lines(EXPORT_LINE).map_err(unproven)?;
    let (mut progress, mut count) = (Progress::start(), 0_u64);
    while let Some(line) = lines.next_line().map_err(unproven)? {
        count += 1;
        progress
            .update(|| format!("reading {:?}: line {count}", path.file_name().unwrap_or_default()));
        // An editor may drop the last line end. A line that was cut off stays without one.
        let ended = (!line.ends_with(b"\n")).then(|| [line, b"\n"].concat());
        take(ended.as_deref().filter(|ended| Line::parse(ended).is_ok()).unwrap_or(line))?;
    }
    match count == 0 {
        true => Err(CliError::Unproven(format!("the export {} is empty", path.display()))),
        false => Ok(()),
    }
}

/// A signed file with unreadable content fails its check.
pub(super) fn unproven(error: InputError) -> CliError {
    match error {
        InputError::Io { .. } => error.into(),
        other => CliError::Unproven(other.to_string()),
    }
}

pub(super) fn open(path: &Path) -> Result<File, CliError> {
    File::open(path).map_err(|source| CliError::File { verb: "read", path: path.into(), source })
}

/// Passes the clean lines of a file that may have foreign content, such as a shared log, to `take`.
/// Unreadable parts of a regular file get a warning. A device may never end, and is refused.
pub(super) fn for_each_line(
    path: &Path,
    file: impl Read + Send,
    mut take: impl FnMut(&[u8]) -> Result<(), CliError>,
) -> Result<(), CliError> {
    let skip = |error: InputError| {
        if matches!(error, InputError::Io { .. }) || !path.is_file() {
            return Err(CliError::from(error));
        }
        skipped::warn(&format!("skipped: {error}"));
        Ok(())
    };
    let mut lines = match Input::from_reader(path, file).lines(EXPORT_LINE) {
        Ok(lines) => lines,
        Err(error) => return skip(error),
    };
    loop {
        match lines.next_line() {
            Ok(Some(line)) => take(line)?,
            Ok(None) => return Ok(()),
            Err(error @ InputError::NotText { .. }) => return skip(error),
            Err(error) => skip(error)?,
        }
    }
}
