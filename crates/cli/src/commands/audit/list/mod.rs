//! `conclave audit list`: searches the audit log.

mod entry;
mod printer;
mod selection;

use std::io::{self, BufWriter, Write};

use clap::{Args, ValueEnum};
use conclave_inspect::audit::{read_key_scope, warn_of_lost_entries};
use conclave_proto::v1::{AuditHeadRequest, ListAuditRequest};

pub(super) use self::entry::outcome;
use self::{
    printer::Printer,
    selection::{SelectedEntries, Selection},
};
use super::filters::{AuditTime, Period, TextFilters};
use crate::commands::scope::Scope;
use crate::{
    app::App,
    error::CliError,
    key_arg::OptionalKeyArg,
    output::{Format, stdout_for_json, stdout_for_text},
    time::now_ms,
};

#[derive(Debug, Args)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    key: OptionalKeyArg,
    #[command(flatten)]
    texts: TextFilters,
    /// Only entries with this outcome.
    #[arg(long, value_enum, ignore_case = true)]
    outcome: Option<OutcomeName>,
    /// Only requests for a temporary role, and entries of principals who held a temporary role.
    #[arg(long)]
    emergency: bool,
    /// Only requests that have raised an alert, or that a limit on uses has denied.
    #[arg(long)]
    alerts: bool,
    /// Only entries from this time on: 2026-03-01T12:00:00Z, 2026-03-01, or 15m, 2h, 7d ago.
    #[arg(long, value_name = "TIME")]
    since: Option<AuditTime>,
    /// Only entries up to this time, written as for --since. A date means the start of the day.
    #[arg(long, value_name = "TIME")]
    until: Option<AuditTime>,
    /// The maximum number of entries.
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u64).range(1..))]
    limit: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum OutcomeName {
    Success,
    Denied,
    Refused,
}

impl OutcomeName {
    fn name(self) -> &'static str {
        match self {
            Self::Success => "success",
            Self::Denied => "denied",
            Self::Refused => "refused",
        }
    }
}

pub(super) async fn run(app: &App, args: ListArgs) -> Result<(), CliError> {
    let period = Period::new(args.since, args.until, now_ms())?;
    let mut request = ListAuditRequest {
        limit: args.limit,
        principal: args.texts.principal.clone().unwrap_or_default(),
        action: args.texts.action.clone().unwrap_or_default(),
        resource: args.texts.resource.clone().unwrap_or_default(),
        request_id: app.request_id_filter(),
        outcome: args.outcome.map(|outcome| outcome.name().to_owned()).unwrap_or_default(),
        since_ms: period.since_ms.unwrap_or_default(),
        until_ms: period.until_ms.unwrap_or_default(),
        emergency: args.emergency,
        alerts: args.alerts,
        ..Default::default()
    };
    // `--request-id` is a search filter here, so the calls get random ids.
    let client = app.client_without_request_id()?;
    let source = app.audit_source(&client).await?;
    let mut alias_note = None;
    if let Some(key) = args.key.name() {
        let scope = app.wait("looking up the key", read_key_scope(&source, &key)).await?;
        scope.limit(&mut request);
        alias_note = scope.note;
    }
    let mut printer = Printer::new(app.output());
    let finding = Selection::find(&source, &request, |item| printer.measure(item));
    let selection = app.wait("reading the log", finding).await?;
    let truncated = selection.is_truncated;
    let mut warnings = args.texts.warnings(selection.count == 0);
    warnings.extend(period.warnings(selection.count == 0));
    warnings.extend(alias_note);
    let scope = Scope::of_log(app).await?;
    if !truncated {
        let lost = warn_of_lost_entries(&source, &request, selection.count == 0);
        warnings.extend(app.wait("asking", lost).await?);
        let first = app.wait("asking", client.head(AuditHeadRequest::default())).await?.value.first;
        warnings.extend((first > 0 && !source.covers_archive()).then(|| {
            let advice = match scope.is_account() {
                true => "add --audit-archive nodes",
                false => "give --audit-archive, or read the exports",
            };
            format!(
                "the entries before {first} are archived or were given up in a recovery, and were not searched; {advice}"
            )
        }));
    } else {
        warnings.extend(source.gaps().into_iter().map(|(_, gap)| gap));
    }
    warnings.extend(source.archive.as_ref().and_then(|archive| archive.describe_hidden()));
    let printer = printer.with_scope(scope.state_in_parts(app));
    let entries = selection.into_entries(&source, request).await?;
    let out: Box<dyn Write + Send> = match app.output() {
        Format::Table => Box::new(stdout_for_text()),
        Format::Json => stdout_for_json(),
    };
    match print(BufWriter::new(out), printer, entries, truncated, &warnings).await {
        // A reader such as `head` has read enough.
        Err(CliError::Stdout(error)) if error.kind() == io::ErrorKind::BrokenPipe => {}
        printed => printed?,
    }
    for warning in &warnings {
        app.print_warning(&format!("warning: {warning}"));
    }
    if truncated && app.output() == Format::Table {
        app.print_note(&format!(
            "More entries match; showing the newest {}. Raise --limit, or go back with --until.",
            args.limit
        ));
    }
    Ok(())
}

async fn print(
    mut out: impl Write,
    mut printer: Printer,
    mut entries: SelectedEntries,
    truncated: bool,
    warnings: &[String],
) -> Result<(), CliError> {
    printer.begin(&mut out).map_err(CliError::Stdout)?;
    while let Some(item) = entries.next().await? {
        printer.entry(&mut out, &item).map_err(CliError::Stdout)?;
    }
    printer.end(&mut out, truncated, warnings).map_err(CliError::Stdout)
}
