//! Removes the oldest segments from the nodes, once the archive has proved to have their entries.

use conclave_store::AuditStart;

use super::cursor::{Cursor, last_links_before};
use super::host::{Archivist, CursorChange, KeepError};

impl Archivist<'_> {
    /// Moves the start of the window from that of `cursor` to `start`.
    pub async fn trim(&self, cursor: &Cursor, start: &AuditStart) -> Result<(), KeepError> {
        let first = cursor.start.head.size;
        let end = start.head.size;
        let mut links = self.read_links(cursor).await?;
        let trimmed = last_links_before(&cursor.trimmed, &links, end);
        links.retain(|link| first < link.entries.end && link.entries.start < end);
        let reached = links
            .iter()
            .try_fold(first, |next, link| (link.entries.start == next).then_some(link.entries.end));
        if reached != Some(end) {
            return Err(KeepError::Node(format!(
                "the archive's files do not cover the entries {first} to {}",
                end - 1
            )));
        }
        let expired = self.reread_with_second_voter(&links).await?;
        let advance = |present: &mut Cursor| {
            // After any damage, the next step reads the files again.
            let is_unmoved = present.start == cursor.start
                && present.state.damage_ms == cursor.state.damage_ms
                && present.head.size >= end;
            present.start = start.clone();
            present.trimmed.clone_from(&trimmed);
            is_unmoved
        };
        let segments = cursor.start.segment..start.segment;
        let change = CursorChange::Trimmed { segments, first, start: start.clone(), expired };
        self.host.update_cursor(change, &advance).await
    }
}
