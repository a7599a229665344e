//! `conclave backup import-keys`: adds the key material of other histories to the running domain, or
//! revives chosen keys.
//!
//! The command compares the repository with a new snapshot of the domain, on this machine. It sends only
//! the missing keys, encrypted under the domain's own key, and the shares sign each request.

use std::path::PathBuf;

use clap::Args;
use conclave_backup::{BackupError, Location, Repository};
use conclave_client::Client;
use conclave_crypto::sha256;
use conclave_history::{
    ImportPlan, JournalSummary, NamedKey, Selection, open_backup, select_signers,
};
use conclave_kms::journal::entry_key;
use conclave_proto::record::{JournalEntry, StagedKeys};
use conclave_proto::seal::ImportSavedKeys;
use conclave_proto::v1::{ImportKeysRequest, ImportKeysResponse};
use conclave_seal::approval::{self, Action, VALID_MS_DEFAULT};
use conclave_seal::operator_share::OperatorShare;
use conclave_server::recovery::{self, RecoveryInput};
use prost::Message;
use serde_json::json;

use super::{create::RemoteSource, summary::require_domain};
use crate::{
    app::App,
    commands::{
        operator::shares::read_or_prompt,
        recover::{self, journal_flags::open_own_repository, saved_keys},
    },
    error::CliError,
    output::printable,
    time::now_ms,
};

/// A request ends after the key that reaches this size, so that it takes about a second.
const REQUEST_BYTES: usize = 64 << 10;

#[derive(Debug, Args)]
pub(crate) struct ImportKeysArgs {
    /// A directory, or s3://BUCKET/PREFIX.
    location: Location,
    /// A file with an operator share; repeat for k present shares. If they are newer than the saved keys,
    /// add k shares of that time. By default, the command prompts. The shares stay on this machine.
    #[arg(long = "share-file", value_name = "FILE")]
    share_files: Vec<PathBuf>,
    /// Add only the key with this id or ARN, and revive it if it was destroyed; repeat for several keys.
    #[arg(long = "key", value_name = "KEY_ID", value_parser = parse_key_id)]
    keys: Vec<NamedKey>,
    /// Add only the keys of the account with this name or number, and revive its destroyed keys.
    /// An erased key comes back only with --key.
    #[arg(long, value_name = "ACCOUNT", conflicts_with = "keys")]
    account: Option<String>,
    /// List the keys that would be added, and stop.
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
    /// Confirm without a prompt.
    #[arg(long)]
    yes: bool,
}

impl ImportKeysArgs {
    /// `None` for an import of everything.
    fn selection(&self) -> Option<Selection> {
        let keys = (!self.keys.is_empty()).then(|| Selection::Keys(self.keys.clone()));
        keys.or_else(|| self.account.clone().map(Selection::Account))
    }

    /// A line for each named key that exists, and gains nothing.
    fn describe_existing(&self, summary: &JournalSummary) -> String {
        let listed = summary.keys.iter().map(|it| &it.key_id).chain(&summary.not_found);
        let listed = Vec::from_iter(listed.chain(summary.skipped.iter().map(|it| &it.key_id)));
        let ids = self.keys.iter().map(|key| key.id.to_string());
        ids.filter(|id| !listed.contains(&id)).fold(String::new(), |text, id| {
            text + &format!("The key {id} exists. If it is pending deletion, run `conclave key cancel-deletion`.\n")
        })
    }

    /// Fails if the plan has found a cause why keys may be missing.
    fn check_complete(&self, summary: &JournalSummary, has_skipped: bool) -> Result<(), CliError> {
        match summary.problems.is_empty()
            && summary.listing_error.is_none()
            && !has_skipped
            && (self.keys.is_empty() || summary.not_found.is_empty())
        {
            true => Ok(()),
            false => Err(CliError::NotDone(
                "some saved keys may still be missing; the output names the causes".to_owned(),
            )),
        }
    }
}

fn parse_key_id(text: &str) -> Result<NamedKey, &'static str> {
    NamedKey::parse(text).ok_or(
        "give the id or the ARN of the key, because a destroyed key has no alias; `conclave audit list --action DestroyKey` shows the ARNs",
    )
}

