//! `conclave audit status`, `gaps` and `events`: the commands around shipping to a SIEM.
//!
//! An *event* is an audit entry in the shape of a CloudTrail record.

use std::{
    io::{BufWriter, Write},
    path::PathBuf,
};

use clap::Args;
use conclave_archive::read::Archive;
use conclave_audit::export::DecryptedEntry;
use conclave_audit::{
    Hash, Origin,
    event::{EVENT_BYTES_LIMITS, EventSource, Shape, gaps::GapFinder},
    export::Line,
};
use conclave_inspect::audit::ExportStream;
use conclave_proto::{
    audit::AuditCursor,
    v1::{AuditHeadRequest, ExportAuditRequest, ListAuditRequest, StatusRequest, UnreadEntries},
};
use serde_json::{Value, json};

use super::history::{for_each_line, open};
use crate::{
    app::App,
    commands::scope::Scope,
    error::CliError,
    files::skipped,
    output::{lines, printable, stdout_for_json, table},
};

/// The number of gaps and of conflicts in the text output.
const SHOWN_MAX: usize = 20;

#[derive(Debug, Args)]
pub(crate) struct GapsArgs {
    /// Files with an event in each line, in any order. A syslog header may precede an event.
    #[arg(long = "in", value_name = "FILE", required = true, num_args = 1..)]
    files: Vec<PathBuf>,
    #[command(flatten)]
    range: IndexRange,
}

#[derive(Debug, Args)]
pub(crate) struct EventsArgs {
    #[command(flatten)]
    range: IndexRange,
    /// Shorten longer events, as a shipping target does. By default, events are whole.
    #[arg(long, value_name = "BYTES", value_parser = clap::value_parser!(u64).range(EVENT_BYTES_LIMITS))]
    event_bytes_max: Option<u64>,
    /// conclave, or cloudtrail: the names and types that detection rules for AWS KMS expect.
    #[arg(long, value_name = "SHAPE", default_value = Shape::default().name())]
    shape: Shape,
}

#[derive(Clone, Copy, Debug, Args)]
struct IndexRange {
    /// The index of the first entry.
    #[arg(long, value_name = "INDEX", default_value_t = 0)]
    from: u64,
    /// The index of the last entry.
    #[arg(long, value_name = "INDEX")]
    to: Option<u64>,
}

impl IndexRange {
    fn check(self) -> Result<Self, CliError> {
        match self.to.is_some_and(|to| to < self.from) {
            true => Err(CliError::Usage("--to must not be less than --from".to_owned())),
            false => Ok(self),
        }
    }
}

pub(super) async fn status(app: &App) -> Result<(), CliError> {
    let client = app.client()?;
    let head = app.wait("asking", client.head(AuditHeadRequest::default())).await?.value;
    let lag = |cursor: &AuditCursor| head.size.saturating_sub(cursor.next);
    let target_json = |cursor: &AuditCursor| {
        let settings = cursor.settings.as_ref();
        json!({
            "name": cursor.target,
            "acknowledged": cursor.next,
            "lag": lag(cursor),
            "kind": settings.map(|it| &it.kind),
            "confirms_storage": settings.map(|it| ["files", "archive"].contains(&it.kind.as_str())),
            "permits_archiving": settings.map(|it| it.permits_archiving),
        })
    };
    let targets: Value = head.shipped.iter().map(target_json).collect();
    let omits_targets = head.shipped.is_empty() && Scope::of_log(app).await?.is_account();
    let json = json!({
        "node": head.node,
        "size": head.size,
        "first": head.first,
        "targets": targets,
        "omits_targets": omits_targets,
    });
    app.show(&json, |out| {
        let counts = [("entries", head.size.to_string()), ("archived", head.first.to_string())];
        write!(out, "{}", lines(counts))?;
        if omits_targets {
            return writeln!(out, "Only the first account sees where the log is shipped.");
        }
        if head.shipped.is_empty() {
            return writeln!(out, "No shipping target is configured.");
        }
        let row = |it: &AuditCursor| [it.target.clone(), it.next.to_string(), lag(it).to_string()];
        writeln!(
            out,
            "{}",
            table(["TARGET", "ACKNOWLEDGED", "LAG"], head.shipped.iter().map(row))
        )?;
        for caveat in head.shipped.iter().filter_map(|cursor| caveat(cursor, &head.node)) {
            writeln!(out, "{}", printable(&caveat))?;
        }
        Ok(())
    })
}

