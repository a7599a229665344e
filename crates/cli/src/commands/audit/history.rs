//! Verifies a *history*, one or more consecutive exports, from files, the archive or the cluster.

use std::{
    fs::File,
    io::Read,
    path::{Path, PathBuf},
};

use conclave_archive::{Absence, read::Archive};
use conclave_audit::{
    Head, Verifier,
    action::AuditAction,
    archive::{ArchiveDefect, Extractor, Link, Summary},
    export::{Header, Line, MAX_LINE},
    parameters::parameter,
};
use conclave_client::Client;
use conclave_input::{Input, InputError, Limit};
use conclave_inspect::audit::ExportStream;
use conclave_proto::{
    audit::{Entry, Outcome},
    v1::AuditHeadRequest,
};

use super::approvals::ApprovalVerifier;
use crate::{
    app::{App, progress::Progress},
    error::CliError,
    files::skipped,
    output::printable,
};

pub(super) const EXPORT_LINE: Limit = Limit::new("a line of an audit file", MAX_LINE);

/// Each pass reads the files that the leader has added during the one before.
pub(crate) const ARCHIVE_PASSES: usize = 3;

/// What a reader does about a file that the archive lacks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum MissingFiles {
    Fail,
    /// The history begins after the files that are expired or cold. The nodes have the entries from
    /// `first_kept` on.
    SkipExpired {
        first_kept: u64,
    },
    /// The caller reports the gaps.
    Skip,
}

