//! Verifies a *history*, one or more consecutive exports, from files or from the cluster.

use std::{
    fs::File,
    io::{BufRead, BufReader, Read},
    path::{Path, PathBuf},
};

use conclave_audit::{
    Head, Verifier,
    export::{Line, MAX_LINE},
};
use conclave_client::Client;

use super::{approvals::ApprovalVerifier, stream::ExportStream};
use crate::{app::App, error::CliError};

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
            read_export(path, |bytes| match Line::parse(bytes) {
                Ok(line) => {
                    visit(&line, self.verifier.head());
                    self.push(&line)
                }
                // The verifier names the defect.
                Err(_) => Ok(self.verifier.push(bytes)?),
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
        let mut next = Some(Line::Header(header));
        while let Some(line) = next {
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

/// Passes the lines of an export to `take`, without verifying the lines.
pub(crate) fn read_export(
    path: &Path,
    take: impl FnMut(&[u8]) -> Result<(), CliError>,
) -> Result<(), CliError> {
    if path.metadata().is_ok_and(|found| found.is_file() && found.len() == 0) {
        return Err(CliError::Unproven(format!("the export {} is empty", path.display())));
    }
    for_each_line(path, open(path)?, take)
}

pub(super) fn open(path: &Path) -> Result<File, CliError> {
    File::open(path).map_err(|source| CliError::File { verb: "read", path: path.into(), source })
}

/// Passes the lines, including newlines, to `take`. A line above [`MAX_LINE`] comes in pieces.
pub(super) fn for_each_line(
    path: &Path,
    file: impl Read,
    mut take: impl FnMut(&[u8]) -> Result<(), CliError>,
) -> Result<(), CliError> {
    let failed = |source| CliError::File { verb: "read", path: path.to_owned(), source };
    let (mut file, mut line) = (BufReader::new(file), Vec::new());
    while (&mut file).take(MAX_LINE as u64 + 1).read_until(b'\n', &mut line).map_err(failed)? > 0 {
        take(&line)?;
        line.clear();
    }
    Ok(())
}
