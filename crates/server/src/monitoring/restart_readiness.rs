//! The metrics for *restart readiness*: the ways in which the domain could open again.

use conclave_kms::journal::JournalMode;
use conclave_proto::v1::{BackupState, NodeShareState};
use conclave_seal::restart_readiness::WAYS;
use prometheus_client::registry::Registry;

use crate::config::Config;
use crate::hosted::HostedDomain;
use crate::hosted::records::OrOmit;
use crate::monitoring::families::{gauges, label, optional_gauge};

pub(super) fn register_restart_readiness(
    registry: &mut Registry,
    hosted: &HostedDomain,
    config: &Config,
) {
    let Some(readiness) = hosted.restart_readiness(config, &[]).or_omit() else { return };
    let ways = WAYS.map(|way| (label("way", way), readiness.ways.iter().any(|it| it == way)));
    gauges(registry, "restart_way_bool", "1 if the domain could open again in this way", ways);
    let losses = readiness.single_losses.iter().map(|loss| (label("loss", loss), true));
    gauges(registry, "restart_single_loss_bool", "A loss that would remove all ways", losses);

    let shares =
        readiness.operator_shares.iter().map(|it| (label("share", it.share), it.is_proved));
    gauges(registry, "operator_share_proved_bool", "1 if the last proof is recent", shares);
    let nodes = || readiness.node_shares.iter().map(|it| (label("node", &it.node), it.state()));
    let files = nodes().map(|(node, state)| (node, state != NodeShareState::Damaged));
    gauges(registry, "share_file_intact_bool", "0 if a node reports a damaged share file", files);
    let hsms = nodes().filter_map(|(node, state)| match state {
        NodeShareState::Stored | NodeShareState::Damaged => None,
        state => Some((node, state == NodeShareState::Unwrapped)),
    });
    gauges(registry, "hsm_unwraps_bool", "1 if the HSM passed its last check, within a day", hsms);

    let is_fresh = Some(readiness.backup() == BackupState::Fresh);
    optional_gauge(registry, "backup_fresh_bool", "1 if a recent verified backup exists", is_fresh);
    let lacks = Some(readiness.backup_lacks_key_version);
    let help = "1 if a key version is newer than the newest verified backup";
    optional_gauge(registry, "backup_lacks_key_version_bool", help, lacks);
    let age = hosted.best_time_ms().saturating_sub(readiness.backup_ms) / 1000;
    let age = (readiness.backup() != BackupState::Missing).then_some(age);
    optional_gauge(registry, "backup_age_seconds", "Age of the newest verified backup", age);
    let until = readiness.restorable_until_ms.map(|until_ms| until_ms / 1000);
    let help = "Time up to which a restore would return every change; 0 if none is known to work";
    optional_gauge(registry, "backup_restorable_until_timestamp_seconds", help, until);

    let journal = readiness.journal.as_ref().filter(|it| it.mode != JournalMode::Off.name());
    let waiting = journal.map(|journal| journal.waiting_keys);
    let help = "Keys with material that the key journal has yet to save";
    optional_gauge(registry, "backup_journal_waiting_keys", help, waiting);
    let age = journal.map(|journal| match journal.oldest_waiting_ms {
        0 => 0,
        since_ms => hosted.best_time_ms().saturating_sub(since_ms) / 1000,
    });
    let help = "Age of the oldest material or change that the key journal has yet to save";
    optional_gauge(registry, "backup_journal_oldest_waiting_seconds", help, age);
}