/// What a reader of the archive passes on.
#[derive(Clone, Copy)]
pub(crate) enum HistoryPart<'a> {
    /// A line before its verification, with the chain before the line.
    Line(&'a Line, Option<&'a Head>),
    /// The summary of the lines just before.
    Verified(&'a Summary),
    /// The summary of a file that cannot be read.
    Unread(&'a Summary),
}

/// Checks the hashes, the checkpoints and the signatures of approvers.
pub(crate) struct HistoryReader {
    pub(crate) verifier: Verifier,
    pub(super) approvals: ApprovalVerifier,
    /// Only the later part of the history proves an export, so nothing may interrupt that part.
    has_exports: bool,
    has_archived_file: bool,
    /// The error for lost files that are younger than the stated age, until an adoption explains them.
    unexplained_loss: Option<String>,
}

impl HistoryReader {
    pub(crate) fn new(verifier: Verifier) -> Self {
        Self {
            verifier: verifier.history(),
            approvals: ApprovalVerifier::default(),
            has_exports: false,
            has_archived_file: false,
            unexplained_loss: None,
        }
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
            self.has_exports = true;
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

    /// Continues the history with the archive's files that begin before the entry `end`, and computes
    /// each summary again. An end of `u64::MAX` stands for the end of the archive.
    pub(crate) async fn read_archive(
        &mut self,
        archive: &Archive,
        end: u64,
        missing: MissingFiles,
        mut visit: impl FnMut(HistoryPart<'_>),
    ) -> Result<(), CliError> {
        let mut extractor = Extractor::default();
        let mut progress = Progress::start();
        let mut next = self.verifier.end().map_or(0, |end| end.size);
        // The nodes go on trimming while a long archive is read.
        for _ in 0..ARCHIVE_PASSES {
            if next >= end {
                break;
            }
            for link in archive.links(next..end, 0).await? {
                progress.update(|| format!("at entry {}", link.entries.start));
                // The signed links say that the archive has never had the entries in between.
                if next < link.entries.start {
                    self.interrupt(missing);
                }
                next = link.entries.end;
                let summary = match archive.summary(&link).await? {
                    Ok(summary) => summary,
                    Err(absence) => {
                        let is_oldest = absence.is_removed() && !self.has_archived_file;
                        self.skip(archive, &link.path(), &link, absence, is_oldest, missing)?;
                        let expiry = archive.expiry();
                        if is_oldest && expiry.days.is_some() && !expiry.has_passed(link.last_ms) {
                            self.unexplained_loss =
                                Some(archive.describe(&link.path(), &link, absence));
                        }
                        continue;
                    }
                };
                let presumes_expiry = self.presumes_expiry(archive, &summary, missing);
                match archive.file_unless_expired(&summary, presumes_expiry).await? {
                    Ok(file) => {
                        let lines = |line: &Line, before: Option<&Head>| {
                            visit(HistoryPart::Line(line, before))
                        };
                        self.read_archived_file(archive, &summary, &file, &mut extractor, lines)?;
                        self.has_archived_file = true;
                        visit(HistoryPart::Verified(&summary));
                    }
                    Err(absence) => {
                        let has_expired =
                            absence == Absence::Expired || absence.is_removed() && presumes_expiry;
                        self.skip(
                            archive,
                            &summary.file_path(),
                            &link,
                            absence,
                            has_expired,
                            missing,
                        )?;
                        visit(HistoryPart::Unread(&summary));
                    }
                }
            }
        }
        Ok(())
    }

    /// Fails if files are lost that cannot have expired, and no operator has given them up.
    pub(super) fn check_losses(&self) -> Result<(), CliError> {
        let Some(loss) = self.unexplained_loss.as_deref().map(printable) else { return Ok(()) };
        Err(CliError::Unproven(format!(
            "{loss}, although it is younger than audit.archive_expires_days. If the older files are gone for good, run `conclave audit archive --adopt-location`"
        )))
    }

    /// Without a stated age, only the oldest files may be gone, and old files whose entries the nodes
    /// still have. A trim writes those again, and so can leave older files than an expired one.
    fn presumes_expiry(&self, archive: &Archive, summary: &Summary, missing: MissingFiles) -> bool {
        let MissingFiles::SkipExpired { first_kept } = missing else { return false };
        let expiry = archive.expiry_of(summary);
        let link = &summary.link;
        let is_kept = link.entries.start >= first_kept && expiry.may_have_passed(link.last_ms);
        expiry.days.is_none() && (!self.has_archived_file || is_kept)
    }

    /// Goes on without the file `path`, if the caller allows that.
    fn skip(
        &mut self,
        archive: &Archive,
        path: &str,
        link: &Link,
        absence: Absence,
        has_expired: bool,
        missing: MissingFiles,
    ) -> Result<(), CliError> {
        let advice = match (missing, absence) {
            (MissingFiles::Skip, _) => None,
            (MissingFiles::SkipExpired { .. }, _) if has_expired || absence == Absence::Cold => {
                None
            }
            (MissingFiles::Fail, Absence::Cold) => Some(", or add --partial"),
            (MissingFiles::Fail, Absence::Expired) => Some("; add --partial"),
            (MissingFiles::Fail, Absence::ExpiredOrMissing | Absence::Hidden)
                if !self.has_archived_file && path != link.path() =>
            {
                Some(". If the oldest files have expired, add --partial")
            }
            (MissingFiles::Fail, Absence::Missing)
                if !self.has_archived_file && path == link.path() =>
            {
                Some(". If the oldest files are gone for good, add --partial")
            }
            _ => Some(""),
        };
        let Some(advice) = advice else {
            self.interrupt(missing);
            return Ok(());
        };
        let message = printable(&archive.describe(path, link, absence)) + advice;
        Err(if absence == Absence::Cold {
            CliError::NotDone(message)
        } else {
            CliError::Unproven(message)
        })
    }

    /// Lets the history begin again. The links have proven the archive's files so far.
    fn interrupt(&mut self, missing: MissingFiles) {
        if missing != MissingFiles::Skip && !self.has_exports {
            self.verifier.begin_again();
        }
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
            Line::Entry(exported) => {
                self.approvals.verify(exported.index, &exported.entry)?;
                self.unexplained_loss.take_if(|_| is_adoption(&exported.entry));
            }
            Line::Checkpoint(_) => {}
        }
        Ok(())
    }
}

fn is_adoption(entry: &Entry) -> bool {
    AuditAction::of(entry) == Some(AuditAction::ArchiveAudit)
        && entry.outcome() == Outcome::Success
        && parameter(entry, "identity").is_some()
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

/// The first header of an export. `None` for a pipe, which can be read only once, and for a file whose
/// verification will name its defect.
pub(crate) fn peek_header(path: &Path) -> Option<Header> {
    let input = Some(path).filter(|path| path.is_file()).map(Input::open)?;
    let mut lines = input.ok()?.lines(EXPORT_LINE).ok()?;
    match Line::parse(lines.next_line().ok()??) {
        Ok(Line::Header(header)) => Some(header),
        _ => None,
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
