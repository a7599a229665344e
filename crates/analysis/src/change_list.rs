//! The changes among audit entries that a restore or a promotion undoes, with their consequences.

use std::collections::{BTreeMap, BTreeSet};

use conclave_audit::accounts::caller_account;
use conclave_audit::action::{AuditAction, Class};
use conclave_audit::annotation::is_annotation;
use conclave_audit::parameters::{MATERIAL_STORED, STORED_KEY_ID, Step, parameter};
use conclave_kms::stored_keys::StoredKeyId;
use conclave_pki::{PrincipalName, lineage::parse_serial};
use conclave_policy::AccountId;
use conclave_proto::audit::{Entry, Outcome};
use serde_json::{Value, json};

use crate::text::{or_dash, printable, utc};

/// The maximum number of changes per action in the text. The JSON has all changes.
const SHOWN_PER_ACTION: usize = 20;

/// Successful changes, by action.
#[derive(Default)]
pub struct ChangeList {
    by_action: BTreeMap<String, Vec<LostChange>>,
    /// Whether the repository keeps the new material of these changes.
    pub has_importable_keys: bool,
}

struct LostChange {
    time_ms: u64,
    principal: String,
    /// The resources and the parameters.
    details: String,
    /// The command that repeats a revocation.
    command: Option<String>,
    /// The id of the key, if the change has made the key or a version.
    new_material: Option<String>,
    /// The stored key, if a caller has created or changed it.
    stored_key: Option<StoredKeyId>,
}

impl ChangeList {
    /// Adds the entry, if the entry is a change.
    pub fn add(&mut self, entry: &Entry) {
        if !is_change(entry) {
            return;
        }
        let parameters = entry.parameters.iter().filter(|it| !is_annotation(it));
        let parameters = parameters.map(|it| format!("{}={}", it.name, it.value));
        let details: Vec<_> = entry.resources.iter().cloned().chain(parameters).collect();
        let (time_ms, principal) = (entry.time_ms, entry.principal.clone());
        let change = LostChange {
            time_ms,
            principal,
            details: details.join(" "),
            command: revoke_command(entry),
            new_material: key_with_new_material(entry),
            stored_key: changed_stored_key(entry),
        };
        self.by_action.entry(entry.action.clone()).or_default().push(change);
    }

    /// Drops the creations, rotations and imports that the key journal brings back. `saved` has, for
    /// each key id, the times at which the saved key and its versions were made.
    pub fn drop_saved(&mut self, saved: &BTreeMap<String, BTreeSet<u64>>) {
        self.drop_if(|change| {
            let times_ms = change.new_material.as_ref().and_then(|key| saved.get(key));
            times_ms.is_some_and(|times_ms| times_ms.contains(&change.time_ms))
        });
    }

    /// Likewise for stored keys. `saved` has the time of the last saved change of each.
    pub fn drop_saved_stored_keys(&mut self, saved: &BTreeMap<StoredKeyId, u64>) {
        self.drop_if(|change| {
            let until_ms = change.stored_key.and_then(|id| saved.get(&id));
            until_ms.is_some_and(|until_ms| change.time_ms <= *until_ms)
        });
    }

    fn drop_if(&mut self, is_saved: impl Fn(&LostChange) -> bool) {
        for changes in self.by_action.values_mut() {
            changes.retain(|change| !is_saved(change));
        }
        self.by_action.retain(|_, changes| !changes.is_empty());
    }

    /// A paragraph for each action. Empty without changes.
    pub fn to_text(&self) -> String {
        self.describe(true)
    }

    /// Like [`Self::to_text`], for changes that stay in effect.
    pub fn to_text_without_advice(&self) -> String {
        self.describe(false)
    }

    fn describe(&self, is_undone: bool) -> String {
        let mut text = String::new();
        for (action, changes) in &self.by_action {
            let has_multi_region_key = changes.iter().any(|it| it.details.contains(":key/mrk-"));
            let makes_material = changes.iter().any(|it| it.new_material.is_some())
                || action == AuditAction::CreateStoredKey.name();
            let advice = match is_undone {
                false => "",
                true if makes_material && self.has_importable_keys => {
                    " (the saved material returns with `conclave backup import-keys`)"
                }
                true => effect(action, has_multi_region_key),
            };
            text += &format!("\n{}, {} in total{}:\n", printable(action), changes.len(), advice);
            for LostChange { time_ms, principal, details, .. } in
                changes.iter().take(SHOWN_PER_ACTION)
            {
                let line = format!("  {}  {principal}  {}", utc(*time_ms), or_dash(details));
                text += &(printable(&line) + "\n");
            }
            if changes.len() > SHOWN_PER_ACTION {
                text += "  … (--output json lists all)\n";
            }
            for command in changes.iter().filter_map(|it| it.command.as_ref().filter(|_| is_undone))
            {
                text += &format!("    {command}\n");
            }
        }
        text
    }

