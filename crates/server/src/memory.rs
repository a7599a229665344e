//! Protection of the secrets in process memory.

use std::time::Duration;

use conclave_memory::{PageKind, ProcessHardening, Usage, prepare, usage};
use tracing::{info, warn};

use crate::findings::{FindingKind, Findings};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The finding outlasts the last unlocked secret by this many checks, a quarter of an hour. Secrets
/// of requests live for moments, and no scrape would see them.
const CHECKS_UNTIL_CLEAR: u32 = 900;

/// Protects the memory of the process, and logs the protections. Must run before the first secret
/// exists.
pub(crate) fn protect_memory(best: PageKind) {
    let process = ProcessHardening::apply();
    let secret_pages = prepare(best);
    info!(%secret_pages, "memory: {process}");
}

/// Reports the secrets that spill over into weaker pages or into unlocked memory.
pub(crate) async fn warn_of_unlocked_secrets(findings: Findings) {
    let (mut spills, mut has_weaker_pages) = (Spills::default(), false);
    loop {
        let usage = usage();
        if usage.has_weaker_pages && !has_weaker_pages {
            has_weaker_pages = true;
            warn!(
                "the kernel refuses memfd_secret pages, so secrets are on mlock pages, which root can read; raise LimitMEMLOCK, or use a kernel with memfd_secret"
            );
        }
        let was_recent = spills.is_recent();
        spills.observe(&usage);
        if spills.is_recent() && !was_recent {
            warn!(
                secrets = usage.secrets,
                unlocked = usage.on_heap,
                locked_bytes = usage.mapped,
                "no more memory can be locked for secrets: they may be swapped out; raise LimitMEMLOCK, or run without swap"
            );
        }
        let detail = spills
            .is_recent()
            .then(|| format!("{} now, {} since the start", usage.on_heap, usage.on_heap_total));
        findings.set(FindingKind::SecretsUnlocked, "", detail);
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// Remembers whether a secret was on the heap lately.
#[derive(Default)]
struct Spills {
    total: u64,
    checks_left: u32,
}

impl Spills {
    fn observe(&mut self, usage: &Usage) {
        self.checks_left = match usage.on_heap > 0 || usage.on_heap_total > self.total {
            true => CHECKS_UNTIL_CLEAR,
            false => self.checks_left.saturating_sub(1),
        };
        self.total = usage.on_heap_total;
    }

    fn is_recent(&self) -> bool {
        self.checks_left > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_that_lived_between_two_checks_is_reported_for_a_while() {
        let mut spills = Spills::default();
        let mut reports = |on_heap, on_heap_total| {
            let usage = Usage { on_heap, on_heap_total, ..usage() };
            let checks = (0..2 * CHECKS_UNTIL_CLEAR).filter(|_| {
                spills.observe(&usage);
                spills.is_recent()
            });
            checks.count() as u32
        };
        assert_eq!(reports(0, 0), 0);
        assert_eq!(reports(0, 1), CHECKS_UNTIL_CLEAR);
        assert_eq!(reports(1, 2), 2 * CHECKS_UNTIL_CLEAR);
    }
}
