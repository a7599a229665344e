//! Protection of the secrets in process memory.

use std::time::Duration;

use conclave_memory::{PageKind, ProcessHardening, prepare, usage};
use tracing::{info, warn};

use crate::findings::{FindingKind, Findings};

const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Protects the memory of the process, and logs the protections. Must run before the first secret
/// exists.
pub(crate) fn protect_memory(best: PageKind) {
    let process = ProcessHardening::apply();
    let secret_pages = prepare(best);
    info!(%secret_pages, "memory: {process}");
    if secret_pages == PageKind::Heap {
        warn!(
            "no memory can be locked for secrets: they may be swapped out; raise LimitMEMLOCK, or run without swap"
        );
    }
}

/// Logs a warning when secrets spill over into unlocked memory.
pub(crate) async fn warn_of_unlocked_secrets(findings: Findings) {
    let mut warn_above = 0;
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let usage = usage();
        let unlocked = (usage.on_heap > 0).then(|| format!("{} secrets", usage.on_heap));
        findings.set(FindingKind::SecretsUnlocked, "", unlocked);
        if usage.on_heap > warn_above {
            warn!(
                secrets = usage.secrets,
                unlocked = usage.on_heap,
                locked_bytes = usage.mapped,
                "no more memory can be locked for secrets: raise LimitMEMLOCK"
            );
            warn_above = usage.on_heap.saturating_mul(2);
        }
    }
}
