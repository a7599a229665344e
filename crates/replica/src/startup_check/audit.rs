//! Stops a replica whose audit log is damaged.

use std::sync::Arc;

use crate::audit_log::SegmentsError;
use crate::core::{Core, give_up};

/// Verifies the older files of the audit log. The start reads only the newest file, to be quick.
pub(crate) fn verify_audit_files(core: &Arc<Core>) {
    let scrub = core.applied.segments().scrub();
    let files = scrub.files();
    match scrub.run(|| !core.is_stopped()) {
        Ok(_) if files == 0 || core.is_stopped() => {}
        Ok(checked) => {
            core.applied.segments().checked(checked);
            tracing::info!(files, "audit log verified");
        }
        Err(error) => give_up(core, error.to_string()),
    }
}

/// Stops the replica if `error` means that the audit log is damaged.
pub(crate) fn stop_if_damaged(core: &Arc<Core>, error: &SegmentsError) {
    if error.is_damage() {
        give_up(core, error.to_string());
    }
}
