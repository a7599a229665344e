//! The replicated *cursors* of the audit log: the start of the history that the nodes keep, and the
//! position up to which each shipping target has acknowledged the log.

use conclave_api::error::{RequestError, internal};
use conclave_archive::keep::Cursor;
use conclave_audit::archive::ARCHIVE_TARGET;
use conclave_crypto::sha256;
use conclave_proto::audit::{AuditCursor, TargetSettings};
use conclave_store::{AuditStart, Kind, RecordId, View, public};

use crate::config::audit::{Audit, Destination};
use crate::hosted::HostedDomain;
use crate::hosted::records::Guards;

/// The resource in the entries of ArchiveAudit.
pub(super) const LOG_RESOURCE: &str = "audit-log";

/// The record with the cursor of a shipping target.
pub(crate) fn cursor_record(target: &str) -> RecordId {
    let digest = sha256(&[target.as_bytes()]);
    RecordId::new(Kind::AuditCursors, std::array::from_fn(|byte| digest[byte]))
}

/// The cursor in `record`, or `None` if the record is absent.
pub(crate) fn read_cursor(
    view: &impl View,
    record: &RecordId,
) -> Result<Option<AuditCursor>, RequestError> {
    Ok(public::read_message(view, *record)?)
}

/// The settings of `target` on this node. A target outside the configuration permits no archiving,
/// because its cursor may come from syslog.
pub(crate) fn target_settings(config: &Audit, target: &str) -> TargetSettings {
    let found = config.targets.iter().find(|configured| configured.name == target);
    let (kind, permits_archiving) = match found.map(|found| &found.destination) {
        Some(Destination::Files(_)) => ("files", true),
        Some(Destination::Syslog(settings)) => ("syslog", settings.permits_archiving),
        None if target == ARCHIVE_TARGET && config.archive.is_some() => ("archive", true),
        None => ("", false),
    };
    TargetSettings { kind: kind.to_owned(), permits_archiving }
}

impl HostedDomain {
    /// The start of the kept history, as applied here.
    pub(crate) fn audit_start(&self) -> Result<AuditStart, RequestError> {
        Ok(self.replica.view().audit_start()?)
    }

    /// The archive's cursor as applied here, with the guards for a change of it.
    pub(super) fn read_archive_cursor(&self) -> Result<(Cursor, Guards), RequestError> {
        let id = cursor_record(ARCHIVE_TARGET);
        let view = self.replica.view();
        let cursor =
            Cursor::parse(read_cursor(&view, &id)?.unwrap_or_default(), view.audit_start()?);
        let cursor =
            cursor.ok_or_else(|| internal("the cursor of the audit archive is unreadable"))?;
        Ok((cursor, [id, AuditStart::RECORD].map(|id| (id, view.guard(&id))).into()))
    }

    /// The cursors of the targets that have ever acknowledged an entry, as applied here. A target
    /// of `configured` without a record gets a cursor at the start of the kept history.
    pub(crate) fn shipping_cursors<'a>(
        &self,
        configured: impl IntoIterator<Item = &'a str>,
    ) -> Result<Vec<AuditCursor>, RequestError> {
        let next = self.audit_start()?.head.size;
        let view = self.replica.view();
        let mut cursors = Vec::new();
        for record in view.list(Kind::AuditCursors, Some(&AuditStart::RECORD), usize::MAX) {
            cursors.extend(read_cursor(&view, &record)?);
        }
        let configured = Vec::from_iter(configured);
        let is_forgotten = |it: &AuditCursor| it.archive.as_ref().is_some_and(|it| it.is_forgotten);
        cursors.retain(|it| !is_forgotten(it) || configured.contains(&it.target.as_str()));
        for target in configured {
            if cursors.iter().all(|cursor| cursor.target != *target) {
                cursors.push(AuditCursor { target: target.to_owned(), next, ..Default::default() });
            }
        }
        cursors.sort_by(|a, b| a.target.cmp(&b.target));
        Ok(cursors)
    }
}
