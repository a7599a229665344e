//! The replicated list of verified backups, from which every node knows the age of the newest
//! backup.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use conclave_api::error::{RequestError, invalid};
use conclave_audit::parameters::Step;
use conclave_backup::backup_id;
use conclave_neighbour::Neighbour;
use conclave_proto::Feature;
use conclave_proto::record::{Backups, VerifiedBackup};
use conclave_store::{View, Write, public};
use prost::Message;

use crate::hosted::HostedDomain;
use crate::hosted::records::Guards;

const BACKUPS_MAX: usize = 32;
const LOCATION_BYTES_MAX: usize = 1_024;

/// A guarded change of the list, with the parameters for the audit entry.
pub(crate) struct ListUpdate {
    pub(crate) guards: Guards,
    pub(crate) writes: Vec<Write>,
    pub(crate) parameters: Vec<(&'static str, String)>,
}

/// Adds a backup to the list.
///
/// # Errors
/// If the backup claims a state that the domain has not reached, or is of another history. Such a
/// backup would silence the alert for old backups.
pub(crate) fn add_backup(
    hosted: &HostedDomain,
    mut backup: VerifiedBackup,
) -> Result<ListUpdate, RequestError> {
    let generation = hosted.operator_key()?.map_or(0, |operator| operator.generation.0);
    if !hosted.roster()?.last_recovery().precedes(backup.log_index) {
        return Err(invalid(
            "the backup is not of the history that began with the last recovery, restore or promotion; remove the old nodes from the endpoints, and make a new backup",
        ));
    }
    let id = public::VERIFIED_BACKUPS.id;
    let view = hosted.replica.view();
    let state = view.state();
    if backup.time_ms > state.time().0
        || backup.log_index > state.applied().0
        || backup.audit_size > state.head().size
        || backup.operator_generation > generation
    {
        return Err(invalid("the backup is newer than the state of the domain"));
    }
    if backup.location.len() > LOCATION_BYTES_MAX || backup.location.contains(char::is_control) {
        return Err(invalid("a location has at most 1024 bytes, and no control characters"));
    }
    backup.id = backup_id(backup.time_ms, backup.log_index);
    backup.verified_ms = state.time().0;
    let parameters = vec![
        Step::Verified.to_parameter(),
        ("backup", backup.id.clone()),
        ("location", backup.location.clone()),
        ("auditSize", backup.audit_size.to_string()),
    ];
    let mut backups = public::VERIFIED_BACKUPS.read(&view)?.unwrap_or_default().backups;
    backups.retain(|other| (&other.id, &other.location) != (&backup.id, &backup.location));
    backups.push(backup);
    backups.sort_by_key(|backup| backup.time_ms);
    drop_oldest(&mut backups);
    let writes = vec![Write::put(id, Backups { backups, ..Backups::default() }.encode_to_vec())];
    Ok(ListUpdate { guards: Guards::from([(id, view.guard(&id))]), writes, parameters })
}

/// The value of `data_disk_of` for `backup`, if it was written to `folder`: the name of this node if
/// it sees the backup on the file system of its data directory. An empty name proves nothing,
/// because two file systems may share a disk.
pub(crate) async fn find_data_disk(
    hosted: &HostedDomain,
    backup: &VerifiedBackup,
    folder: &Path,
) -> String {
    if !Feature::BackupDisks.is_in(hosted.feature_level()) {
        return String::new();
    }
    let id = backup_id(backup.time_ms, backup.log_index);
    let backups = folder.join("backups");
    let manifest = backups.join(format!("{id}.manifest"));
    let data = hosted.dir.path.clone();
    let compare = move || {
        let device = |path: PathBuf| path.metadata().ok().map(|found| found.dev());
        // On an overlay, only directories report the same device.
        manifest.exists() && device(backups).is_some_and(|it| Some(it) == device(data))
    };
    match Neighbour::new("the directory of a new backup").call(compare).await {
        Ok(true) => hosted.name.clone(),
        Ok(false) | Err(_) => String::new(),
    }
}

/// Shortens the list. Frequent backups to other places must not displace the key journal's backup.
fn drop_oldest(backups: &mut Vec<VerifiedBackup>) {
    while backups.len() > BACKUPS_MAX {
        let for_journal = backups.iter().rposition(|backup| backup.journal.is_some());
        backups.remove(usize::from(for_journal == Some(0)));
    }
}

#[cfg(test)]
mod tests {
    use conclave_proto::record::JournalBase;

    use super::*;

    #[test]
    fn the_list_keeps_the_newest_backup_that_the_journal_extends() {
        let backup = |time_ms| {
            let journal = (time_ms < 2).then(JournalBase::default);
            VerifiedBackup { time_ms, journal, ..VerifiedBackup::default() }
        };
        let mut backups: Vec<_> = (0..40).map(backup).collect();
        drop_oldest(&mut backups);
        assert!(backups.iter().map(|it| it.time_ms).eq([1].into_iter().chain(9..40)));
    }
}
