//! Adds the saved keys that no replay has reached to a recovered domain, before its node serves.
//!
//! 1. The offline step has put the keys into the file `saved-keys`, under the domain key of its
//!    source, and has bound the file's hash to the disk key.
//! 2. The txn of the recovery copies the hash into the records. That txn also ends the validity of
//!    the old root key, so from then on only the records can vouch for the file.
//! 3. While the hash is there, the node refuses requests, retires no domain key and runs no
//!    scheduled action. It rotates the domain key, releases the saved material that still waits, audits
//!    the rejected changes, and commits one `RestoreKey` for each key, and then one `RestoreStoredKey`
//!    for each stored key.
//! 4. A last txn removes the hash, and notes which objects the domain now covers.
//!
//! Both requests are idempotent, so after a crash the node simply repeats step 3. A rejected change then
//! has two entries.

use std::fmt::Display;
use std::time::{Duration, Instant};

use conclave_api::error::{RequestError, precondition, unavailable};
use conclave_audit::action::AuditAction;
use conclave_audit::parameters::Step;
use conclave_audit::rejected::describe_rejection;
use conclave_backup::{read_restores, write_restores};
use conclave_history::{
    UNFIT_MATERIAL, group_keys, group_stored_keys, record_salvage, record_takeover,
};
use conclave_kms::journal::{EntryError, OTHER_VALUE, RestoreEffect, Reviver};
use conclave_kms::{Request, Response};
use conclave_proto::audit::{EncryptedEntry, Entry};
use conclave_proto::record::{JournalRestores, StagedKeys};
use conclave_proto::seal::Recovered;
use conclave_seal::Keyring;
use conclave_seal::keyring::rotation::{DOMAIN_KEYS_MAX, DomainKeyEpochs};
use conclave_store::{ReadError, RecordId, Write};
use futures::future::try_join_all;
use prost::Message;
use tokio::time::sleep;
use tracing::{error, info, warn};

use super::{CONCURRENT_TXNS, commit_together};
use crate::admin::domain_key::{domain_key_due, rotate_domain_key_while};
use crate::execute::commit::{COMMIT_TIMEOUT, wait_applied};
use crate::execute::system_events::{SystemEvent, commit_event_without_retry, record_event};
use crate::hosted::HostedDomain;
use crate::hosted::records::Guards;
use crate::key_journal::RestoreOutcome;
use crate::node::domain_host::DomainHost;
use crate::tasks::{Job, JobFailure};

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The skipped keys, and the aliases, that `conclave recover finish` names. The log names all.
const NAMED_MAX: usize = 100;

/// The journal's part of the txn of a recovery.
pub(crate) struct RestoreStart {
    /// The level that the saved keys need. 0 without saved keys.
    pub(crate) feature_level: u32,
    pub(crate) write: Write,
}

impl RestoreStart {
    /// The disk key has authenticated `recovered`.
    ///
    /// # Errors
    /// If the saved keys are not those of the offline step.
    pub(crate) fn read(hosted: &HostedDomain, recovered: &Recovered) -> Result<Self, RequestError> {
        let feature_level = match recovered.keys_sha256.is_empty() {
            true => 0,
            false => read_saved_keys(hosted, &recovered.keys_sha256)?.feature_level,
        };
        let now_ms = hosted.best_time_ms();
        let restores = record_takeover(&hosted.replica.view(), recovered, now_ms)?;
        Ok(Self { feature_level, write: write_restores(restores) })
    }
}

/// The job of a recovered node whose offline step has staged keys.
pub(crate) struct KeyRestore(pub(crate) DomainHost);

impl Job for KeyRestore {
    const NAME: &'static str = "key restore";
    const RETRY_AFTER: Duration = Duration::from_secs(1);

    async fn run_round(&mut self) -> Result<Duration, JobFailure> {
        let hosted = &self.0.hosted;
        if hosted.awaits_recovery_txn() {
            hosted.wait_until_open().await;
            if hosted.is_restoring_keys() {
                restore_keys(&self.0).await?;
            }
            return Ok(POLL_INTERVAL);
        }
        if let Err(error) = hosted.dir.delete_saved_keys() {
            warn!(%error, "the keys of the journal are restored; delete this file by hand");
        }
        Ok(Duration::MAX)
    }
}

