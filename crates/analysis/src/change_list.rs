//! The changes among audit entries that a restore or a promotion undoes, with their consequences.

use std::collections::BTreeMap;

use conclave_audit::annotation::is_annotation;
use conclave_pki::{PrincipalName, lineage::parse_serial};
use conclave_proto::audit::{Entry, Outcome};
use serde_json::{Value, json};

use crate::text::{or_dash, printable, utc};

/// The maximum number of changes per action in the text. The JSON has all changes.
const SHOWN_PER_ACTION: usize = 20;

/// Successful changes, by action.
#[derive(Default)]
pub struct ChangeList {
    by_action: BTreeMap<String, Vec<LostChange>>,
}

struct LostChange {
    time_ms: u64,
    principal: String,
    /// The resources and the parameters.
    details: String,
    /// The command that repeats a revocation.
    command: Option<String>,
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
        };
        self.by_action.entry(entry.action.clone()).or_default().push(change);
    }

    /// A paragraph for each action. Empty without changes.
    pub fn to_text(&self) -> String {
        let mut text = String::new();
        for (action, changes) in &self.by_action {
            text += &format!(
                "\n{}, {} in total{}:\n",
                printable(action),
                changes.len(),
                effect(action, changes.iter().any(|it| it.details.contains(":key/mrk-")))
            );
            for LostChange { time_ms, principal, details, .. } in
                changes.iter().take(SHOWN_PER_ACTION)
            {
                let line = format!("  {}  {principal}  {}", utc(*time_ms), or_dash(details));
                text += &(printable(&line) + "\n");
            }
            if changes.len() > SHOWN_PER_ACTION {
                text += "  … (--output json lists all)\n";
            }
            for command in changes.iter().filter_map(|change| change.command.as_ref()) {
                text += &format!("    {command}\n");
            }
        }
        text
    }

    /// All changes, for scripts.
    pub fn to_json(&self) -> Vec<Value> {
        let mut changes = Vec::new();
        for (action, of_action) in &self.by_action {
            for LostChange { time_ms, principal, details, command } in of_action {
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
    const READS_AND_USES: [&str; 17] = [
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
        "RunDrill",
        "Unseal",
    ];
    let is_success = entry.outcome() == Outcome::Success;
    match entry.action.as_str() {
        "SynchronizeMultiRegionKey" | "UpdateLink" => {
            return is_success && is_change_by_a_link(entry);
        }
        "RecordCertificateUses" | "PruneCertificates" | "AssumeRoleWithWebIdentity" => {
            return false;
        }
        // Nodes take these actions too.
        "RenewCertificate" | "RevokeCertificate" | "RetireIssuingCa" => return is_success,
        _ => {}
    }
    let is_about_a_key = entry.resources.iter().any(|resource| resource.contains(":key/"));
    let is_routine_of_a_node = entry.principal.starts_with("node/") && !is_about_a_key;
    // Only the steps between the first entry and the closing entry of a procedure change records.
    let mut steps = entry.parameters.iter().filter(|it| it.name == "step");
    let is_frame = steps.any(|step| step.value == "begin" || step.value == "end");
    is_success
        && !is_routine_of_a_node
        && !is_frame
        && !READS_AND_USES.iter().any(|start| entry.action.starts_with(start))
}

/// The command that repeats the revocation in `entry`. People paste the command into a shell, so
/// only a checked name and a checked serial go into it.
fn revoke_command(entry: &Entry) -> Option<String> {
    if entry.action != "RevokeCertificate" {
        return None;
    }
    let serial = parse_serial(&entry.parameters.iter().find(|it| it.name == "Serial")?.value)?;
    let mut owners = entry.resources.iter().filter_map(|resource| resource.split_once('/'));
    let (flag, name) = owners.find(|(kind, _)| ["principal", "node"].contains(kind))?;
    let name: PrincipalName = name.parse().ok()?;
    Some(format!("conclave certificate revoke {serial} --{flag} {name} --unseen"))
}

/// Most greetings and most steps of a synchronization change neither a link nor a copy.
fn is_change_by_a_link(entry: &Entry) -> bool {
    const CHANGES: [&str; 8] = [
        "Suspended",
        "Created",
        "Relisted",
        "MaterialStored",
        "NewVersion",
        "Dropped",
        "PrimaryLost",
        "DeletionDate",
    ];
    entry.parameters.iter().any(|it| CHANGES.contains(&it.name.as_str()))
}

/// The consequence of undoing an action, for the actions that need care after a restore.
fn effect(action: &str, has_multi_region_key: bool) -> &'static str {
    match action {
        "CreateKey" | "RotateKey" | "RotateKeyOnDemand" if has_multi_region_key => {
            " (data under the new key material can never be decrypted, unless a linked domain has \
             a copy)"
        }
        "CreateKey" | "ImportKeyMaterial" | "ImportTransitKey" | "RotateKey"
        | "RotateKeyOnDemand" => " (data under the new key material can never be decrypted)",
        "DisableKey" | "ScheduleKeyDeletion" | "DestroyKey" | "DeleteImportedKeyMaterial" => {
            " (the keys come back)"
        }
        "AddLink" => " (run `conclave link add` again)",
        "RemoveLink" => " (the link comes back as suspended; run `conclave link remove` again)",
        "SuspendLink" | "UpdateLink" => " (every link is suspended until `conclave link add`)",
        "ReplicateKey" => " (the replicas keep working in the other domains)",
        "UpdatePrimaryRegion" => " (check the primary after `conclave link add`)",
        "SynchronizeMultiRegionKey" => {
            " (versions return after `conclave link add`; replicate a lost replica again)"
        }
        "RevokeCertificate" => {
            " (the certificates and their access keys work again; run the commands below before \
             clients return)"
        }
        "RenewCertificate" => {
            " (nodes refuse the new certificates; issue others with `conclave pki issue`)"
        }
        "EnrolClient" => {
            " (the principals and their certificates are lost, and unexpired tokens from before \
             the loss work again)"
        }
        "CreateEnrolmentToken" => " (the tokens stop working)",
        "CreateIssuingCa" | "EnableIssuingCa" => " (check `conclave certificate ca status`)",
        "RetireIssuingCa" => {
            " (the key of the CA comes back; run `conclave certificate ca retire`)"
        }
        "RemoveIssuer" | "RemoveTrust" => {
            " (the subjects can get new credentials; repeat the removal before clients return)"
        }
        "PutIssuer" => {
            " (dropped keys come back, and new keys are lost; see `conclave issuer list`)"
        }
        "DealOperatorShares" => " (the old operator shares work again)",
        "CancelKeyDeletion" => " (cancel again within 7 days, or the keys are destroyed)",
        "DeletePrincipal" | "SetPrincipalRoles" | "DeleteAccessKey" | "RevokeGrant"
        | "RetireGrant" | "PutKeyPolicy" | "UpdateRole" | "DeleteRole" => {
            " (the old rights come back)"
        }
        _ => "",
    }
}
