//! Formats the *restart readiness* for `status` and `doctor`: the ways in which the domain could
//! open again if all nodes stopped now.

use conclave_proto::v1::{FindingKind, NodeShareState, NodeStatus, RestartReadiness};
use conclave_seal::SealKind;
use serde_json::{Value, json};

use super::journal;
use crate::text::utc;

/// The line in `conclave status`.
pub fn summary(readiness: &RestartReadiness, nodes: &[NodeStatus]) -> String {
    let refusals = [FindingKind::TlsFilesRefused, FindingKind::ConfigRefused];
    let is_stuck =
        |node: &&NodeStatus| node.findings.iter().any(|it| refusals.contains(&it.kind()));
    let stuck: Vec<_> = nodes.iter().filter(is_stuck).map(|node| node.id.as_str()).collect();
    let has_kms =
        |id: &str| nodes.iter().any(|it| it.id == id && it.seal == SealKind::Kms.as_str());
    let shares = readiness.node_shares.iter();
    let failed = shares.filter(|it| it.state() == NodeShareState::HsmFailed && has_kms(&it.node));
    let failed: Vec<_> = failed.map(|share| share.node.as_str()).collect();
    let mut text = describe_ways(readiness, nodes);
    if let Some(needs) = describe_needed_nodes(readiness) {
        text = format!("{text}; but {needs}");
    }
    if !failed.is_empty() {
        text = format!("the KMS of {} FAILS; {text}", failed.join(", "));
    }
    match stuck.is_empty() {
        true => text,
        false => format!(
            "{} would NOT start, see `conclave doctor`; otherwise: {text}",
            stuck.join(", ")
        ),
    }
}

fn describe_ways(readiness: &RestartReadiness, nodes: &[NodeStatus]) -> String {
    // The way `hsm` covers all automatic seals.
    let has = |seal: SealKind| nodes.iter().any(|node| node.seal == seal.as_str());
    let names = [(SealKind::Pkcs11, "hsm"), (SealKind::Kms, "kms"), (SealKind::File, "key files")];
    let used: Vec<_> = names.into_iter().filter(|(seal, _)| has(*seal)).map(|it| it.1).collect();
    let automatic = if used.is_empty() { "hsm".to_owned() } else { used.join(" and ") };
    let ways = readiness.ways.join(" or ").replace("hsm", &automatic);
    let losses = readiness.single_losses.join(" or ");
    if ways.is_empty() {
        "NO proved way to open again; see `conclave doctor`".to_owned()
    } else if losses.is_empty() {
        format!(
            "can open again through {ways}; also after the loss of one share, one node or the backup"
        )
    } else {
        format!("can open again through {ways}; NOT after the loss of {losses}")
    }
}

/// The nodes that a restart of the whole cluster needs. `None` if any majority is enough.
pub fn describe_needed_nodes(readiness: &RestartReadiness) -> Option<String> {
    let (count, among) = (readiness.nodes_needed, readiness.nodes_needed_among.join(", "));
    (count != 0).then(|| {
        format!("if all nodes stop, not every majority is certain to open again, but any {count} of {among} are")
    })
}

/// The remedy for [`describe_needed_nodes`].
pub const NEEDED_NODES_REMEDY: &str = "bring back, replace or remove each member that has no share of the newest root key. If too few of these nodes return from a restart, run `conclave operator recover` at each node that stays sealed";

/// The time up to which a restore would return every change. `None` from a node that is too old to tell.
pub fn describe_restorable(readiness: &RestartReadiness) -> Option<String> {
    Some(match readiness.restorable_until_ms? {
        0 => "no restore is known to work".to_owned(),
        until_ms => utc(until_ms),
    })
}

/// The readiness for scripts.
pub fn to_json(readiness: &RestartReadiness) -> Value {
    let time = |ms: u64| (ms != 0).then(|| utc(ms));
    let word =
        |name: &str, prefix: &str| name.trim_start_matches(prefix).to_lowercase().replace('_', "-");
    let operator_shares = readiness.operator_shares.iter().map(
        |it| json!({ "share": it.share, "proved": it.is_proved, "last_proof": time(it.proved_ms) }),
    );
    let node_shares = readiness.node_shares.iter().map(|it| {
        let state = word(it.state().as_str_name(), "NODE_SHARE_STATE_");
        json!({ "node": it.node, "state": state, "last_check": time(it.checked_ms) })
    });
    json!({
        "ways": readiness.ways,
        "single_losses": readiness.single_losses,
        "nodes_needed": (readiness.nodes_needed != 0).then_some(readiness.nodes_needed),
        "nodes_needed_among": readiness.nodes_needed_among,
        "operator_shares": operator_shares.collect::<Vec<_>>(),
        "node_shares": node_shares.collect::<Vec<_>>(),
        "backup": word(readiness.backup().as_str_name(), "BACKUP_STATE_"),
        "last_backup": time(readiness.backup_ms),
        "backup_data_disks": readiness.backup_data_disks,
        "restorable_until": readiness.restorable_until_ms.and_then(time),
        "backup_lacks_key_version": readiness.backup_lacks_key_version,
        "journal": readiness.journal.as_ref().map(journal::to_json),
    })
}