/// Returns whether no restore is running any more at `deadline`.
pub(crate) async fn wait_for_restore(hosted: &HostedDomain, deadline: Instant) -> bool {
    while hosted.is_restoring_keys() {
        if Instant::now() >= deadline {
            return false;
        }
        sleep(POLL_INTERVAL).await;
    }
    true
}

async fn restore_keys(host: &DomainHost) -> Result<(), RequestError> {
    let hosted = &host.hosted;
    let restores = read_restores(&hosted.replica.view())?;
    let staged = read_saved_keys(hosted, &restores.pending_sha256)?;
    // The lost nodes know the old domain key, so it must not encrypt the restored or new material.
    rotate_domain_key_while(hosted, can_rotate_due_key, Instant::now() + COMMIT_TIMEOUT).await?;
    for markers in staged.saved_markers.chunks(CONCURRENT_TXNS) {
        let markers = markers.iter().filter_map(|marker| RecordId::parse(marker).ok());
        let requests: Vec<_> = markers.map(Request::release_saved_key).collect();
        for committed in commit_together(host, &requests).await? {
            committed.reply?;
        }
    }
    audit_rejected_changes(hosted, &staged).await?;
    let RestoreTally { outcome, skipped } = add_staged_keys(host, &staged, None).await?;
    let restored = outcome.restored_keys;
    let stored = outcome.restored_stored_keys;
    hosted.journal.set_restore_outcome(outcome);
    let mut parameters = vec![
        Step::End.to_parameter(),
        ("restoredKeys", restored.to_string()),
        ("skippedKeys", skipped.to_string()),
    ];
    parameters.extend((stored > 0).then(|| ("restoredStoredKeys", stored.to_string())));
    let rejected = staged.rejected_changes;
    parameters.extend((rejected > 0).then(|| ("rejectedChanges", rejected.to_string())));
    let action = AuditAction::RestoreKey.name();
    let event = SystemEvent { action, parameters, ..SystemEvent::default() };
    let restores = record_salvage(restores, &staged.objects, skipped);
    let ended = JournalRestores { pending_sha256: Vec::new(), ..restores };
    let writes = [write_restores(ended)];
    let revision = commit_event_without_retry(hosted, &event, &writes, Guards::new()).await?;
    info!(restored, stored, skipped, "the keys of the journal are restored");
    wait_applied(hosted, revision.log_index.0, Instant::now() + COMMIT_TIMEOUT).await
}

async fn audit_rejected_changes(
    hosted: &HostedDomain,
    staged: &StagedKeys,
) -> Result<(), RequestError> {
    let describe = |evidence: Entry| SystemEvent {
        action: AuditAction::RejectChange.name(),
        parameters: describe_rejection(&evidence),
        resources: evidence.resources,
        ..SystemEvent::default()
    };
    for entries in staged.rejected_entries.chunks(CONCURRENT_TXNS) {
        let events = with_keyring(hosted, |keyring| {
            let decrypt = |encoded: &Vec<u8>| {
                let encrypted = EncryptedEntry::decode(&**encoded).unwrap_or_default();
                // Evidence must not keep the keys from returning.
                let warn = |error: &_| warn!(%error, "a rejected change gets no audit entry");
                keyring.decrypt_entry(&encrypted).inspect_err(warn).ok()
            };
            Ok(Vec::from_iter(entries.iter().filter_map(decrypt).map(|it| describe(it.entry))))
        })?;
        try_join_all(events.iter().map(|event| record_event(hosted, event))).await?;
    }
    Ok(())
}

/// Commits the keys, and then the stored keys, which need their parents.
pub(super) async fn add_staged_keys(
    host: &DomainHost,
    staged: &StagedKeys,
    reviver: Option<&Reviver>,
) -> Result<RestoreTally, RequestError> {
    let mut tally = RestoreTally::default();
    add_keys(host, staged, reviver, &mut tally).await?;
    add_stored_keys(host, staged, &mut tally).await?;
    Ok(tally)
}

