//! `conclave account suspend` and `resume`.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use conclave_inspect::all_pages;
use conclave_inspect::calls::{ACCESS_DENIED, except};
use conclave_proto::Feature;
use conclave_proto::v1::{ListAccountsRequest, ResumeAccountRequest, SuspendAccountRequest};
use serde::Serialize;
use serde_json::json;

use crate::app::App;
use crate::commands::status::require_feature;
use crate::error::CliError;
use crate::output::{printable, with_meta};

#[derive(Debug, Args)]
pub(crate) struct SuspendArgs {
    /// The name of the account.
    name: String,
    /// A text for the audit log, of at most 256 bytes. The account's auditors can read it later.
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
}

/// Who depends on a key, outside its account.
#[derive(Default, Serialize)]
struct Dependents {
    shared_with: BTreeSet<String>,
    is_seal: bool,
}

pub(super) async fn suspend(app: &App, args: SuspendArgs) -> Result<(), CliError> {
    let SuspendArgs { name, reason, yes } = args;
    require_feature(app, Feature::Suspensions).await?;
    let keys = fetch_dependents(app, &name).await?;
    app.show_for_review(&describe_dependents(keys.as_ref()), !yes)?;
    if !yes {
        app.confirm(&format!("Stop all credentials and keys of {name}?"))?;
    }
    let request = SuspendAccountRequest { name: name.clone(), reason: reason.unwrap_or_default() };
    let reply = app.wait("suspending", app.client()?.suspend_account(request)).await?;
    app.show(&with_meta(json!({ "name": name, "dependencies": keys }), &reply), |out| {
        writeln!(out, "{name} is suspended. To undo that: conclave account resume {name}")
    })
}

pub(super) async fn resume(app: &App, name: String) -> Result<(), CliError> {
    let request = ResumeAccountRequest { name: name.clone() };
    let reply = app.wait("resuming", app.client()?.resume_account(request)).await?;
    app.show(&with_meta(json!({ "name": name }), &reply), |out| {
        writeln!(
            out,
            "{name} is active. Its credentials and keys work, and its waiting periods go on."
        )
    })
}

/// By the ARN of the key. `None` for a caller who may not list accounts, but may still suspend one.
async fn fetch_dependents(
    app: &App,
    name: &str,
) -> Result<Option<BTreeMap<String, Dependents>>, CliError> {
    let client = app.client_without_request_id()?;
    let request = ListAccountsRequest { dependencies_of: name.to_owned(), ..Default::default() };
    let listed = app.wait("reading the account's keys", all_pages(&client, request)).await;
    let Some(pages) = except(ACCESS_DENIED, listed)? else { return Ok(None) };
    let mut keys: BTreeMap<String, Dependents> = BTreeMap::new();
    for found in pages.items.into_iter().flat_map(|page| page.dependencies) {
        let key = keys.entry(found.key_arn).or_default();
        key.is_seal |= found.is_seal;
        key.shared_with.extend(Some(found.shared_with).filter(|id| !id.is_empty()));
    }
    Ok(Some(keys))
}

fn describe_dependents(keys: Option<&BTreeMap<String, Dependents>>) -> String {
    let Some(keys) = keys else {
        return "Not listed: the keys that are shared or seal a node, for lack of conclave:ListAccounts.\n".to_owned();
    };
    if keys.is_empty() {
        return "No key of the account is shared, or was last used by the seal of a node.\n"
            .to_owned();
    }
    let mut text = "A suspension also stops the other users of these keys:\n".to_owned();
    for (arn, key) in keys {
        let mut uses: Vec<_> =
            key.shared_with.iter().map(|id| format!("shared with {id}")).collect();
        uses.extend(
            key.is_seal
                .then(|| "SEALS A NODE, which cannot open by itself after a restart".to_owned()),
        );
        text += &format!("  {}: {}\n", printable(arn), printable(&uses.join(", ")));
    }
    text + "A seal is recognized only if it was the last user of its key.\n"
}