    /// All changes, for scripts.
    pub fn to_json(&self) -> Vec<Value> {
        let mut changes = Vec::new();
        for (action, of_action) in &self.by_action {
            for LostChange { time_ms, principal, details, command, .. } in of_action {
                let mut change = json!({ "action": action, "time": utc(*time_ms), "principal": principal, "details": details });
                if let Some(command) = command {
                    change["command"] = json!(command);
                }
                changes.push(change);
            }
        }
        changes
    }
}

/// Whether the entry changed a key, an access right or the cluster. An unknown action counts as a
/// change.
pub fn is_change(entry: &Entry) -> bool {
    let changes_records = match AuditAction::of(entry) {
        Some(AuditAction::SynchronizeMultiRegionKey | AuditAction::UpdateLink) => {
            is_change_by_a_link(entry)
        }
        // Nodes refuse a certificate that their records lack.
        Some(AuditAction::RenewCertificate) => true,
        _ => match Class::of(&entry.action) {
            Class::Reads
            | Class::UsesKey
            | Class::Decrypts
            | Class::Authenticates
            | Class::CopiesKeys
            | Class::Routine => false,
            // A node only completes what a person's entry has begun.
            Class::ChangesCustody | Class::Operates => !entry.principal.starts_with("node/"),
            Class::ChangesRights
            | Class::ChangesKey
            | Class::MovesKey
            | Class::ReplacesState
            | Class::Unknown => true,
        },
    };
    // Only the steps between the first entry and the closing entry of a procedure change records.
    let is_frame = matches!(Step::of(entry), Some(Step::Begin | Step::Check | Step::End));
    changes_records && entry.outcome() == Outcome::Success && !is_frame
}

/// Whether the operators should check a change before a restore replays it: it may be the mistake that
/// has caused the restore, or an attacker's way back in.
pub fn needs_review(entry: &Entry) -> bool {
    use AuditAction as A;
    let destroys = matches!(
        AuditAction::of(entry),
        Some(
            A::ScheduleKeyDeletion
                | A::DestroyKey
                | A::DeleteImportedKeyMaterial
                | A::DeleteExpiredKeyMaterial
                | A::DestroyStoredKey
                | A::DeleteStoredKey
        )
    );
    destroys
        || matches!(
            Class::of(&entry.action),
            Class::ChangesRights | Class::ChangesCustody | Class::MovesKey | Class::Unknown
        )
}

fn key_with_new_material(entry: &Entry) -> Option<String> {
    use AuditAction as A;
    let (_, id) = entry.resources.iter().find_map(|arn| arn.split_once(":key/"))?;
    let makes_material = matches!(
        AuditAction::of(entry)?,
        A::CreateKey
            | A::ImportKeyMaterial
            | A::ImportTransitKey
            | A::RotateKey
            | A::RotateKeyOnDemand
    );
    makes_material.then(|| id.to_owned())
}

fn changed_stored_key(entry: &Entry) -> Option<StoredKeyId> {
    use AuditAction as A;
    match AuditAction::of(entry)? {
        A::CreateStoredKey | A::UpdateStoredKey | A::DestroyStoredKey => {
            StoredKeyId::parse(parameter(entry, STORED_KEY_ID)?)
        }
        _ => None,
    }
}

/// The command that repeats the revocation in `entry`. People paste the command into a shell, so
/// only a checked name and a checked serial go into it.
fn revoke_command(entry: &Entry) -> Option<String> {
    if AuditAction::of(entry) != Some(AuditAction::RevokeCertificate) {
        return None;
    }
    let serial = parse_serial(parameter(entry, "Serial")?)?;
    let mut owners = entry.resources.iter().filter_map(|resource| resource.split_once('/'));
    let (flag, name) = owners.find(|(kind, _)| ["principal", "node"].contains(kind))?;
    let name: PrincipalName = name.parse().ok()?;
    let command = format!("conclave certificate revoke {serial} --{flag} {name} --unseen");
    Some(in_account(command, caller_account(entry)))
}

/// Adds a comment to a command that only the operators of a further account can run.
pub(crate) fn in_account(command: String, account: Option<&str>) -> String {
    match account.and_then(AccountId::parse) {
        Some(id) => format!("{command}  # as an operator of the account {}", id.as_str()),
        None => command,
    }
}

/// Most greetings and most steps of a synchronization change neither a link nor a copy.
fn is_change_by_a_link(entry: &Entry) -> bool {
    const CHANGES: [&str; 8] = [
        "Suspended",
        "Created",
        "Relisted",
        MATERIAL_STORED,
        "NewVersion",
        "Dropped",
        "PrimaryLost",
        "DeletionDate",
    ];
    entry.parameters.iter().any(|it| CHANGES.contains(&it.name.as_str()))
}

