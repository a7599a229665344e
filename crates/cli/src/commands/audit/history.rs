//! Verifies a *history*, one or more consecutive exports, from files or from the cluster.

use std::{
    fs::File,
    io::Read,
    path::{Path, PathBuf},
};

use conclave_audit::{
    Head, Verifier,
    export::{Line, MAX_LINE},
};
use conclave_client::Client;
use conclave_input::{Input, InputError, Limit};
use conclave_inspect::audit::ExportStream;

use super::approvals::ApprovalVerifier;
use crate::{
    app::{App, progress::Progress},
    error::CliError,
    files::skipped,
};

pub(super) const EXPORT_LINE: Limit = Limit::new("a line of an audit file", MAX_LINE);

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
        mut visit: impl FnMut(&Line, Option<&Head>),
    ) -> Result<(), CliError> {
        let (header, mut stream) = ExportStream::begin(client, None, false).await?;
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