async fn add_keys(
    host: &DomainHost,
    staged: &StagedKeys,
    reviver: Option<&Reviver>,
    tally: &mut RestoreTally,
) -> Result<(), RequestError> {
    // The newest keys come first, so that an alias that was moved goes to its last key.
    let mut all_keys = group_keys(&staged.keys);
    all_keys.reverse();
    for keys in all_keys.chunks(CONCURRENT_TXNS) {
        let mut requests = Vec::new();
        for key in keys {
            let restore = with_keyring(&host.hosted, |it| key.to_request(it, staged.only_adds))?;
            requests.push(Request::from(restore.revived_by(reviver.cloned())));
        }
        for (key, committed) in keys.iter().zip(commit_together(host, &requests).await?) {
            match committed.reply {
                Ok(Response::RestoredKey(restored)) => {
                    tally.outcome.restored_keys += u64::from(has_gained(restored.effect));
                    for alias in &restored.taken_aliases {
                        warn!(key = %key.id, alias, "a key of the journal comes back without this alias");
                        if tally.outcome.lost_aliases.len() < NAMED_MAX {
                            tally.outcome.lost_aliases.push(format!("{}: {alias}", key.id));
                        }
                    }
                    if restored.has_unfit_material {
                        tally.skip(key.id, UNFIT_MATERIAL);
                    }
                }
                Ok(_) => return Err(unavailable("RestoreKey has an unexpected response")),
                Err(refusal) => tally.skip(key.id, &refusal.to_string()),
            }
        }
    }
    Ok(())
}

async fn add_stored_keys(
    host: &DomainHost,
    staged: &StagedKeys,
    tally: &mut RestoreTally,
) -> Result<(), RequestError> {
    let all_keys = group_stored_keys(&staged.keys);
    for keys in all_keys.chunks(CONCURRENT_TXNS) {
        let mut requests = Vec::new();
        for key in keys {
            let restore = with_keyring(&host.hosted, |it| key.to_request(it, staged.only_adds))?;
            requests.push(Request::from(restore));
        }
        for (key, committed) in keys.iter().zip(commit_together(host, &requests).await?) {
            match committed.reply {
                Ok(Response::RestoredStoredKey { effect, has_other_value }) => {
                    tally.outcome.restored_stored_keys += u64::from(has_gained(effect));
                    if has_other_value {
                        tally.skip(key.id, OTHER_VALUE);
                    }
                }
                Ok(_) => return Err(unavailable("RestoreStoredKey has an unexpected response")),
                Err(refusal) => tally.skip(key.id, &refusal.to_string()),
            }
        }
    }
    Ok(())
}

/// The outcome so far.
#[derive(Default)]
pub(super) struct RestoreTally {
    pub(super) outcome: RestoreOutcome,
    /// The number of all skipped keys, of which the outcome names only the first.
    pub(super) skipped: usize,
}

impl RestoreTally {
    fn skip(&mut self, id: impl Display, reason: &str) {
        warn!(key = %id, reason, "a key of the journal is skipped");
        self.skipped += 1;
        if self.skipped <= NAMED_MAX {
            self.outcome.skipped_keys.push(format!("{id}: {reason}"));
        }
    }
}

fn has_gained(effect: RestoreEffect) -> bool {
    matches!(effect, RestoreEffect::Created | RestoreEffect::Extended)
}

/// With too many domain keys, the rotation waits for a retirement, which waits for the restore.
fn can_rotate_due_key(hosted: &HostedDomain) -> Result<bool, ReadError> {
    let epochs = DomainKeyEpochs::read(&hosted.replica.view())?;
    Ok(domain_key_due(hosted)? && epochs.is_some_and(|it| it.older.len() + 1 < DOMAIN_KEYS_MAX))
}

/// The offline step has encrypted the entries itself, so each must decrypt.
fn with_keyring<Plain>(
    hosted: &HostedDomain,
    decrypt: impl FnOnce(&Keyring) -> Result<Plain, EntryError>,
) -> Result<Plain, RequestError> {
    hosted.with_keyring(|keyring| {
        let keyring = keyring.ok_or_else(|| unavailable("this node was sealed meanwhile"))?;
        decrypt(keyring).map_err(|error| precondition(error.to_string()))
    })
}

fn read_saved_keys(hosted: &HostedDomain, sha256: &[u8]) -> Result<StagedKeys, RequestError> {
    hosted.dir.saved_keys(sha256).map_err(|error| {
        error!(%error, "cannot read the keys of the journal");
        precondition(
            "the file saved-keys in the data directory is missing or was changed; put it back, or begin the restore or the recovery again",
        )
    })
}
