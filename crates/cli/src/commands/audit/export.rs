//! `conclave audit export`: canonical JSON lines, ending in a signed checkpoint.
//!
//! The file has a header, a line for each decrypted entry of the audit log's hash chain, and the
//! *checkpoint*: a signed statement of the log's size, Merkle root and last hash.

use std::path::{Path, PathBuf};

use clap::Args;
use conclave_audit::{Checkpoint, Hash, Head, export::Line};
use conclave_inspect::audit::ExportStream;
use serde_json::json;

use super::{
    follow,
    history::{HistoryReader, for_each_line, open},
};
use crate::{
    app::App,
    error::CliError,
    files::{AtomicFile, SECRET},
    output::lines,
};

#[derive(Debug, Args)]
pub(crate) struct ExportArgs {
    /// The file to write, with mode 600 because entries name keys, principals and addresses.
    #[arg(long, value_name = "FILE", required_unless_present = "follow")]
    out: Option<PathBuf>,
    /// Export only the entries after this earlier export. By default, the export has all entries
    /// that the nodes keep.
    #[arg(long, value_name = "FILE")]
    after: Option<PathBuf>,
    /// Keep exporting new entries, until Ctrl-C. Continues the file of --out, or writes to standard
    /// output.
    #[arg(long)]
    follow: bool,
}

pub(super) async fn run(app: &App, args: &ExportArgs) -> Result<(), CliError> {
    let read_earlier = || {
        let mut history = HistoryReader::partial(app)?;
        history.read_files(args.after.as_slice(), |_, _| {})?;
        Ok::<_, CliError>(history)
    };
    let resolved = |path: &Option<PathBuf>| path.as_ref()?.canonicalize().ok();
    if resolved(&args.out).is_some_and(|out| Some(out) == resolved(&args.after)) {
        return Err(CliError::Usage("--out would replace the export of --after".to_owned()));
    }
    match (&args.out, args.follow) {
        (Some(out), false) if args.after.is_none() => export(app, None, out).await,
        (Some(out), false) => {
            export(app, Some(&read_earlier()?.verifier.finish_with_any_key()?.end), out).await
        }
        (out, _) => {
            let closed = app.terminal_closed()?;
            let earlier = read_earlier()?;
            tokio::select! {
                ended = follow::run(app, earlier, out.as_deref()) => ended,
                () = closed => Err(CliError::NotDone("the terminal has closed".to_owned())),
            }
        }
    }
}

async fn export(app: &App, start: Option<&Head>, path: &Path) -> Result<(), CliError> {
    let client = app.client()?;
    let (header, mut stream) =
        app.wait("exporting", ExportStream::begin(&client, start, false)).await?;
    let first = header.start.size;
    // The file may be the only copy of archived entries.
    if first > 0 && path.metadata().is_ok_and(|found| found.is_file() && found.len() > 0) {
        return Err(CliError::Usage(format!(
            "{} exists, and the new export lacks the entries before {first}; name a new file",
            path.display()
        )));
    }
    let mut replaced_end = last_entry_hash(path)?;
    let mut file = AtomicFile::create(path, SECRET)?;
    file.write(&Line::Header(header.clone()).encode())?;

    let progress = app.spinner("exporting");
    let mut size = first;
    let note = loop {
        let line = stream.next().await?;
        let line = line.ok_or(CliError::Protocol("the export ends without a checkpoint"))?;
        file.write(&line.encode())?;
        match line {
            Line::Checkpoint(note) => break note,
            Line::Entry(entry) if Some(entry.hash) == replaced_end => replaced_end = None,
            _ => {}
        }
        size += 1;
        progress.set_message(format!("exporting: {} entries", size - first));
    };
    progress.finish_and_clear();
    if replaced_end.is_some() {
        let path = path.display();
        return Err(CliError::Usage(format!(
            "{path} exists, and is an export of another history; name a new file"
        )));
    }
    file.commit()?;

    // The verifier key comes from the export itself, so the checkpoint is only a claim. `audit
    // verify` checks the claim with an independent copy of the key.
    let claimed = Checkpoint::verify(&note, &header.audit_key).ok();
    let expect = claimed.map(|point| format!("{}:{}", point.size, hex::encode(point.root)));
    let origin = header.audit_key.name();
    if app.audit_key().is_ok_and(|given| given.to_string() != header.audit_key.to_string()) {
        app.print_warning(
            "warning: the log has another audit key than the given key; check the export with `conclave audit verify`",
        );
    }
    let json =
        json!({ "out": path, "origin": origin, "first": first, "size": size, "expect": expect });
    app.show(&json, |out| {
        let (entries, earlier) = match first {
            0 => (size.to_string(), ""),
            _ => (format!("{}, from entry {first} on", size - first), "EARLIER-EXPORTS… "),
        };
        let file = path.display().to_string();
        let text =
            lines([("file", file.clone()), ("log", origin.to_owned()), ("entries", entries)]);
        writeln!(out, "{text}Next: conclave audit verify --in {earlier}{file}")
    })
}

/// The chain hash at the end of an existing export.
fn last_entry_hash(path: &Path) -> Result<Option<Hash>, CliError> {
    let mut last = None;
    if path.is_file() {
        for_each_line(path, open(path)?, |line| {
            if let Ok(Line::Entry(entry)) = Line::parse(line) {
                last = Some(entry.hash);
            }
            Ok(())
        })?;
    }
    Ok(last)
}