pub(super) async fn run(app: &App, args: &ImportKeysArgs) -> Result<(), CliError> {
    let client = app.client_without_request_id()?;
    let domain = require_domain(app)?;
    let shares = read_or_prompt(app, &args.share_files)?;
    let scratch = tempfile::tempdir().map_err(BackupError::Scratch)?;
    let copies = Repository::open_or_create(&Location::Folder(scratch.path().join("live")))?;
    let nodes = RemoteSource::new(client.clone());
    let (signed, copy) =
        app.wait("reading the domain", copies.fetch_snapshot(&nodes, domain)).await?;
    open_backup(&signed, &copy.keys, &shares)?;
    let repository = open_own_repository(&args.location, signed.unauthenticated().domain).await?;
    let live =
        RecoveryInput::Snapshot { file: copy.snapshot(), audit: copy.audit_dir().to_owned() };
    let selection = args.selection();
    let found = recovery::read_keys_to_import(&live, &repository, &shares, selection.as_ref());
    let ImportPlan { staged, summary } = app.wait("reading the repository", found).await?;

    let report = saved_keys::describe_import(&summary) + &args.describe_existing(&summary);
    let mut json = json!({ "journal": saved_keys::to_json(&summary) });
    if args.dry_run {
        app.show(&json, |out| write!(out, "{report}"))?;
        // Programs rely on the exit code 0 of a dry run without a selection.
        return selection
            .map_or(Ok(()), |_| args.check_complete(&summary, !summary.skipped.is_empty()));
    }
    let asks = !args.yes && !staged.keys.is_empty();
    app.show_for_review(&report, asks)?;
    if asks {
        recover::confirm(&recovery::inspect(&live).await?.domain)?;
    }
    let signers = select_signers(&copy.keys, &shares)?;
    let done = app.wait("adding the keys", send_all(&client, staged, &signers)).await?;
    json["restored_keys"] = json!(done.restored_keys);
    json["restored_stored_keys"] = json!(done.restored_stored_keys);
    json["skipped_keys"] = json!(done.skipped_keys);
    json["lost_aliases"] = json!(done.lost_aliases);
    app.show(&json, |out| {
        writeln!(
            out,
            "Keys created or extended: {}; stored keys: {}.",
            done.restored_keys, done.restored_stored_keys
        )?;
        for alias in &done.lost_aliases {
            writeln!(
                out,
                "This alias is taken, so its key came back without it: {}",
                printable(alias)
            )?;
        }
        done.skipped_keys.iter().try_for_each(|key| writeln!(out, "Skipped: {}", printable(key)))
    })?;
    args.check_complete(&summary, !done.skipped_keys.is_empty())
}

/// Sends the keys, and then tells the domain which objects it has now.
async fn send_all(
    client: &Client,
    mut staged: StagedKeys,
    signers: &[OperatorShare],
) -> Result<ImportKeysResponse, CliError> {
    let objects = std::mem::take(&mut staged.objects);
    let mut total = ImportKeysResponse::default();
    for keys in split_into_requests(std::mem::take(&mut staged.keys)) {
        let done = send(client, &StagedKeys { keys, ..staged.clone() }, signers).await?;
        total.restored_keys += done.restored_keys;
        total.restored_stored_keys += done.restored_stored_keys;
        total.skipped_keys.extend(done.skipped_keys);
        total.lost_aliases.extend(done.lost_aliases);
    }
    if total.skipped_keys.is_empty() && !objects.is_empty() {
        send(client, &StagedKeys { objects, ..staged }, signers).await?;
    }
    Ok(total)
}

async fn send(
    client: &Client,
    staged: &StagedKeys,
    signers: &[OperatorShare],
) -> Result<ImportKeysResponse, CliError> {
    let keys = staged.encode_to_vec();
    let action =
        Action::ImportSavedKeys(ImportSavedKeys { keys_sha256: sha256(&[&keys]).to_vec() });
    let approvals = signers
        .iter()
        .map(|share| approval::sign(&action, share, now_ms(), VALID_MS_DEFAULT))
        .collect();
    Ok(client.import_saved_keys(ImportKeysRequest { keys, approvals }).await?.value)
}

/// Takes the entries oldest first, and keeps that order within a request. The newest states are sent
/// first, because they create the keys. Stored keys need their parents, and so come last.
fn split_into_requests(mut entries: Vec<JournalEntry>) -> Vec<Vec<JournalEntry>> {
    entries.sort_by_key(|entry| entry_key(entry).is_some());
    let mut requests = Vec::new();
    while !entries.is_empty() {
        let mut bytes = 0;
        let first = entries.iter().rposition(|entry| {
            bytes += entry.encoded_len();
            bytes >= REQUEST_BYTES
        });
        requests.push(entries.split_off(first.unwrap_or(0)));
    }
    requests
}