/// Why the cursor of a target does not prove that the target has the events.
fn caveat(cursor: &AuditCursor, node: &str) -> Option<String> {
    let (target, settings) = (&cursor.target, cursor.settings.as_ref()?);
    let archiving = match settings.permits_archiving {
        true => "The target permits archiving.",
        false => "The target stops archiving until you set permits_archiving = true.",
    };
    match settings.kind.as_str() {
        "syslog" => Some(format!(
            "{target}: syslog cannot confirm that events are stored; check with `conclave audit gaps`. {archiving}"
        )),
        "archive" => Some(format!(
            "{target}: the archive gets a file for each 16 MiB of the log and each hour, so it always lags. `conclave doctor` tells whether it has stalled."
        )),
        "" => Some(format!(
            "{target}: not in the configuration of {node}. Add the target there, or give `conclave audit archive` the flag --forget-target {target}."
        )),
        _ => None,
    }
}

pub(super) fn gaps(app: &App, args: &GapsArgs) -> Result<(), CliError> {
    let IndexRange { from, to } = args.range.check()?;
    let mut finder = GapFinder::default();
    for path in &args.files {
        let lines_before = finder.event_lines();
        for_each_line(path, open(path)?, |line| {
            finder.push_line(&String::from_utf8_lossy(line));
            Ok(())
        })?;
        if finder.event_lines() == lines_before {
            skipped::warn(&format!("{} has no event", path.display()));
        }
    }
    // Files without any event must not pass.
    let report = finder.finish(from..to.unwrap_or(from).saturating_add(1));
    let missing: Vec<_> = report.missing.iter().map(|gap| (gap.start, gap.end - 1)).collect();
    let json = json!({
        "events": report.events,
        "last": report.end.checked_sub(1),
        "duplicates": report.duplicates,
        "unreadable": report.unreadable,
        "missing": missing.iter().map(|(from, to)| json!({ "from": from, "to": to })).collect::<Value>(),
        "conflicts": report.conflicts,
    });
    app.show(&json, |out| {
        let counts = [
            ("events", report.events.to_string()),
            ("duplicates", report.duplicates.to_string()),
            ("unreadable", report.unreadable.to_string()),
        ];
        write!(out, "{}", lines(counts))?;
        let shape = match report.shape {
            Shape::Conclave => String::new(),
            shape @ Shape::CloudTrail => format!(" --shape {}", shape.name()),
        };
        for (from, to) in missing.iter().take(SHOWN_MAX) {
            writeln!(out, "MISSING: conclave audit events --from {from} --to {to}{shape}")?;
        }
        for index in report.conflicts.iter().take(SHOWN_MAX) {
            writeln!(out, "CONFLICT: the events around entry {index} are from two histories")?;
        }
        if missing.is_empty() && report.conflicts.is_empty() {
            writeln!(out, "No gap from entry {from} to entry {}.", report.end.saturating_sub(1))?;
        }
        Ok(())
    })?;
    match (missing.len(), report.conflicts.len()) {
        (0, 0) => Ok(()),
        (gaps, conflicts) => Err(CliError::Unproven(format!(
            "the events are not one complete log (gaps: {gaps}, conflicts: {conflicts})"
        ))),
    }
}

pub(super) async fn events(app: &App, args: &EventsArgs) -> Result<(), CliError> {
    let range = args.range.check()?;
    let bytes_max = args.event_bytes_max.map_or(usize::MAX, |bytes| bytes as usize);
    let reader = app.client_without_request_id()?.only_open();
    let status = reader.status(StatusRequest { local_only: true }).await?.value;
    if !status.caller_account.is_empty() {
        let origin = Origin::new(&status.cluster, &status.domain)
            .map_err(|_| CliError::Protocol("the name of the domain is malformed"))?;
        let source = EventSource {
            origin: origin.as_str().to_owned(),
            account: status.caller_account,
            shape: args.shape,
        };
        return print_account_events(app, &source, range, bytes_max).await;
    }
    let log = app.audit_source(&app.client()?).await?;
    let request = ExportAuditRequest {
        first: if log.archive.is_some() { 0 } else { range.from },
        ..Default::default()
    };
    let (mut header, mut stream) = ExportStream::request(&log.client, request).await?;
    let source = EventSource {
        origin: header.origin.clone(),
        account: header.account.clone(),
        shape: args.shape,
    };
    let mut out = BufWriter::new(stdout_for_json());
    let mut next = range.from;
    if let Some(archive) = &log.archive {
        drop(stream);
        if next < header.first {
            let print = |entry: &_, before: &_| {
                writeln!(out, "{}", source.encode_within(entry, before, bytes_max))
            };
            next = print_archived(archive, range, print).await?;
        }
        if range.to.is_some_and(|to| to < next) {
            return out.flush().map_err(CliError::Stdout);
        }
        (header, stream) =
            ExportStream::request(&log.client, ExportAuditRequest { first: next, ..request })
                .await?;
    }
    if header.first != next {
        return Err(archived_before(header.first));
    }
    let mut previous_hash = Hash::try_from(header.previous_hash.as_slice())
        .map_err(|_| CliError::Protocol("the export's header is malformed"))?;
    while let Some(Line::Entry(entry)) = stream.next().await?
        && range.to.is_none_or(|to| entry.index <= to)
    {
        let event = source.encode_within(&entry, &previous_hash, bytes_max);
        writeln!(out, "{event}").map_err(CliError::Stdout)?;
        previous_hash = entry.hash;
        next = entry.index + 1;
    }
    out.flush().map_err(CliError::Stdout)?;
    if let Some(to) = range.to.filter(|to| *to >= next) {
        app.print_note(&format!("warning: --to {to}: the log ends before entry {next}"));
    }
    Ok(())
}

