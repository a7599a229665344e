//! Rereads the files of the window, one at a time. A small domain may take years to fill its window,
//! and must learn of damage sooner.

use conclave_audit::archive::Link;

use super::host::{Archivist, KeepError};
use crate::files::Absence;

/// One leader's pass over the window.
#[derive(Default)]
pub struct Scrub {
    /// The rest of the pass, oldest first.
    unscrubbed: Vec<Link>,
    /// The last damage that the pass knows of. After a later one, its links may be void.
    damage_ms: u64,
}

impl Scrub {
    /// Looks for the newest summary and for the identity.
    pub async fn look(archivist: Archivist<'_>) -> Result<(), KeepError> {
        let cursor = archivist.host.read_cursor()?;
        let Some(newest) = cursor.newest() else { return Ok(()) };
        if !archivist.files.has(&newest.path()).await? {
            archivist.read_summary_or_rewind(newest).await?;
        }
        archivist.keep_identity(&cursor).await
    }

    /// Rereads the next file, and returns the number of its entries. A failure ends the pass.
    pub async fn reread_next(&mut self, archivist: Archivist<'_>) -> Result<u64, KeepError> {
        let cursor = archivist.host.read_cursor()?;
        let mut links = std::mem::take(&mut self.unscrubbed);
        if cursor.newest().is_none() {
            return Ok(0);
        }
        if links.is_empty() || self.damage_ms != cursor.state.damage_ms {
            links = archivist.read_links(&cursor).await?;
        }
        let expiry = archivist.host.expiry();
        links.retain(|link| {
            link.entries.start >= cursor.start.head.size && !expiry.may_have_passed(link.last_ms)
        });
        let Some(link) = links.pop() else { return Ok(0) };
        let summary = archivist.read_summary_or_rewind(&link).await?;
        match archivist.check_file(&summary).await {
            // A warm copy would only undo the operators' rule. The trim writes one when it needs it.
            Ok(_) | Err(KeepError::Absent { absence: Absence::Cold, .. }) => {}
            Err(problem) => archivist.repair(&summary, problem).await?,
        }
        self.damage_ms = archivist.host.read_cursor()?.state.damage_ms;
        self.unscrubbed = links;
        Ok(link.entries.end - link.entries.start)
    }
}
