//! Resolves the name of a key for a question about the past.

use std::collections::BTreeMap;

use conclave_analysis::account::{CallerAccount, account_in};
use conclave_analysis::key_scope::KeyScope;
use conclave_audit::accounts::caller_account;
use conclave_audit::aliases::AliasHistory;
use conclave_client::Client;
use conclave_proto::Exception;
use conclave_proto::audit::Entry;
use conclave_proto::v1::{GetCallerIdentityRequest, GetKeyTombstoneRequest};

use super::search::collect_among;
use super::source::AuditSource;
use crate::calls::{ACCESS_DENIED, NOT_FOUND, describe_key, except, find_listed_alias, is_alias};
use crate::error::InspectError;

/// The keys that an id, an ARN or an alias stands for. The key or the alias may be gone.
pub async fn read_key_scope(source: &AuditSource, name: &str) -> Result<KeyScope, InspectError> {
    let client = &source.client;
    let (mut scope, not_found) = match key_resources(client, name.to_owned()).await {
        Ok((key, aliases)) => (KeyScope::of_key(key, aliases), None),
        Err(error) if error.name() == NOT_FOUND => (KeyScope::default(), Some(error)),
        Err(error) => return Err(error),
    };
    if is_alias(name) {
        let mut entries = BTreeMap::new();
        for request in KeyScope::searches(name) {
            entries.extend(collect_among(source, request, AliasHistory::ACTIONS).await?);
        }
        let mut entries = Vec::from_iter(entries.into_values());
        keep_account_of(client, name, &mut entries).await?;
        scope.add_former_keys(name, &entries);
    }
    not_found.filter(|_| scope.keys.is_empty()).map_or(Ok(scope), Err)
}

/// Drops the entries about equal aliases in other accounts. A bare `alias` is in the caller's account.
async fn keep_account_of(
    client: &Client,
    alias: &str,
    entries: &mut Vec<Entry>,
) -> Result<(), InspectError> {
    if entries.iter().all(|entry| caller_account(entry).is_none()) && account_in(alias).is_none() {
        return Ok(());
    }
    let account = match account_in(alias) {
        Some(account) => account.to_owned(),
        None => client.get_caller_identity(GetCallerIdentityRequest {}).await?.value.account,
    };
    let is_in_account = |arn: &String| account_in(arn).is_none_or(|it| it == account);
    entries.retain(|entry| entry.resources.iter().all(is_in_account));
    Ok(())
}

/// The ARN of a key, and the ARNs of its present aliases.
async fn key_resources(
    client: &Client,
    key: String,
) -> Result<(String, Vec<String>), InspectError> {
    let metadata = match describe_key(client, &key).await {
        // The history of a key outlives the key.
        Err(error) if error.name() == Exception::NotFound.name() && !is_alias(&key) => {
            if is_of_other_account(client, &key).await? {
                return Ok((key, Vec::new()));
            }
            let request = GetKeyTombstoneRequest { key_id: key };
            let tombstone = except(NOT_FOUND, client.get_key_tombstone(request).await)?;
            return Ok((tombstone.ok_or(error)?.value.key_id, Vec::new()));
        }
        // A key policy must not hide the key's history from auditors.
        Err(error) if error.name() == Exception::AccessDenied.name() && !is_alias(&key) => {
            return Ok((key, Vec::new()));
        }
        Err(error) if error.name() == Exception::AccessDenied.name() => {
            return except(ACCESS_DENIED, find_listed_alias(client, &key).await)?
                .flatten()
                .ok_or(error);
        }
        result => result?,
    };
    let (prefix, _) =
        metadata.arn.rsplit_once(':').ok_or(InspectError::Protocol("malformed ARN"))?;
    let aliases = metadata.aliases.iter().map(|alias| format!("{prefix}:{alias}")).collect();
    Ok((metadata.arn, aliases))
}

/// Whether `key` is an ARN in an account whose keys the caller cannot describe. The caller's part of
/// the log may still have entries about such a key.
async fn is_of_other_account(client: &Client, key: &str) -> Result<bool, InspectError> {
    let Some(account) = account_in(key) else { return Ok(false) };
    let caller = client.get_caller_identity(GetCallerIdentityRequest {}).await?.value;
    Ok(account != caller.account && CallerAccount::of_identity(&caller) != CallerAccount::Only)
}
