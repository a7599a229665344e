//! The review of a migration, which the operators see before they confirm.

use std::path::Path;

use conclave_migrate::{AuditedAction, DiskSummary, Loss, PolicyReview, Review, UnlockedDisk};
use serde_json::{Value, json};

use crate::output::{indented, lines, or_dash, printable, table};
use crate::time::utc;

pub(super) fn to_text(old: &UnlockedDisk, review: &Review, audit_out: Option<&Path>) -> String {
    let principals = review.principals.iter().map(|it| [it.name.clone(), it.roles.join(", ")]);
    let mut text =
        format!("{}\n{}\n", facts(old, review), table(["PRINCIPAL", "ROLES"], principals));
    text += &policies(review);
    if !review.grants.is_empty() {
        let rows = review.grants.iter().map(|grant| {
            [key_name(review, &grant.key), grant.grantee.clone(), grant.operations.join(", ")]
        });
        text += "\nThese grants allowed nothing so far, and will take effect:\n";
        text += &format!("{}\n", table(["KEY", "GRANTEE", "OPERATIONS"], rows));
    }
    if !review.overdue.is_empty() {
        let rows = review.overdue.iter();
        let rows = rows.map(|it| [key_name(review, &it.key), it.action.to_owned(), utc(it.due_ms)]);
        text += "\nThese dates have passed, so the node will act at once. Only a deletion waits for the end of --hold-clients:\n";
        text += &format!("{}\n", table(["KEY", "ACTION", "DUE"], rows));
    }
    text += "\nWhat changes, what is lost, and what is uncertain:\n";
    for notice in notices(old, review, audit_out.is_some()) {
        text += &format!("- {}\n", printable(&notice));
    }
    text
}

fn facts(old: &UnlockedDisk, review: &Review) -> String {
    let DiskSummary { domain, node, members, last, audit_head, .. } = old.summary();
    let Review { keys, key_versions, tombstones, .. } = review;
    let aliases: usize = review.aliases.values().map(Vec::len).sum();
    let time = utc(old.summary().time_ms);
    lines([
        (
            "domain",
            format!("{}, account {}, cluster {}", domain.name, domain.account, domain.cluster),
        ),
        ("disk of", format!("{node}, a member of {}", members.join(", "))),
        ("last write", format!("{time}, log entry {}, term {}", last.index, last.term)),
        ("last change", or_dash(&old.last_change().as_ref().map(describe).unwrap_or_default())),
        ("known as committed", old.summary().committed_index.to_string()),
        ("old audit log", format!("{}:{}", audit_head.size, hex::encode(audit_head.hash))),
        ("keys", format!("{keys}, with {key_versions} versions and {aliases} aliases")),
        ("destroyed keys", tombstones.to_string()),
    ])
}

/// Keys with the same policy and the same losses appear together.
fn policies(review: &Review) -> String {
    let mut sorted: Vec<&PolicyReview> = review.policies.iter().collect();
    sorted.sort_by_key(|policy| &policy.text);
    let mut text = String::new();
    for group in sorted.chunk_by(|a, b| (&a.text, &a.losses) == (&b.text, &b.losses)) {
        text += "\nThis key policy was only stored so far, and will be enforced, for\n";
        for policy in group {
            let origin = if policy.is_replaced { ", from --key-policy" } else { "" };
            text += &format!("  {}{origin}\n", printable(&key_name(review, &policy.key)));
        }
        text += &indented(&group[0].text);
        for Loss { principal, denied, conditional } in &group[0].losses {
            let principal = printable(principal);
            if !denied.is_empty() {
                text += &format!("  {principal} loses {}\n", denied.join(", "));
            }
            if !conditional.is_empty() {
                let actions = conditional.join(", ");
                text += &format!("  {principal} depends on conditions for {actions}\n");
            }
        }
    }
    text
}