/// Gives `print` the archived entries of `range`, each with the hash before it. Returns the index
/// after the last file.
async fn print_archived(
    archive: &Archive,
    range: IndexRange,
    mut print: impl FnMut(&DecryptedEntry, &Hash) -> std::io::Result<()>,
) -> Result<u64, CliError> {
    let wanted = range.from..=range.to.unwrap_or(u64::MAX);
    let mut next = range.from;
    for link in archive.links(next..u64::MAX, 0).await? {
        if !wanted.contains(&next) {
            break;
        }
        if link.entries.start > next {
            return Err(archive.incomplete().into());
        }
        let mut printed = Ok(());
        let summary = archive.require_summary(&link).await?;
        let visited = archive.visit_entries(&summary, |before, entry| {
            if printed.is_ok() && wanted.contains(&entry.index) {
                printed = print(&entry, &before.hash);
            }
        });
        visited.await?;
        printed.map_err(CliError::Stdout)?;
        next = link.entries.end;
    }
    Ok(next)
}

/// A further account gets no export, so its events come from its listing, for which the node also
/// searches its archive.
async fn print_account_events(
    app: &App,
    source: &EventSource,
    range: IndexRange,
    bytes_max: usize,
) -> Result<(), CliError> {
    let request = ListAuditRequest {
        first: range.from,
        progress: true,
        archived: true,
        ..Default::default()
    };
    let mut stream = app.client()?.list_audit(request).await?.value;
    let mut out = BufWriter::new(stdout_for_json());
    let mut covers_from = range.from;
    // A node reads ahead, so it may name a gap before it has sent the entries up to there.
    let mut oldest_gap = None::<UnreadEntries>;
    let first_of = |gap: &UnreadEntries| gap.entries.unwrap_or_default().first;
    while let Some(listed) = stream.next().await? {
        if let Some(progress) = listed.progress {
            oldest_gap = oldest_gap.into_iter().chain(listed.unread).min_by_key(first_of);
            match progress.searched {
                Some(searched) if searched.end <= range.from => {
                    return Err(CliError::NotDone(format!(
                        "the log has only {} entries; after a restore, begin again at the first entry that it has undone",
                        searched.end
                    )));
                }
                Some(searched) if searched.first > range.from => {
                    return Err(archived_before(searched.first));
                }
                _ => continue,
            }
        }
        if range.to.is_some_and(|to| listed.index > to)
            || oldest_gap.as_ref().is_some_and(|gap| listed.index >= first_of(gap))
        {
            break;
        }
        let event = source.encode_listed(&listed, covers_from, bytes_max).ok_or_else(|| {
            CliError::NotDone(
                "the node is too old for an account's events; upgrade the cluster".to_owned(),
            )
        })?;
        writeln!(out, "{event}").map_err(CliError::Stdout)?;
        covers_from = listed.index + 1;
    }
    out.flush().map_err(CliError::Stdout)?;
    match oldest_gap.filter(|gap| range.to.is_none_or(|to| first_of(gap) <= to)) {
        Some(UnreadEntries { entries, description, .. }) => Err(CliError::NotDone(format!(
            "{}. Only if they are gone for good, go on with --from {}",
            printable(&description),
            entries.unwrap_or_default().end
        ))),
        None => Ok(()),
    }
}

fn archived_before(first: u64) -> CliError {
    CliError::NotDone(format!("the entries before {first} are archived; begin with --from {first}"))
}
