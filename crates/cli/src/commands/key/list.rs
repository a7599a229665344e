//! `conclave key list`: pages of ListKeys, or of SearchKeys for an order or a filter.

use std::io::{self, ErrorKind, Write};

use clap::Args;
use conclave_analysis::Copies;
use conclave_analysis::inventory::with_stored_keys;
use conclave_analysis::key_query::{KeyQuery, describe_omissions};
use conclave_client::Client;
use conclave_inspect::{KeyPages, calls::describe_keys, first_items};
use conclave_kms::Action;
use conclave_proto::v1::{FoundKey, KeyListEntry, KeyMetadata, ListKeysRequest, ListKeysResponse};
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Value, json};

use super::search::{SearchArgs, read_pages};
use crate::commands::scope::Scope;
use crate::{
    app::{App, progress::Progress},
    error::CliError,
    output::{
        Format, TABLE_ROWS_MAX, WithList, or_dash, printable, stdout_for_json, table,
        write_long_table,
    },
    time::utc,
};

/// The largest page size that the service accepts.
const PAGE_MAX: i32 = 1000;
/// Each call waits for the commit of its audit entry, and concurrent calls share a commit.
const CONCURRENT_CALLS: usize = 16;
/// Stands for a value that the caller may not read.
const DENIED: &str = "AccessDenied";
const ID_COLUMNS: &[&str] = &["KEY ID", "ARN"];

#[derive(Debug, Args)]
pub(crate) struct ListArgs {
    /// The maximum number of keys; all keys by default.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    /// Show only ids and ARNs. Faster with many keys.
    #[arg(long)]
    ids_only: bool,
    #[command(flatten)]
    search: SearchArgs,
}

/// A key in the form of the output, which takes much less memory than its metadata.
#[derive(serde::Serialize)]
#[serde(untagged)]
enum ShownKey {
    Json(Box<RawValue>),
    Row(Vec<String>),
}

impl ShownKey {
    fn of_ids(format: Format, key_id: &str, arn: &str) -> Self {
        match format {
            Format::Json => Self::of_json(&json!({ "key_id": key_id, "arn": arn })),
            Format::Table => Self::Row(vec![key_id.to_owned(), arn.to_owned()]),
        }
    }

    fn of_json(json: &Value) -> Self {
        Self::Json(to_raw_value(json).expect("a value is valid JSON"))
    }

    fn into_row(self) -> Option<Vec<String>> {
        match self {
            Self::Row(row) => Some(row),
            Self::Json(_) => None,
        }
    }
}

pub(super) async fn run(app: &App, client: &Client, args: &ListArgs) -> Result<(), CliError> {
    if let Some(query) = args.search.query() {
        return run_search(app, args, &query).await;
    }
    if args.ids_only {
        let (keys, read_index) = app.wait("listing", list_ids(client, args.limit)).await?;
        let keys =
            keys.into_iter().map(|it| ShownKey::of_ids(app.output(), &it.key_id, &it.key_arn));
        let json = json!({ "keys": [], "read_index": read_index });
        return show_keys(app, keys.collect(), json, ID_COLUMNS, "").await;
    }
    let client = app.client_without_request_id()?;
    let mut pages = KeyPages::new(&[Action::DescribeKey], count_max(args.limit));
    let first = app.wait("listing", pages.read_next(&client)).await?;
    let scope = Scope::of_records(app).await?.state_in_parts(app);
    match app.output() {
        Format::Table => print_table(app, &client, first, pages).await,
        Format::Json => {
            match stream_json(&client, first, pages, &scope, stdout_for_json()).await {
                // A reader such as `head` has read enough.
                Err(CliError::Stdout(error)) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
                result => result,
            }
        }
    }
}

