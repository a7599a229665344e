//! `conclave audit usage`, `audit unused` and `audit unusual`.

use std::{path::PathBuf, time::SystemTime};

use clap::{Args, builder::NonEmptyStringValueParser};
use conclave_analysis::key_scope::KeyScope;
use conclave_analysis::text::date;
use conclave_analysis::unused::{TooYoung, UnusedItem, find_unused};
use conclave_analysis::usage::{
    Coverage, Usage, UsageFilter, UsageRow, baseline_start_ms, unusual_use, unusual_use_metrics,
};
use conclave_input::time::DAY_MS;
use conclave_inspect::audit::{AuditSource, read_key_scope, read_usage};
use conclave_proto::v1::ListAuditRequest;
use serde_json::json;

use super::{
    keys::{read_keys, read_model},
    print::CsvArg,
};
use crate::commands::scope::Scope;
use crate::{
    app::{App, progress::Progress},
    commands::status::current_status,
    error::CliError,
    files::{PUBLIC, write_output},
    key_arg::OptionalKeyArg,
    output::WithList,
    time::{PastTime, now_ms},
};

#[derive(Debug, Args)]
pub(crate) struct UsageArgs {
    #[command(flatten)]
    key: OptionalKeyArg,
    /// Only the requests of this principal.
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    principal: Option<String>,
    /// The first day, in UTC: 2026-03-01, or 7d ago.
    #[arg(long, value_name = "TIME", default_value = "30d")]
    since: PastTime,
    /// The last day, which counts in full.
    #[arg(long, value_name = "TIME")]
    until: Option<PastTime>,
    #[command(flatten)]
    format: CsvArg,
}

#[derive(Debug, Args)]
pub(crate) struct UnusedArgs {
    /// The start of the period without a use: 2026-03-01, or 30d ago.
    #[arg(long, value_name = "TIME", default_value = "90d")]
    since: PastTime,
    #[command(flatten)]
    format: CsvArg,
}

#[derive(Debug, Args)]
pub(crate) struct UnusualArgs {
    /// The first day to judge, in UTC: 2026-03-01, or 7d ago.
    #[arg(long, value_name = "TIME", default_value = "1d")]
    since: PastTime,
    /// Also write Prometheus metrics to this file, for a textfile collector.
    #[arg(long, value_name = "FILE")]
    metrics_file: Option<PathBuf>,
    #[command(flatten)]
    format: CsvArg,
}

pub(crate) async fn usage(app: &App, args: UsageArgs) -> Result<(), CliError> {
    args.format.check(app)?;
    let since_ms = args.since.checked_ms("--since")? / DAY_MS * DAY_MS;
    let until_ms = args.until.map(|until| (until.ms(SystemTime::now()) / DAY_MS + 1) * DAY_MS - 1);
    if until_ms.is_some_and(|until_ms| until_ms < since_ms) {
        return Err(CliError::Usage(format!(
            "--until is before --since ({}); give an earlier --since",
            date(since_ms)
        )));
    }
    let client = app.client_without_request_id()?;
    let source = app.audit_source(&client).await?;
    let principal = args.principal.clone().unwrap_or_default();
    let mut request = ListAuditRequest {
        principal,
        since_ms,
        until_ms: until_ms.unwrap_or(0),
        ..Default::default()
    };
    let mut scope = KeyScope::default();
    if let Some(key) = args.key.name() {
        scope = app.wait("looking up the key", read_key_scope(&source, &key)).await?;
        scope.limit(&mut request);
    }
    let (usage, coverage) = read(&source, request).await?;
    let mut rows = usage.rows(&UsageFilter::default());
    // Drops the other key of a ReEncrypt. The request of an unknown principal names only an alias.
    rows.retain(|row| scope.keys.is_empty() || row.key.is_empty() || scope.includes(&row.key));
    let mut notes =
        [Vec::from_iter(scope.note), usage.notes(&rows), coverage.notes(since_ms)].concat();
    notes.extend(source.note());
    if rows.is_empty() && args.principal.is_some() {
        notes.push("No entry matches; check the name with `conclave principal list`.".to_owned());
    }
    let json = json!({ "since_ms": since_ms, "until_ms": until_ms, "rows": rows, "complete": coverage.is_complete(since_ms) });
    let json = Scope::of_log(app).await?.state(app, json);
    args.format.show(app, json, &UsageRow::to_table(&rows).with_notes(&notes))
}

pub(crate) async fn unused(app: &App, args: &UnusedArgs) -> Result<(), CliError> {
    args.format.check(app)?;
    let since_ms = args.since.checked_ms("--since")?;
    let client = app.client_without_request_id()?;
    let source = app.audit_source(&client).await?;
    let mut model = read_model(app, &client).await?;
    let (inventory, _) = read_keys(app, &client, Some(&mut model)).await?;
    let (usage, coverage) =
        read(&source, ListAuditRequest { since_ms, ..Default::default() }).await?;
    let items = find_unused(&model, &inventory, &usage, since_ms);
    let gaps = [coverage.notes(since_ms), inventory.notes()].concat();
    let young = TooYoung::count(&model, &inventory, since_ms);
    let json = json!({ "since_ms": since_ms, "unused": [], "too_young": young, "complete": gaps.is_empty() });
    let object = Scope::of_records(app).await?.state(app, json);
    args.format.show_list(
        app,
        WithList { object, field: "unused", items: &items },
        &UnusedItem::to_table(&items, young).with_notes(&gaps).with_notes(source.note().as_slice()),
    )
}

pub(crate) async fn unusual(app: &App, args: &UnusualArgs) -> Result<(), CliError> {
    args.format.check(app)?;
    let since_ms = args.since.checked_ms("--since")?;
    let (began_ms, start_ms) = (now_ms(), baseline_start_ms(since_ms));
    let client = app.client_without_request_id()?;
    let source = app.audit_source(&client).await?;
    let (usage, coverage) =
        read(&source, ListAuditRequest { since_ms: start_ms, ..Default::default() }).await?;
    let unusual = unusual_use(&usage, since_ms, began_ms);
    if let Some(path) = &args.metrics_file {
        let domain = current_status(app, &client).await?.domain;
        write_output(
            Some(path),
            unusual_use_metrics(&unusual, &domain, began_ms).as_bytes(),
            PUBLIC,
        )?;
    }
    let mut json = json!(unusual);
    json["complete"] = json!(coverage.is_complete(start_ms) && unusual.days_not_judged == 0);
    let json = Scope::of_log(app).await?.state(app, json);
    args.format.show(
        app,
        json,
        &unusual
            .to_table()
            .with_notes(&coverage.notes(start_ms))
            .with_notes(source.note().as_slice()),
    )
}

async fn read(
    source: &AuditSource,
    request: ListAuditRequest,
) -> Result<(Usage, Coverage), CliError> {
    let mut progress = Progress::start();
    Ok(read_usage(source, request, |state| progress.update(|| state.to_string())).await?)
}
