//! The part of a restore drill that proves the key journal: the restored node must decrypt a live
//! ciphertext under the newest key that it can have only from the journal.

use conclave_backup::{Manifest, ObjectName, Repository};
use conclave_client::{Client, ClientError};
use conclave_history::JournalSummary;
use conclave_kms::journal::JournalMode;
use conclave_proto::Exception;
use conclave_proto::v1::EnableKeyRequest;

use super::key_stores::needs_store;
use super::probe::Probe;
use crate::error::CliError;

/// The newest keys may be key pairs, disabled, or closed to the drill's principal. Each attempt
/// leaves an audit entry on the live cluster, so the drill does not try them all.
const ATTEMPTS_MAX: usize = 5;

/// A live ciphertext under a key version from the journal.
pub(super) struct JournalProbe {
    key_id: String,
    probe: Probe,
}

/// Fails if a real restore would miss an object.
pub(super) fn require_intact(summary: &JournalSummary) -> Result<(), CliError> {
    let mut problems: Vec<_> = summary.problems.iter().map(ToString::to_string).collect();
    let unlisted = summary.listing_error.as_ref().filter(|_| summary.mode != JournalMode::Off);
    problems.extend(unlisted.map(|error| format!("the key journal was not read: {error}")));
    problems.extend(summary.replay.as_ref().and_then(|replay| replay.gap.clone()));
    problems.extend(
        summary
            .hidden
            .first()
            .map(|it| format!("a delete marker hides {it}; see `conclave backup verify`")),
    );
    match problems.is_empty() {
        true => Ok(()),
        false => Err(CliError::NotDone(problems.join("; "))),
    }
}

/// Says what a drill does not test if `repository` lacks the live cluster's last object. That may be a
/// copy from a minute ago, so the drill goes on.
pub(super) async fn describe_missing_end(
    repository: &Repository,
    backup: &Manifest,
    last_object: Option<ObjectName>,
) -> Result<Option<String>, CliError> {
    let Some(name) = last_object.filter(|it| it.log_index > backup.log_index) else {
        return Ok(None);
    };
    if repository.has_journal_object(name).await? {
        return Ok(None);
    }
    Ok(Some(format!(
        "NOT TESTED: the live cluster has saved changes up to {name}, which this location lacks; a restore from here would lose the latest ones"
    )))
}

impl JournalProbe {
    /// Encrypts under the newest usable key. Also returns the detail for the report, which is
    /// `None` if the journal adds nothing to the backup.
    pub(super) async fn prepare(
        live: &Client,
        summary: &JournalSummary,
        plaintext: &str,
    ) -> (Option<Self>, Option<String>) {
        let added = summary.keys.len();
        let skipped = summary.skipped.len();
        let counts = format!("keys with saved versions: {added}, skipped: {skipped}");
        let mut first_error = None;
        // The keys of stores have their own test.
        let keys = summary.keys.iter().filter(|key| !needs_store(&key.key_id));
        for key in keys.rev().take(ATTEMPTS_MAX) {
            match Probe::encrypt(live, &key.key_id, plaintext).await {
                Ok(probe) => {
                    let detail = format!("{counts}; the newest usable key is {}", key.key_id);
                    let found = Self { key_id: key.key_id.clone(), probe };
                    return (Some(found), Some(detail));
                }
                Err(error) => _ = first_error.get_or_insert(error),
            }
        }
        let detail = match first_error {
            Some(error) if error.name() == Exception::NotFound.name() => Some(format!(
                "{counts}; NOT TESTED, because the newest keys belong to another account, or are deleted. Create a key, and repeat the drill"
            )),
            Some(error) => Some(format!(
                "{counts}; NOT TESTED, because the live cluster refuses the newest keys: {error}"
            )),
            None if added > 0 => {
                Some(format!("{counts}; NOT TESTED, because all of these keys need a key store"))
            }
            None => (skipped > 0).then_some(counts),
        };
        (None, detail)
    }

    /// Decrypts on the restored node. Returns the reason if the principal's rights prevent the
    /// test, which says nothing about the journal.
    pub(super) async fn decrypt(&self, restored: &Client) -> Result<Option<String>, CliError> {
        let has_name = |error: &ClientError, it: Exception| error.name() == it.name();
        let mut result = self.probe.decrypt(restored).await;
        if result.as_ref().is_err_and(|error| has_name(error, Exception::Disabled)) {
            let enabled = restored.enable_key(EnableKeyRequest { key_id: self.key_id.clone() });
            result = match enabled.await {
                Ok(_) => self.probe.decrypt(restored).await,
                Err(error) => Err(error),
            };
        }
        match result {
            Ok(true) => Ok(None),
            // The policies and roles are older than the live ones.
            Err(error) if has_name(&error, Exception::AccessDenied) => {
                Ok(Some(format!("; NOT TESTED, because the restored node refuses: {error}")))
            }
            Ok(false) => Err(CliError::NotDone(format!(
                "the journal's key {} returned a wrong plaintext",
                self.key_id
            ))),
            Err(error) => Err(CliError::NotDone(format!(
                "the journal's key {} does not decrypt: {error}. If the key was rotated during the drill, repeat the drill",
                self.key_id
            ))),
        }
    }
}
