//! Stops a replica whose audit log is damaged.

use std::sync::Arc;

use crate::audit_log::AuditLogError;
use crate::core::{Core, stop_replica};

/// Verifies the older files of the audit log. The start reads only the newest file, to be quick.
pub(crate) fn verify_audit_files(core: &Arc<Core>) {
    while !core.is_stopped() {
        let (scrub, start) = {
            let audit_log = core.applied.audit_log();
            (audit_log.scrub(), audit_log.first_segment())
        };
        let files = scrub.files();
        let checked = scrub.run(|| !core.is_stopped());
        let mut audit_log = core.applied.audit_log();
        // Archiving has removed files during the scrub, so the result is void.
        if audit_log.first_segment() != start {
            continue;
        }
        match checked {
            Ok(checked) => audit_log.finish_scrub(checked),
            Err(error) => return stop_replica(core, error.to_string()),
        }
        if files > 0 && !core.is_stopped() {
            tracing::info!(files, "audit log verified");
        }
        return;
    }
}

/// Stops the replica if `error` means that the audit log is damaged.
pub(crate) fn stop_if_damaged(core: &Arc<Core>, error: &AuditLogError) {
    if error.is_damage() {
        stop_replica(core, error.to_string());
    }
}
