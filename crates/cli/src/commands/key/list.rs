//! `conclave key list`. As in AWS KMS, ListKeys returns only ids, so the details of each key need
//! a DescribeKey call. An order or a filter uses SearchKeys instead.

use std::io::{ErrorKind, Write};

use clap::Args;
use conclave_analysis::Copies;
use conclave_analysis::inventory::with_stored_keys;
use conclave_analysis::key_query::{KeyQuery, describe_omissions};
use conclave_client::Client;
use conclave_inspect::{calls::describe_keys, first_items};
use conclave_proto::v1::{FoundKey, KeyListEntry, KeyMetadata, ListKeysRequest};
use serde_json::{Value, json};

use super::search::{SearchArgs, read_pages};
use crate::commands::scope::Scope;
use crate::{
    app::{App, progress::Progress},
    error::CliError,
    output::{Format, or_dash, stdout_for_json, table},
    time::utc,
};

/// The largest page size that the service accepts.
const PAGE_MAX: i32 = 1000;
/// Each call waits for the commit of its audit entry, and concurrent calls share a commit.
const CONCURRENT_CALLS: usize = 16;
/// Stands for a value that the caller may not read.
const DENIED: &str = "AccessDenied";

#[derive(Debug, Args)]
pub(crate) struct ListArgs {
    /// The maximum number of keys; all keys by default.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    /// Show only ids and ARNs. Saves one call and one audit entry per key.
    #[arg(long)]
    ids_only: bool,
    #[command(flatten)]
    search: SearchArgs,
}

pub(super) async fn run(app: &App, client: &Client, args: &ListArgs) -> Result<(), CliError> {
    if let Some(query) = args.search.query() {
        return run_search(app, args, &query).await;
    }
    let (keys, read_index) = app.wait("listing", list_ids(client, args.limit)).await?;
    if args.ids_only {
        let listed: Vec<Value> =
            keys.iter().map(|key| json!({ "key_id": key.key_id, "arn": key.key_arn })).collect();
        return Scope::of_records(app).await?.show(
            app,
            json!({ "keys": listed, "read_index": read_index }),
            |out| {
                let rows = keys.iter().map(|key| [key.key_id.clone(), key.key_arn.clone()]);
                writeln!(out, "{}", table(["KEY ID", "ARN"], rows))
            },
        );
    }
    let client = app.client_without_request_id()?;
    let scope = Scope::of_records(app).await?.state_in_parts(app);
    match app.output() {
        Format::Table => print_table(app, &client, &keys).await,
        Format::Json => {
            match stream_json(&client, &keys, read_index, &scope, stdout_for_json()).await {
                // A reader such as `head` has read enough.
                Err(CliError::Stdout(error)) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
                result => result,
            }
        }
    }
}

async fn run_search(app: &App, args: &ListArgs, query: &KeyQuery) -> Result<(), CliError> {
    let client = app.client_without_request_id()?;
    let found = app.wait("searching", read_pages(&client, query, count_max(args.limit))).await?;
    for sentence in describe_omissions(&found) {
        app.print_warning(&sentence);
    }
    let key_json = |key: &FoundKey| match args.ids_only {
        true => json!({ "key_id": key.key_id, "arn": key.key_arn }),
        false => found_json(key),
    };
    let json = json!({
        "keys": found.keys.iter().map(key_json).collect::<Value>(),
        "total": found.total,
        "unsearched": found.unsearched,
        "aliases_hidden": found.aliases_hidden,
        "read_index": found.read_index,
    });
    Scope::of_records(app).await?.show(app, json, |out| {
        if args.ids_only {
            let rows = found.keys.iter().map(|key| [key.key_id.clone(), key.key_arn.clone()]);
            return writeln!(out, "{}", table(["KEY ID", "ARN"], rows));
        }
        let header = ["KEY ID", "ALIASES", "STATE", "CREATED", "LAST USE", "DESCRIPTION"];
        writeln!(out, "{}", table(header, found.keys.iter().map(found_row)))?;
        writeln!(out, "{} of {} shown", found.keys.len(), found.total)
    })
}

fn found_row(key: &FoundKey) -> [String; 6] {
    let [id, aliases, state, _, description] = to_row(&metadata_of(key));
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
    keys: &[KeyListEntry],
    read_index: u64,
    scope: &str,
    mut out: impl Write,
) -> Result<(), CliError> {
    let mut text = r#"{"keys":["#.to_owned();
    let mut separator = "";
    for page in keys.chunks(PAGE_MAX as usize) {
        for key in describe_all(client, page).await? {
            text += std::mem::replace(&mut separator, ",");
            text += &to_json(&key).to_string();
        }
        out.write_all(std::mem::take(&mut text).as_bytes()).map_err(CliError::Stdout)?;
    }
    writeln!(out, r#"{text}],"read_index":{read_index}{scope}}}"#).map_err(CliError::Stdout)
}

/// The columns depend on every key, so the table keeps its rows, and shows the progress.
async fn print_table(app: &App, client: &Client, keys: &[KeyListEntry]) -> Result<(), CliError> {
    let (mut rows, mut has_copies) = (Vec::new(), false);
    let mut progress = Progress::start();
    for page in keys.chunks(PAGE_MAX as usize) {
        for key in describe_all(client, page).await? {
            has_copies |= Copies::of(&key).is_some_and(Copies::is_replicated);
            rows.push(to_row(&key));
        }
        progress.update(|| format!("described {} of {} keys", rows.len(), keys.len()));
    }
    drop(progress);
    let header = ["KEY ID", "ALIASES", "STATE", "COPIES", "DESCRIPTION"];
    let table = match has_copies {
        true => table(header, rows),
        false => table(without_copies(header), rows.into_iter().map(without_copies)),
    };
    app.show(&(), |out| writeln!(out, "{table}"))
}

fn without_copies<T>([id, aliases, state, _, description]: [T; 5]) -> [T; 4] {
    [id, aliases, state, description]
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

async fn describe_all(
    client: &Client,
    keys: &[KeyListEntry],
) -> Result<Vec<KeyMetadata>, CliError> {
    let if_denied = keys.iter().map(|key| undescribed(&key.key_id, &key.key_arn));
    Ok(describe_keys(client, if_denied.collect(), CONCURRENT_CALLS).await?)
}

fn to_row(key: &KeyMetadata) -> [String; 5] {
    let copies = or_dash(&Copies::of(key).map(Copies::summary).unwrap_or_default());
    let aliases = or_dash(&key.aliases.join(", "));
    [
        key.key_id.clone(),
        aliases,
        with_stored_keys(&key.key_state, key.stored_key_count),
        copies,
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
        "description": key.description,
        "multi_region": Copies::of(key).map(Copies::to_json),
    })
}
