//! The changes that a restore would undo, from the audit entries after the backup.
//!
//! The entries come from an export of the audit log, or from a newer backup. Without either, nobody
//! can know the changes, and the report says so.

use std::{collections::BTreeMap, path::Path};

use conclave_audit::{Expectation, Verifier};
use conclave_backup::{BackupError, Manifest, Repository, read_segment};
use conclave_proto::audit::{Entry, Outcome};
use conclave_seal::Keyring;
use serde_json::{Value, json};

use crate::{
    commands::audit::read_export,
    error::CliError,
    output::{or_dash, printable},
    time::utc,
};

/// The text has this many changes of each action. The JSON has all changes.
const SHOWN_PER_ACTION: usize = 20;

/// The successful changes after a backup.
pub(super) struct LostChanges {
    /// The time of the last known audit entry, in Unix milliseconds.
    known_until_ms: u64,
    /// The index of the next audit entry to take.
    next_index: u64,
    by_action: BTreeMap<String, Vec<LostChange>>,
}

struct LostChange {
    time_ms: u64,
    principal: String,
    /// The resources and the parameters.
    details: String,
}

impl LostChanges {
    pub(super) fn after(backup: &Manifest) -> Self {
        let (known_until_ms, next_index) = (backup.checkpoint.time_ms, backup.checkpoint.size);
        Self { known_until_ms, next_index, by_action: BTreeMap::new() }
    }

    /// Takes an audit entry, unless an earlier source had the entry.
    pub(super) fn add(&mut self, index: u64, entry: &Entry) {
        if index < self.next_index {
            return;
        }
        self.next_index = index + 1;
        self.known_until_ms = self.known_until_ms.max(entry.time_ms);
        if entry.outcome() == Outcome::Success && is_change(entry) {
            let parameters = entry.parameters.iter().map(|it| format!("{}={}", it.name, it.value));
            let details: Vec<_> = entry.resources.iter().cloned().chain(parameters).collect();
            let (time_ms, principal) = (entry.time_ms, entry.principal.clone());
            let change = LostChange { time_ms, principal, details: details.join(" ") };
            self.by_action.entry(entry.action.clone()).or_default().push(change);
        }
    }

    /// Takes the entries of the `newer` backup, whose keyring is `keyring`.
    ///
    /// # Errors
    /// If `newer` is invalid, or does not continue the history of `backup`.
    pub(super) async fn add_backup(
        &mut self,
        repository: &Repository,
        backup: &Manifest,
        newer: &Manifest,
        keyring: &Keyring,
    ) -> Result<(), CliError> {
        let (size, head) = (backup.checkpoint.size, backup.checkpoint.head);
        let mut is_continued = false;
        for segment in newer.segments.iter().filter(|segment| segment.entries.end > size) {
            let file = repository.segment_file(newer, segment).await?;
            let (mut hash_before, mut is_readable) = (segment.hash_before.to_vec(), true);
            let read = read_segment(newer.domain.0, segment, &file, |entry| {
                is_continued |= entry.index == size && hash_before == head;
                hash_before = entry.hash;
                if is_continued && is_readable {
                    match keyring.decrypt_entry(&entry.entry.unwrap_or_default()) {
                        Ok(decrypted) => self.add(entry.index, &decrypted.entry),
                        Err(_) => is_readable = false,
                    }
                }
            });
            read.map_err(|defect| BackupError::Invalid { id: newer.id.clone(), defect })?;
            if !is_readable {
                return Err(CliError::NotDone("an audit entry cannot be decrypted".to_owned()));
            }
        }
        match is_continued {
            true => Ok(()),
            false => Err(CliError::NotDone("its audit log does not continue this backup".into())),
        }
    }

    pub(super) fn to_text(&self) -> String {
        let until = utc(self.known_until_ms);
        let mut text = String::new();
        for (action, changes) in &self.by_action {
            text += &format!(
                "\n{}, {} in total{}:\n",
                printable(action),
                changes.len(),
                effect(action)
            );
            for LostChange { time_ms, principal, details } in changes.iter().take(SHOWN_PER_ACTION)
            {
                let line = format!("  {}  {principal}  {}", utc(*time_ms), or_dash(details));
                text += &(printable(&line) + "\n");
            }
            if changes.len() > SHOWN_PER_ACTION {
                text += "  … (--output json lists all)\n";
            }
        }
        if !text.is_empty() {
            text.insert_str(0, "\nThe restore undoes these changes:\n");
        }
        format!(
            "{text}\nAll changes after {until} are undone too, and cannot be listed. If you have a \
             later export of the audit log, give it with --history.\n"
        )
    }

    pub(super) fn to_json(&self) -> Value {
        let mut changes = Vec::new();
        for (action, of_action) in &self.by_action {
            changes.extend(of_action.iter().map(|LostChange { time_ms, principal, details }| {
                json!({ "action": action, "time": utc(*time_ms), "principal": principal, "details": details })
            }));
        }
        json!({ "known_until": utc(self.known_until_ms), "changes": changes })
    }
}

/// Verifies that an export of the audit log extends all `backups`, and gives each entry to `take`.
pub(super) fn read_history(
    path: &Path,
    backups: &[Manifest],
    take: impl FnMut(u64, &Entry),
) -> Result<(), CliError> {
    let checkpoints = backups.iter().map(|backup| &backup.checkpoint);
    let expectations = checkpoints.map(|it| Expectation { size: it.size, hash: it.head }).collect();
    let audit_key = backups.last().map(|backup| backup.audit_key.clone());
    read_export(path, Verifier::new(audit_key, expectations), take).map(drop)
}

/// Whether the entry changed a key, an access right or the cluster. An unknown action counts as a
/// change.
fn is_change(entry: &Entry) -> bool {
    const READS_AND_USES: [&str; 15] = [
        "Get",
        "List",
        "Describe",
        "Export",
        "Generate",
        "Encrypt",
        "Decrypt",
        "ReEncrypt",
        "Sign",
        "Verify",
        "Derive",
        "Encapsulate",
        "Decapsulate",
        "CreateBackup",
        "ProveShare",
    ];
    let is_about_a_key = entry.resources.iter().any(|resource| resource.contains(":key/"));
    let is_routine_of_a_node = entry.principal.starts_with("node/") && !is_about_a_key;
    !is_routine_of_a_node && !READS_AND_USES.iter().any(|start| entry.action.starts_with(start))
}

/// The consequence of undoing an action, for the actions that need care after a restore.
fn effect(action: &str) -> &'static str {
    match action {
        "CreateKey" | "ImportKeyMaterial" | "RotateKey" | "RotateKeyOnDemand" => {
            " (data under the new key material can never be decrypted)"
        }
        "DisableKey" | "ScheduleKeyDeletion" | "DestroyKey" | "DeleteImportedKeyMaterial" => {
            " (the keys come back)"
        }
        "CancelKeyDeletion" => " (cancel again within 7 days, or the keys are destroyed)",
        "DeletePrincipal" | "SetPrincipalRoles" | "DeleteAccessKey" | "RevokeGrant"
        | "RetireGrant" | "PutKeyPolicy" | "UpdateRole" | "DeleteRole" => {
            " (the old rights come back)"
        }
        _ => "",
    }
}