fn notices(old: &UnlockedDisk, review: &Review, exports_audit: bool) -> Vec<String> {
    let DiskSummary { last, committed_index, .. } = old.summary();
    let mut notices = vec![format!(
        "Changes after log entry {} are lost. Of several disks, take the one with the highest term, then the highest entry.",
        last.index
    )];
    if last.index > *committed_index {
        notices.push(format!(
            "The log entries after {committed_index} are kept, although this disk does not show whether they were committed."
        ));
    }
    let uncertain = old.uncertain_changes();
    notices.extend(uncertain.iter().map(|it| format!("Kept, but uncertain: {}.", describe(it))));
    let mut add = |applies: bool, notice: &str| notices.extend(applies.then(|| notice.to_owned()));
    add(
        old.summary().has_unfinished_write,
        "The log ends in an interrupted write, which is left out. This node never acknowledged the write.",
    );
    add(
        true,
        "The domain gets a new id, root key, audit key and operator shares, and a single node. The old members and their seals are left out.",
    );
    add(
        true,
        match exports_audit {
            true => {
                "The old audit entries go only into --old-audit-out. The new log names their last hash."
            }
            false => {
                "The old audit entries are neither checked nor exported. The new log names their last hash."
            }
        },
    );
    add(
        true,
        "The old disk does not name its CA. The principals go to the certificates of the CA in the new configuration, so check that this is the CA of your clients.",
    );
    add(true, "Import tokens end, and a retry of an old request counts as a new request.");
    add(
        true,
        "Each key-administrator also gets the role key-importer, which imports need now. A key that was used in the last 30 days is protected against deletion.",
    );
    add(
        review.tombstones > 0,
        "The old disks may still hold the destroyed keys. The erasure of a key covers only the files of the new cluster.",
    );
    add(
        true,
        "The old nodes must never run again. Their disks and the old shares still open every key: destroy them after the migration.",
    );
    notices.extend(review.lockouts().map(|policy| {
        let key = key_name(review, &policy.key);
        format!("No key-administrator can change the policy of {key} afterwards. Replace the policy with --key-policy.")
    }));
    notices.extend(review.multi_region_keys.iter().map(|key| {
        let key = key_name(review, key);
        format!("The multi-region key {key} keeps its ARN without mrk-, and so can get no replica.")
    }));
    notices
}

fn describe(change: &AuditedAction) -> String {
    let AuditedAction { time_ms, action, principal, resources } = change;
    format!("{} {action} by {principal} {}", utc(*time_ms), resources.join(" "))
        .trim_end()
        .to_owned()
}

fn key_name(review: &Review, key: &str) -> String {
    match review.aliases.get(key).and_then(|aliases| aliases.iter().min()) {
        Some(alias) => format!("{key} ({alias})"),
        None => key.to_owned(),
    }
}

pub(super) fn to_json(old: &UnlockedDisk, review: &Review) -> Value {
    let source = old.summary();
    let action = |it: &AuditedAction| json!({ "time_ms": it.time_ms, "action": it.action, "principal": it.principal, "resources": it.resources });
    let loss = |it: &Loss| json!({ "principal": it.principal, "denied": it.denied, "conditional": it.conditional });
    let policies = review.policies.iter().map(|it| {
        let losses: Value = it.losses.iter().map(loss).collect();
        json!({ "key_id": it.key, "policy": it.text, "replaced": it.is_replaced, "losses": losses })
    });
    let grants = review.grants.iter().map(|it| {
        json!({
            "key_id": it.key,
            "grantee": it.grantee,
            "operations": it.operations,
            "grant_id": it.id,
        })
    });
    let principals =
        review.principals.iter().map(|it| json!({ "name": it.name, "roles": it.roles }));
    let overdue = review.overdue.iter();
    let overdue =
        overdue.map(|it| json!({ "key_id": it.key, "action": it.action, "due_ms": it.due_ms }));
    json!({
        "source": {
            "domain": source.domain.name,
            "domain_id": hex::encode(&source.domain.id),
            "node": source.node,
            "members": source.members,
            "snapshot_index": source.snapshot_index,
            "last_index": source.last.index,
            "last_term": source.last.term,
            "committed_index": source.committed_index,
            "unfinished_write": source.has_unfinished_write,
            "time_ms": source.time_ms,
            "last_change": old.last_change().as_ref().map(action),
            "uncertain_changes": old.uncertain_changes().iter().map(action).collect::<Value>(),
            "audit_key": old.audit_key().to_string(),
            "audit_size": source.audit_head.size,
            "audit_head": hex::encode(source.audit_head.hash),
        },
        "keys": review.keys,
        "key_versions": review.key_versions,
        "tombstones": review.tombstones,
        "principals": principals.collect::<Value>(),
        "policies": policies.collect::<Value>(),
        "grants": grants.collect::<Value>(),
        "overdue": overdue.collect::<Value>(),
        "locked_out_keys": review.lockouts().map(|it| json!(it.key)).collect::<Value>(),
        "multi_region_keys": review.multi_region_keys,
    })
}
