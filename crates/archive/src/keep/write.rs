//! Adds a file to the archive: first the file, then its summary, and then the cursor moves. After a
//! crash in between, the next leader cuts the same file, and keeps the stored one.

use conclave_audit::archive::{FileFacts, Summary, append_link};
use conclave_proto::audit::ArchiveExtract;

use super::cursor::Cursor;
use super::host::{Archivist, CursorChange, KeepError};
use crate::files::{compute, read_packed};

/// The next file, in memory.
pub struct BuiltFile {
    /// Begins at the cursor.
    pub facts: FileFacts,
    /// The content of the file.
    pub compressed: Vec<u8>,
    /// For the summary.
    pub extract: ArchiveExtract,
}

impl Archivist<'_> {
    /// Stores the file that follows `cursor`, and moves the cursor.
    pub async fn add_file(&self, cursor: &Cursor, built: &BuiltFile) -> Result<(), KeepError> {
        cursor.check_location(self.files).await?;
        let identity = match cursor.takes_any_location() {
            true => Some(self.add_identity().await?),
            false => None,
        };
        let facts = self.store_file(cursor, built).await?;
        let signing = self.host.sign_summary(cursor.links.clone(), facts, built.extract.clone());
        let (link, summary) = signing.await?;
        let stored = self.files.read(&link.path()).await?;
        let wanted = link.clone();
        let is_stored = move || stored.is_ok_and(|it| Summary::open(&it, &wanted).is_ok());
        if !compute(self.files, is_stored).await? {
            self.files.write(&link.path(), &summary).await?;
        }

        let advance = |present: &mut Cursor| {
            let is_unmoved = present.head == cursor.head && present.links == cursor.links;
            present.head = built.facts.end.clone();
            append_link(&mut present.links, link.clone());
            present.state.audit_key = built.facts.header.audit_key.to_string();
            present.state.is_rewound = false;
            present.state.is_forgotten = false;
            if let Some(identity) = &identity {
                present.state.identity.clone_from(identity);
            }
            is_unmoved
        };
        self.host.update_cursor(CursorChange::Written(link.clone()), &advance).await
    }

    /// Writes the file, unless the archive has it, or has had it until it expired. Returns the facts of
    /// the stored file, which an earlier audit key may have signed.
    async fn store_file(&self, cursor: &Cursor, built: &BuiltFile) -> Result<FileFacts, KeepError> {
        let path = built.facts.path(built.extract.first_ms);
        let has_expired = built.facts.end.size <= cursor.state.rewound_from
            && self.host.expiry().has_passed(built.extract.last_ms);
        match read_packed(self.files, &path).await? {
            Ok(stored) if stored == built.compressed => return Ok(built.facts.clone()),
            Ok(stored) => {
                let facts = compute(self.files, move || FileFacts::verify(&stored)).await?;
                if let Some(facts) = facts.ok().filter(|it| it.has_entries_of(&built.facts)) {
                    return Ok(facts);
                }
            }
            Err(absence) if absence.is_removed() && has_expired => return Ok(built.facts.clone()),
            Err(_) => {}
        }
        self.files.write(&path, &built.compressed).await?;
        Ok(built.facts.clone())
    }
}
