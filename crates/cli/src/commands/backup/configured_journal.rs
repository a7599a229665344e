//! Reads the key journal from the new node's `[backup]`, for a backup from another location.

use std::path::Path;

use conclave_backup::{Manifest, Repository};
use conclave_server::Config;
use conclave_server::recovery::{self, JournalOptions, RecoverError, RecoveryInput, SavedKeys};
use zeroize::Zeroizing;

/// The keys that `backup` lacks, and a note for the operators. `None` unless the configured location
/// has the journal. A call to a hanging location fails after a node's usual deadline.
pub(super) async fn read(
    config: &Path,
    (backup, source): (&Manifest, &RecoveryInput),
    shares: &[Zeroizing<String>],
    options: &JournalOptions,
) -> Result<Option<(SavedKeys, String)>, RecoverError> {
    let Some(schedule) = Config::load(config)?.backup else { return Ok(None) };
    let Some(repository) = Repository::connect(&schedule.to).await? else { return Ok(None) };
    let is_newer = |log_index| log_index > backup.log_index;
    let newer = repository.newest_backup(backup.domain, is_newer).await?;
    let saved = recovery::read_saved_keys(source, &repository, shares, options).await?;
    if saved.summary().unread_location.is_some() {
        return Ok(None);
    }
    let location = schedule.to;
    let note = match newer {
        None => format!("The key journal was read from {location}."),
        // The retention deletes the objects that all backups of that location cover.
        Some(Manifest { id, .. }) => format!(
            "WARNING: The key journal was read from {location}, whose newer backup {id} may have further keys. Restore that backup, unless you want the older state."
        ),
    };
    Ok(Some((saved, note)))
}
