//! What the commands say about a repository with more than one history.

use conclave_backup::{Catalog, ListedBackup};
use serde_json::{Value, json};

use crate::time::utc;

/// The cell of a backup in the column `HISTORY`.
pub(super) fn label(backup: &ListedBackup) -> String {
    let history = match backup.recovery_ms {
        None => return "-".to_owned(),
        Some(0) => "original".to_owned(),
        Some(recovery_ms) => format!("recovered {}", utc(recovery_ms)),
    };
    if backup.superseded_by.is_some() { history + ", superseded" } else { history }
}

/// Adds the history to the JSON description of a backup.
pub(super) fn with_history(mut described: Value, listed: Option<&ListedBackup>) -> Value {
    described["recovery_ms"] = json!(listed.and_then(|it| it.recovery_ms));
    described["superseded_by"] = json!(listed.and_then(|it| it.superseded_by.as_ref()));
    described
}

/// A paragraph that names the newest backups of the last two histories. Empty for a single history.
pub(super) fn describe_split(catalog: &Catalog) -> String {
    let Some(earlier) = catalog.backups().iter().rfind(|it| it.superseded_by.is_some()) else {
        return String::new();
    };
    describe_superseded(catalog, &earlier.id).map_or_else(String::new, |superseded| {
        format!(
            "\nThe repository has more than one history. {superseded} A restore takes the later history, unless you pass --backup.\n"
        )
    })
}

/// Says which history has superseded the backup `id`, if any.
pub(super) fn describe_superseded(catalog: &Catalog, id: &str) -> Option<String> {
    let later = catalog.get(catalog.get(id)?.superseded_by.as_ref()?)?;
    Some(format!(
        "Backup {id} is superseded: the domain was recovered, restored or promoted at {}, and {} is the newest backup of that later history.",
        utc(later.recovery_ms?),
        later.id
    ))
}
