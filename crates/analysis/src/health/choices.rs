//! The *choices* of a site: set-ups that work as intended, but give up a protection. `doctor` states
//! what each one costs, and passes even with `--strict`.
//!
//! No text says that two things are on different disks, because a node cannot know that.

use conclave_proto::v1::{NodeStatus, StatusResponse};
use conclave_seal::SealKind;
use serde::Serialize;

use super::advice::find_outdated_reporter;
use super::journal;
use crate::account::CallerAccount;

/// A choice with its consequence.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Choice {
    /// A stable name for scripts, such as `one-node`.
    pub code: &'static str,
    /// What the choice costs.
    pub message: String,
}

/// The choices that the status shows. A further account sees too little for any.
pub fn find_choices(status: &StatusResponse) -> Vec<Choice> {
    let is_known = status.initialized
        && !CallerAccount::of(status).is_further()
        && find_outdated_reporter(status).is_none();
    if !is_known {
        return Vec::new();
    }
    let described = [
        ("one-node", describe_one_node(status)),
        ("seal-file", describe_key_files(status)),
        ("one-share", describe_shares(status)),
        ("backups-beside-data", describe_backup_disks(status)),
        ("backups-by-hand", describe_manual_backups(status)),
    ];
    let found = described.into_iter();
    found.filter_map(|(code, message)| Some(Choice { code, message: message? })).collect()
}

/// Takes the members from the records, because a node may report only itself.
fn describe_one_node(status: &StatusResponse) -> Option<String> {
    let text = "one node cannot notice a rolled-back disk, and nothing is served while it is down. After the loss of its machine, only a backup on another machine brings the keys back";
    (status.restart_readiness.as_ref()?.node_shares.len() == 1).then(|| text.to_owned())
}

fn describe_key_files(status: &StatusResponse) -> Option<String> {
    let has_key_file = |node: &&NodeStatus| node.seal == SealKind::File.as_str();
    let nodes = status.nodes.iter().filter(has_key_file);
    let names: Vec<&str> = nodes.map(|node| node.id.as_str()).collect();
    if names.is_empty() {
        return None;
    }
    let list = names.join(", ");
    let cost = match status.share_threshold {
        1 => format!("one disk or image of {list}, with its key, reveals all keys"),
        needed if names.len() >= needed as usize => {
            format!("any {needed} disks or images of {list}, with their keys, reveal all keys")
        }
        needed => format!(
            "a disk or image of {list}, with its key, reveals one of the {needed} node shares that reveal all keys"
        ),
    };
    Some(format!("with the seal file, {cost}"))
}

fn describe_shares(status: &StatusResponse) -> Option<String> {
    let power = "can alone add a node, and read all keys from a disk or a backup";
    match (status.operator_threshold, status.operator_shares) {
        (1, 1) => Some(format!(
            "one person holds all shares, and {power}. If that share is lost, no backup can be restored, and no node with the seal operator opens again"
        )),
        (1, shares) => Some(format!("the holder of any one of the {shares} shares {power}")),
        _ => None,
    }
}

/// With one node, this is the problem `backup-on-data-disk`.
fn describe_backup_disks(status: &StatusResponse) -> Option<String> {
    let readiness = status.restart_readiness.as_ref().filter(|it| it.node_shares.len() > 1)?;
    let nodes = readiness.backup_data_disks.join(", ");
    (!nodes.is_empty()).then(|| {
        format!("the recent backups are on the data disks of {nodes}, so no backup is left after the loss of all data disks")
    })
}

/// With a schedule, this is the problem `journal-off`.
fn describe_manual_backups(status: &StatusResponse) -> Option<String> {
    let has_backup = status.restart_readiness.as_ref()?.backup_ms != 0;
    let has_no_schedule = status.nodes.iter().all(|it| it.is_open() && !it.has_backup_schedule);
    let text = "no node reports a schedule for backups, and the key journal is off, so a restore loses every change since your last backup";
    (has_backup && has_no_schedule && !journal::is_on(journal::of(status)?))
        .then(|| text.to_owned())
}
