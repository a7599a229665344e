//! Stops a replica whose audit log is damaged.

use std::sync::Arc;

use crate::audit_log::AuditLogError;
use crate::core::{Core, stop_replica};

/// Verifies the older files of the audit log. The start reads only the newest file, to be quick.
pub(crate) fn verify_audit_files(core: &Arc<Core>) {
    let scrub = core.applied.audit_log().scrub();
    let files = scrub.files();
    match scrub.run(|| !core.is_stopped()) {
        Ok(_) if files == 0 || core.is_stopped() => {}
        Ok(checked) => {
            core.applied.audit_log().finish_scrub(checked);
            tracing::info!(files, "audit log verified");
        }
        Err(error) => stop_replica(core, error.to_string()),
    }
}

/// Stops the replica if `error` means that the audit log is damaged.
pub(crate) fn stop_if_damaged(core: &Arc<Core>, error: &AuditLogError) {
    if error.is_damage() {
        stop_replica(core, error.to_string());
    }
}
