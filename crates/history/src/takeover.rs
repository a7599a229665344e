//! What a history records about the log indexes of other histories. Later restores and imports skip
//! the objects that it has *taken over*, and the retention may delete them.

use conclave_backup::{JournalCoverage, read_restores};
use conclave_proto::Feature;
use conclave_proto::record::{JournalRestores, LogRange};
use conclave_proto::seal::Recovered;
use conclave_store::{ReadError, View};

/// The record for the transaction of a recovery, whose offline step has resulted in `recovered`.
pub fn record_takeover(
    view: &impl View,
    recovered: &Recovered,
    now_ms: u64,
) -> Result<JournalRestores, ReadError> {
    let earlier = read_restores(view)?;
    let replayed_index = recovered.replayed.map_or(0, |replayed| replayed.log_index);
    let covered = JournalCoverage::read(view, recovered.committed_index.max(replayed_index))?;
    let mut rejected = JournalCoverage::from(earlier.rejected);
    rejected
        .extend(recovered.rejected.iter().map(|it| LogRange { first: it.first, last: it.last }));
    let loses_uses = !recovered.lossless
        && !recovered.migrated
        && Feature::ContinuousBackup.is_in(view.feature_level());
    Ok(JournalRestores {
        covered: covered.into_ranges(),
        pending_sha256: recovered.keys_sha256.clone(),
        rejected: rejected.into_ranges(),
        uses_unknown_until_ms: if loses_uses { now_ms } else { earlier.uses_unknown_until_ms },
    })
}

/// The record once a node has added the keys of `objects`. If it has `skipped` a key, a later restore
/// or import must read them all again.
pub fn record_salvage(
    restores: JournalRestores,
    objects: &[LogRange],
    skipped: usize,
) -> JournalRestores {
    let mut coverage = JournalCoverage::from(restores.covered);
    if skipped == 0 {
        coverage.extend(objects.iter().copied());
    }
    JournalRestores { covered: coverage.into_ranges(), ..restores }
}