/// The consequence of undoing an action, for the actions that need care after a restore.
fn effect(action: &str, has_multi_region_key: bool) -> &'static str {
    use AuditAction as A;
    let Some(action) = AuditAction::from_name(action) else {
        return " (this version does not know the action)";
    };
    match action {
        A::CreateKey | A::RotateKey | A::RotateKeyOnDemand if has_multi_region_key => {
            " (data under the new key material can never be decrypted, unless a linked domain has \
             a copy)"
        }
        A::CreateKey
        | A::ImportKeyMaterial
        | A::ImportTransitKey
        | A::RotateKey
        | A::RotateKeyOnDemand => " (data under the new key material can never be decrypted)",
        A::DisableKey
        | A::ScheduleKeyDeletion
        | A::DestroyKey
        | A::DeleteImportedKeyMaterial
        | A::DeleteExpiredKeyMaterial => " (the keys come back)",
        A::DisconnectCustomKeyStore => {
            " (the keys of the stores come back; repeat `conclave hsm disconnect` before clients \
             return)"
        }
        A::CreateCustomKeyStore | A::ConnectCustomKeyStore => " (repeat `conclave hsm connect`)",
        A::UpdateCustomKeyStore => {
            " (the old PIN or default secret comes back; repeat `conclave hsm connect` with \
             --pin-file or --hsm-key)"
        }
        A::DeleteCustomKeyStore => " (the stores come back with their PINs)",
        A::SetBackupJournal => " (the old mode comes back; run `conclave backup journal set`)",
        A::RestoreKey => " (these versions return only if the journal still has them)",
        A::CreateStoredKey => " (data under these stored keys can never be decrypted)",
        A::UpdateStoredKey => " (the old names, states and attributes come back)",
        A::DestroyStoredKey | A::DeleteStoredKey | A::DeleteStoredKeysOfDestroyedKey => {
            " (the stored keys come back)"
        }
        A::RestoreStoredKey => " (these stored keys return only if the journal still has them)",
        A::AddLink => " (run `conclave link add` again)",
        A::RemoveLink => " (the link comes back as suspended; run `conclave link remove` again)",
        A::SuspendLink | A::UpdateLink => " (every link is suspended until `conclave link add`)",
        A::ReplicateKey => " (the replicas keep working in the other domains)",
        A::UpdatePrimaryRegion => " (check the primary after `conclave link add`)",
        A::SynchronizeMultiRegionKey => {
            " (versions return after `conclave link add`; replicate a lost replica again)"
        }
        A::RevokeCertificate => {
            " (the certificates and their access keys work again; run the commands below before \
             clients return)"
        }
        A::RenewCertificate => {
            " (nodes refuse the new certificates; clients renew again from their previous pair)"
        }
        A::EnrolClient => {
            " (new principals are lost; with Replaces=true, the old credentials work again, so revoke \
             them before clients return)"
        }
        A::IssueCertificate => {
            " (nodes refuse these certificates; the share holders approve `conclave pki issue` again)"
        }
        A::CreateEnrolmentToken => " (the tokens stop working)",
        A::CreateIssuingCa | A::EnableIssuingCa => " (check `conclave certificate ca status`)",
        A::RetireIssuingCa => {
            " (the key of the CA comes back; run `conclave certificate ca retire`)"
        }
        A::RemoveIssuer | A::RemoveTrust => {
            " (the subjects can get new credentials; repeat the removal before clients return)"
        }
        A::UnfollowIssuer => {
            " (the leader fetches the keys again; repeat `conclave issuer unfollow`, and run \
             `conclave issuer end-sessions`, before clients return)"
        }
        A::EndIssuerSessions => {
            " (the sessions stay ended, but dropped keys come back; repeat `conclave issuer \
             end-sessions` before clients return)"
        }
        A::UpdateIssuerKeys => " (the older keys come back until the leader's next fetch)",
        A::PutIssuer => {
            " (dropped keys come back, and new keys are lost; see `conclave issuer list`)"
        }
        A::SuspendAccount => {
            " (the accounts work again; repeat `conclave account suspend` before clients return)"
        }
        A::SuspendPrincipal => {
            " (the principals work again; repeat `conclave principal suspend` before clients return)"
        }
        A::ResumePrincipal => " (the suspension may come back; see `conclave principal list`)",
        A::ResumeAccount => " (the suspension may come back; see `conclave account list`)",
        A::DealOperatorShares => " (the old operator shares work again)",
        A::CancelKeyDeletion => " (cancel again within 7 days, or the keys are destroyed)",
        A::UpdateAlias | A::DeleteAlias => " (the aliases name their old keys again)",
        A::AdmitClients => " (the earlier client hold comes back)",
        A::Approve => " (approve again, if the request is still needed)",
        A::PutResidencyRules => " (the old rules come back)",
        _ if action.class() == Class::ChangesRights => " (the old rights come back)",
        _ => "",
    }
}