async fn run_search(app: &App, args: &ListArgs, query: &KeyQuery) -> Result<(), CliError> {
    let client = app.client_without_request_id()?;
    let keep = |key: &FoundKey| match app.output() {
        format if args.ids_only => ShownKey::of_ids(format, &key.key_id, &key.key_arn),
        Format::Json => ShownKey::of_json(&found_json(key)),
        Format::Table => ShownKey::Row(found_row(key).into()),
    };
    let reading = read_pages(&client, query, count_max(args.limit), keep);
    let (keys, found) = app.wait("searching", reading).await?;
    for sentence in describe_omissions(&found) {
        app.print_warning(&sentence);
    }
    let json = json!({
        "keys": [],
        "total": found.total,
        "unsearched": found.unsearched,
        "aliases_hidden": found.aliases_hidden,
        "read_index": found.read_index,
    });
    if args.ids_only {
        return show_keys(app, keys, json, ID_COLUMNS, "").await;
    }
    let header = ["KEY ID", "ALIASES", "STATE", "CREATED", "LAST USE", "DESCRIPTION"];
    let footer = format!("{} of {} shown\n", keys.len(), found.total);
    show_keys(app, keys, json, &header, &footer).await
}

/// Prints the keys in the field `keys` of `json`, or as a table.
async fn show_keys(
    app: &App,
    keys: Vec<ShownKey>,
    json: Value,
    header: &[&str],
    footer: &str,
) -> Result<(), CliError> {
    let object = Scope::of_records(app).await?.state(app, json);
    if app.output() == Format::Json {
        return app.show(&WithList { object, field: "keys", items: &keys }, |_| Ok(()));
    }
    let rows: Vec<_> = keys.into_iter().filter_map(ShownKey::into_row).collect();
    app.show(&(), |out| {
        write_rows(out, header, &rows)?;
        write!(out, "{footer}")
    })
}

fn write_rows(out: &mut dyn Write, header: &[&str], rows: &[Vec<String>]) -> io::Result<()> {
    if rows.len() > TABLE_ROWS_MAX {
        return write_long_table(out, header, rows);
    }
    let mut text = table([], []);
    text.set_header(header);
    for row in rows {
        text.add_row(row.iter().map(|cell| printable(cell)));
    }
    writeln!(out, "{text}")
}

fn found_row(key: &FoundKey) -> [String; 6] {
    let [id, aliases, state, _, _, description] = to_row(&metadata_of(key));
    let created = key.key_metadata.as_ref().map(|it| utc(it.creation_date_ms));
    let last_use = match key.last_use_ms {
        Some(time_ms) => utc(time_ms),
        None if key.last_use_hidden => DENIED.to_owned(),
        None => "never".to_owned(),
    };
    [id, aliases, state, or_dash(&created.unwrap_or_default()), last_use, description]
}

fn found_json(key: &FoundKey) -> Value {
    let mut json = to_json(&metadata_of(key));
    json["created_ms"] = json!(key.key_metadata.as_ref().map(|it| it.creation_date_ms));
    json["last_use_ms"] = json!(key.last_use_ms);
    json["last_use_hidden"] = json!(key.last_use_hidden);
    json
}

fn metadata_of(key: &FoundKey) -> KeyMetadata {
    key.key_metadata.clone().unwrap_or_else(|| undescribed(&key.key_id, &key.key_arn))
}

/// The stand-in for a key that the caller may not describe.
fn undescribed(key_id: &str, arn: &str) -> KeyMetadata {
    KeyMetadata {
        key_id: key_id.to_owned(),
        arn: arn.to_owned(),
        key_state: DENIED.to_owned(),
        ..Default::default()
    }
}

fn count_max(limit: Option<u64>) -> usize {
    limit.and_then(|it| usize::try_from(it).ok()).unwrap_or(usize::MAX)
}

