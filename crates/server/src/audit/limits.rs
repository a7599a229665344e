//! What keeps a segment of the audit log on the nodes, both against a command and against the trim.

use conclave_api::error::RequestError;
use conclave_archive::keep::Removable;
use conclave_proto::audit::{AuditCursor, TargetSettings};
use conclave_proto::record::Backups;
use conclave_seal::membership::LastRecovery;
use conclave_store::AuditStart;

use crate::audit::cursors::target_settings;
use crate::config::audit::Audit;
use crate::hosted::HostedDomain;

/// All full segments from `start` on.
pub(super) fn find_full_segments(hosted: &HostedDomain, start: &AuditStart) -> Removable {
    let later = hosted.replica.audit_segments().into_iter().filter(|it| it.0 > start.segment);
    Removable::new(later.map(|(number, entries)| (number, entries.start)).collect())
}

/// Keeps the entries that a shipping target lacks, unless the target is `forgotten`.
pub(super) fn limit_to_cursors(
    removable: &mut Removable,
    hosted: &HostedDomain,
    config: &Audit,
    forgotten: &[String],
) -> Result<(), RequestError> {
    for cursor in hosted.shipping_cursors(config.target_names())? {
        if !forgotten.contains(&cursor.target) {
            let (end, reason) = shipping_limit(&cursor, &target_settings(config, &cursor.target));
            removable.limit_to(end, reason);
        }
    }
    Ok(())
}

/// The first entry that the backups keep on the nodes, and the reason. `None` for a domain without
/// backups. The old group may have deleted the backups from before a recovery, so they do not count.
pub(super) fn backup_limit(list: &Backups, recovery: LastRecovery) -> Option<(u64, String)> {
    let own = list.backups.iter().filter(|backup| recovery.precedes(backup.log_index));
    match own.map(|backup| backup.audit_size).max() {
        Some(size) => Some((size, format!("the newest backup ends before entry {size}"))),
        None if list.backups.is_empty() => None,
        None => Some((0, "no backup was made since the last recovery; make a backup".to_owned())),
    }
}

/// The first entry that a target keeps on the nodes, and the reason.
fn shipping_limit(cursor: &AuditCursor, settings: &TargetSettings) -> (u64, String) {
    let AuditCursor { target, next, .. } = cursor;
    if settings.permits_archiving {
        return (*next, format!("the target {target} has not acknowledged entry {next}"));
    }
    let reason = match settings.kind.is_empty() {
        true => format!(
            "the target {target} is not in the leader's configuration; if the target is retired, give `conclave audit archive` the flag --forget-target {target}"
        ),
        false => format!(
            "syslog cannot confirm that the target {target} has stored the events; check with `conclave audit gaps`, and set permits_archiving = true for the target on every node"
        ),
    };
    (0, reason)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use conclave_proto::record::VerifiedBackup;

    use super::*;

    #[test]
    fn only_a_backup_since_the_last_recovery_permits_archiving() {
        let recovery = LastRecovery { time_ms: 1, log_index: 1_000 };
        let end = |list: &Backups| backup_limit(list, recovery).map(|(end, _)| end);
        let backup =
            |log_index, audit_size| VerifiedBackup { log_index, audit_size, ..Default::default() };
        let mut list = Backups::default();
        assert_eq!(end(&list), None);
        list.backups.push(backup(900, 800));
        assert_eq!(end(&list), Some(0));
        list.backups.push(backup(1_005, 70));
        assert_eq!(end(&list), Some(70));
    }

    #[test]
    fn a_syslog_cursor_permits_archiving_only_by_choice() {
        let targets = r#"
            files = [{ name = "disk", dir = "events" }]
            syslog = [
                { name = "plain", address = "siem:6514", ca = "ca.pem" },
                { name = "chosen", address = "siem:6514", ca = "ca.pem", permits_archiving = true },
            ]
        "#;
        let config = Audit::from_toml(targets, Path::new("/")).unwrap();
        for (target, expected_end, advice) in [
            ("disk", 70, "has not acknowledged entry 70"),
            ("chosen", 70, "has not acknowledged entry 70"),
            ("plain", 0, "set permits_archiving = true"),
            ("removed", 0, "--forget-target removed"),
        ] {
            let cursor = AuditCursor { target: target.into(), next: 70, ..Default::default() };
            let (end, reason) = shipping_limit(&cursor, &target_settings(&config, target));
            assert!(end == expected_end && reason.contains(advice), "{end}: {reason}");
        }
    }
}
