//! `conclave audit export --follow`: appends an incremental export whenever the log has grown.
//!
//! The output is a series of exports, which `audit verify` accepts as one history. Each line is
//! verified before it is written. After a broken connection, the command continues at another node.

use std::{
    fs::File,
    io::{BufWriter, Seek, SeekFrom, Write},
    path::Path,
    time::Duration,
};

use conclave_audit::{
    Head,
    export::{Header, Line},
};
use conclave_client::{Client, ClientError};
use conclave_input::Input;
use conclave_inspect::audit::ExportStream;
use conclave_pki::TlsMaterial;
use conclave_platform::{files::open_private_log, locks::try_lock_file};
use tokio::sync::Notify;

use super::history::{EXPORT_LINE, HistoryReader};
use crate::{app::App, error::CliError, output::stdout_for_json, service};

const RECONNECT_AFTER: Duration = Duration::from_secs(1);
/// Most exports fit into the buffer, so a stopped command rarely leaves an incomplete export.
const BUFFER_BYTES: usize = 1 << 20;

/// Continues `history` in the file `out`, or on standard output. Ends only with an error.
pub(super) async fn run(
    app: &App,
    mut history: HistoryReader,
    out: Option<&Path>,
) -> Result<(), CliError> {
    service::begin();
    let client = app.client_without_request_id()?;
    let file: Box<dyn Write> = match out {
        Some(path) => Box::new(resume_file(path, &mut history)?),
        None => stdout_for_json(),
    };
    let path = out.unwrap_or(Path::new("standard output"));
    let mut follower =
        Follower { history, path, out: BufWriter::with_capacity(BUFFER_BYTES, file) };
    if app.has_session() {
        return follow(app, &client, &mut follower, &Notify::new()).await;
    }
    let (mut certificate, renewed) = (app.tls()?.identity().clone(), Notify::new());
    let apply = |tls: &TlsMaterial| {
        client.replace_tls(tls)?;
        if std::mem::replace(&mut certificate, tls.identity().clone()) != certificate {
            renewed.notify_one();
        }
        Ok(())
    };
    app.with_reloads(apply, follow(app, &client, &mut follower, &renewed)).await?
}

/// After `renewed`, changes to a new stream, because the old stream ends with the old certificate.
async fn follow(
    app: &App,
    client: &Client,
    follower: &mut Follower<'_>,
    renewed: &Notify,
) -> Result<(), CliError> {
    let mut has_connected = false;
    loop {
        let copied =
            match ExportStream::begin(client, follower.end(), true).await.map_err(CliError::from) {
                Ok((header, stream)) => {
                    has_connected = true;
                    tokio::select! {
                        copied = follower.copy(header, stream) => copied,
                        () = renewed.notified() => continue,
                    }
                }
                Err(error) => Err(error),
            };
        match copied {
            Err(CliError::Client(
                error @ (ClientError::Unreachable { .. } | ClientError::OutcomeUnknown { .. }),
            )) if has_connected => app.print_warning(&format!("warning: {error}\nReconnecting.")),
            copied => copied?,
        }
        tokio::time::sleep(RECONNECT_AFTER).await;
    }
}

struct Follower<'a> {
    history: HistoryReader,
    path: &'a Path,
    out: BufWriter<Box<dyn Write>>,
}

impl Follower<'_> {
    /// The chain after the last written entry.
    fn end(&self) -> Option<&Head> {
        self.history.verifier.end()
    }

    async fn copy(&mut self, header: Header, mut stream: ExportStream) -> Result<(), CliError> {
        self.history.verifier.check_key(&header.audit_key)?;
        while let Some(line) = stream.next().await? {
            if self.history.verifier.head().is_none() {
                let start = self.end().unwrap_or(&header.start).clone();
                self.write(&Line::Header(Header { start, ..header.clone() }))?;
            }
            self.write(&line)?;
        }
        Ok(())
    }

    fn write(&mut self, line: &Line) -> Result<(), CliError> {
        self.history.push(line)?;
        let written = self.out.write_all(&line.encode()).and_then(|()| match line {
            Line::Checkpoint(_) => self.out.flush(),
            Line::Header(_) | Line::Entry(_) => Ok(()),
        });
        written.map_err(|source| CliError::File { verb: "write", path: self.path.into(), source })
    }
}

/// Opens the file of an earlier run, or a new file. Verifies all complete lines, and removes only
/// an incomplete last line.
fn resume_file(path: &Path, history: &mut HistoryReader) -> Result<File, CliError> {
    let failed = |source| CliError::File { verb: "write", path: path.to_owned(), source };
    let mut file = open_private_log(path).map_err(failed)?;
    if try_lock_file(&file).is_err() {
        return Err(CliError::NotDone(format!("another command writes to {}", path.display())));
    }
    let (mut complete, mut is_torn) = (0, false);
    // The place of an export that lacks its checkpoint, and whose key no node has any more.
    let mut orphan = None;
    let mut lines = Input::from_reader(path, &file).exact_lines(EXPORT_LINE);
    while let Some(bytes) = lines.next_line()? {
        match Line::parse(bytes) {
            Ok(line) if !is_torn => {
                match &line {
                    Line::Header(it) if history.verifier.check_key(&it.audit_key).is_err() => {
                        orphan = Some(complete)
                    }
                    Line::Checkpoint(_) => orphan = None,
                    _ => {}
                }
                history.push(&line)?;
            }
            Err(_) if !is_torn && complete > 0 && !bytes.ends_with(b"\n") => is_torn = true,
            _ => {
                return Err(CliError::Usage(format!(
                    "{} is not an export from byte {complete} on, or was saved again in another encoding or with other line ends; name another file",
                    path.display()
                )));
            }
        }
        complete += if is_torn { 0 } else { bytes.len() as u64 };
    }
    drop(lines);
    if let Some(length) = orphan {
        let path = path.display();
        return Err(CliError::NotDone(format!(
            "{path} ends with an unfinished export under another audit key. If the key was replaced, cut that export off with `truncate --size {length} {path}`, and start again"
        )));
    }
    file.set_len(complete).map_err(failed)?;
    file.seek(SeekFrom::End(0)).map_err(failed)?;
    Ok(file)
}