/// Prints each page at once. After a failure, the output is no complete JSON value.
async fn stream_json(
    client: &Client,
    mut next: Option<ListKeysResponse>,
    mut pages: KeyPages,
    scope: &str,
    mut out: impl Write,
) -> Result<(), CliError> {
    let mut text = r#"{"keys":["#.to_owned();
    let mut separator = "";
    let mut read_index = 0;
    while let Some(page) = next {
        read_index = page.read_index;
        for key in describe_all(client, page).await? {
            text += std::mem::replace(&mut separator, ",");
            text += &to_json(&key).to_string();
        }
        out.write_all(std::mem::take(&mut text).as_bytes()).map_err(CliError::Stdout)?;
        next = pages.read_next(client).await?;
    }
    writeln!(out, r#"{text}],"read_index":{read_index}{scope}}}"#).map_err(CliError::Stdout)
}

/// The columns depend on every key, so the table keeps its rows, and shows the progress.
async fn print_table(
    app: &App,
    client: &Client,
    mut next: Option<ListKeysResponse>,
    mut pages: KeyPages,
) -> Result<(), CliError> {
    const COPIES_COLUMN: usize = 3;
    const STORE_COLUMN: usize = 4;
    let mut rows: Vec<Vec<String>> = Vec::new();
    let mut has_stores = false;
    let mut has_copies = false;
    let mut progress = Progress::start();
    while let Some(page) = next {
        for key in describe_all(client, page).await? {
            has_copies |= Copies::of(&key).is_some_and(Copies::is_replicated);
            has_stores |= !key.key_store.is_empty();
            rows.push(to_row(&key).into());
        }
        progress.update(|| format!("described {} keys", rows.len()));
        next = pages.read_next(client).await?;
    }
    drop(progress);
    let mut header = vec!["KEY ID", "ALIASES", "STATE", "COPIES", "KEY STORE", "DESCRIPTION"];
    for (column, is_needed) in [(STORE_COLUMN, has_stores), (COPIES_COLUMN, has_copies)] {
        if !is_needed {
            header.remove(column);
            for row in &mut rows {
                row.remove(column);
            }
        }
    }
    app.show(&(), |out| write_rows(out, &header, &rows))
}

/// Returns the keys of all pages, and the Raft log index at which the last page was read.
pub(super) async fn list_ids(
    client: &Client,
    limit: Option<u64>,
) -> Result<(Vec<KeyListEntry>, u64), CliError> {
    let keys_max = count_max(limit);
    let page_size = i32::try_from(keys_max).unwrap_or(PAGE_MAX).min(PAGE_MAX);
    let request = ListKeysRequest { limit: Some(page_size), ..Default::default() };
    let keys = first_items(client, request, keys_max).await?;
    Ok((keys.items, keys.read_index))
}

/// Only the page of an older node needs further calls.
async fn describe_all(
    client: &Client,
    page: ListKeysResponse,
) -> Result<Vec<KeyMetadata>, CliError> {
    let if_denied: Vec<_> =
        page.keys.iter().map(|key| undescribed(&key.key_id, &key.key_arn)).collect();
    if page.details.is_empty() {
        return Ok(describe_keys(client, if_denied, CONCURRENT_CALLS).await?);
    }
    let keys = page.details.into_iter().zip(if_denied);
    Ok(keys.map(|(details, stand_in)| details.key_metadata.unwrap_or(stand_in)).collect())
}

fn to_row(key: &KeyMetadata) -> [String; 6] {
    let copies = or_dash(&Copies::of(key).map(Copies::summary).unwrap_or_default());
    let aliases = or_dash(&key.aliases.join(", "));
    [
        key.key_id.clone(),
        aliases,
        with_stored_keys(&key.key_state, key.stored_key_count),
        copies,
        or_dash(&key.key_store),
        or_dash(&key.description),
    ]
}

fn to_json(key: &KeyMetadata) -> Value {
    json!({
        "key_id": key.key_id,
        "arn": key.arn,
        "aliases": key.aliases,
        "state": key.key_state,
        "stored_keys": key.stored_key_count,
        "origin": Some(&key.origin).filter(|origin| !origin.is_empty()),
        "key_store": Some(&key.key_store).filter(|name| !name.is_empty()),
        "description": key.description,
        "multi_region": Copies::of(key).map(Copies::to_json),
    })
}
