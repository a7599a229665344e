//! The plan of `conclave backup import-keys`: a salvage into a running domain.

use conclave_proto::record::StagedKeys;
use zeroize::Zeroizing;

use crate::error::PlanError;
use crate::restore::files::{Query, RepositoryFiles};
use crate::restore::preview::Preview;
use crate::restore::source::Source;
use crate::restore::summary::JournalSummary;
use crate::restore::unreplayed::Unreplayed;

/// What an import adds.
#[derive(Debug)]
pub struct ImportPlan {
    /// The keys, under the key of the running domain.
    pub staged: StagedKeys,
    /// The statement for the operators.
    pub summary: JournalSummary,
}

/// Finds the keys of other histories that `live`, a new snapshot of a running domain, lacks. Objects
/// from before its present shares need the earlier shares too.
///
/// # Errors
/// If the snapshot is unusable, or [`PlanError::Needs`].
pub fn plan_import(
    live: Source<'_>,
    found: &RepositoryFiles,
    shares: &[Zeroizing<String>],
) -> Result<ImportPlan, PlanError> {
    let known = Query::for_import(live)?.known;
    let own_ms = live.history()?.time_ms;
    let mut rest = Unreplayed::new(found);
    rest.journal.objects.retain(|object| object.recovery_ms != own_ms);
    rest.select_backups(|history, backup| history != own_ms && !known.covers(backup.log_index));
    let mut summary = JournalSummary {
        listing_error: found.failure.clone(),
        unread_location: found.unread_location.clone(),
        ..JournalSummary::default()
    };
    let preview = Preview {
        source: live,
        keyring: &live.keyring()?,
        add_region: None,
        only_adds: true,
        revives: false,
    };
    let staged = rest.salvage(&preview, shares, &mut summary)?;
    Ok(ImportPlan { staged, summary })
}
