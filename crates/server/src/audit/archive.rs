//! `conclave audit archive`: removes the oldest *segments* (files) of the audit log from all nodes.
//!
//! The command commits a later start of the kept history, and each replica then deletes its files.
//! A node cannot see whether the caller keeps the export. So the leader enforces limits that no
//! caller can lift: the minimum retention and the configured shipping targets. A further limit is
//! the newest backup that an operator has reported. A majority of the voters must have the complete,
//! verified history.

use std::sync::Arc;

use conclave_api::error::{RequestError, internal, invalid, precondition, unavailable};
use conclave_audit::entry::MAX_TEXT;
use conclave_audit::parameters::Step;
use conclave_audit::{Checkpoint, Head};
use conclave_input::time::DAY_MS;
use conclave_proto::audit::{AuditCursor, TargetSettings};
use conclave_proto::record::Backups;
use conclave_proto::v1::{ArchiveAuditRequest, ArchiveAuditResponse};
use conclave_seal::membership::LastRecovery;
use conclave_store::{AuditStart, View, Write, public};

use crate::admin::procedure::AdminProcedure;
use crate::audit::cursors::{cursor_record, target_settings};
use crate::audit::read::{audit_hash_at, read_chain_entries};
use crate::audit::signer::AuditSigner;
use crate::config::audit::Audit;
use crate::hosted::HostedDomain;
use crate::hosted::records::Guards;

/// The leader reads every entry that it archives. 16 segments take a few seconds.
const SEGMENTS_PER_CALL: usize = 16;
const FORGOTTEN_TARGETS_MAX: usize = 16;
pub(super) const RESOURCE: &str = "audit-log";

/// The segments that may leave.
pub(super) struct Removable {
    /// The number and the first index of each segment that may become the oldest, in order.
    pub(super) starts: Vec<(u64, u64)>,
    /// Why later segments stay.
    pub(super) limit: String,
}

impl Removable {
    /// All full segments from `start` on.
    pub(super) fn after(hosted: &HostedDomain, start: &AuditStart) -> Self {
        let later = hosted.replica.audit_segments().into_iter().filter(|it| it.0 > start.segment);
        let starts = later.map(|(number, entries)| (number, entries.start)).collect();
        Self { starts, limit: "the newest segment is not full".to_owned() }
    }

    /// Keeps the entries that a shipping target lacks, unless the target is `forgotten`.
    pub(super) fn limit_to_cursors(
        &mut self,
        hosted: &HostedDomain,
        config: &Audit,
        forgotten: &[String],
    ) -> Result<(), RequestError> {
        for cursor in hosted.shipping_cursors(config.target_names())? {
            if !forgotten.contains(&cursor.target) {
                let (end, reason) =
                    shipping_limit(&cursor, &target_settings(config, &cursor.target));
                self.limit_to(end, reason);
            }
        }
        Ok(())
    }

    /// Keeps the entries from `end` on.
    pub(super) fn limit_to(&mut self, end: u64, reason: String) {
        let allowed = self.starts.partition_point(|(_, first)| *first <= end);
        if allowed < self.starts.len() {
            self.starts.truncate(allowed);
            self.limit = reason;
        }
    }
}

/// Archives the next segments before `request.end`, and reports how far archiving may go.
pub(crate) async fn archive_audit(
    procedure: &AdminProcedure<'_>,
    request: &ArchiveAuditRequest,
) -> Result<ArchiveAuditResponse, RequestError> {
    let ArchiveAuditRequest { export_location, forget_targets, .. } = request;
    if export_location.len() > MAX_TEXT || forget_targets.len() > FORGOTTEN_TARGETS_MAX {
        return Err(invalid("give at most 16 targets, and a location of at most 2048 bytes"));
    }
    let hosted = procedure.hosted;
    procedure.set_resources(&[RESOURCE]);
    let _lock = procedure.lock_and_refresh().await?;
    let passed_ms = hosted.replica.majority_time_ms().ok_or_else(|| cannot_archive(hosted))?;
    if request.export_checkpoint.is_empty() && !forget_targets.is_empty() {
        return forget_without_export(procedure, forget_targets).await;
    }
    hosted.require_complete_history()?;
    if let Some(survey) = hosted.find_too_few_copies(procedure.roster()?.voters()).await {
        return Err(precondition(format!(
            "no majority of the voters has the complete, verified audit history: {survey}. Repeat the command when these nodes have caught up"
        )));
    }
    let guard = hosted.replica.view().guard(&AuditStart::RECORD);
    let start = hosted.audit_start()?;
    let (mut removable, export_size) =
        find_removable(procedure, request, &start, passed_ms).await?;
    let mut response = ArchiveAuditResponse {
        first: start.head.size,
        removable_end: removable.starts.last().map_or(start.head.size, |(_, first)| *first),
        limit: removable.limit.clone(),
    };
    removable.limit_to(request.end, String::new());
    let Some(&(segment, end)) = removable.starts.iter().take(SEGMENTS_PER_CALL).next_back() else {
        let parameters = [Step::Check.to_parameter()];
        procedure.commit_result(Guards::new(), Vec::new(), &parameters, &[RESOURCE]).await?;
        return Ok(response);
    };

    let head = extend_head(hosted, start.head.clone(), end).await?;
    let mut parameters = vec![
        ("first", start.head.size.to_string()),
        ("end", end.to_string()),
        ("segments", format!("{}-{}", start.segment, segment - 1)),
        ("root", hex::encode(head.root())),
        ("exportSize", export_size.to_string()),
        ("exportLocation", export_location.clone()),
    ];
    let mut writes = vec![AuditStart { segment, head }.to_write()];
    let mut forgotten = Vec::new();
    for cursor in hosted.shipping_cursors([])? {
        if forget_targets.contains(&cursor.target) {
            writes.push(Write::delete(cursor_record(&cursor.target)));
            forgotten.push(cursor.target);
        }
    }
    parameters.extend((!forgotten.is_empty()).then(|| ("forgottenTargets", forgotten.join(","))));
    // Cursors and backups only move forward, so these records need no guards.
    let guards = [(AuditStart::RECORD, guard)].into();
    procedure.commit_result(guards, writes, &parameters, &[RESOURCE]).await?;
    response.first = end;
    Ok(response)
}

/// The refusal of a node that lacks the time of a majority. A client also shows it as a warning on
/// its way to the leader, so it must not claim that the endpoints are wrong.
fn cannot_archive(hosted: &HostedDomain) -> RequestError {
    let reason = match hosted.replica.status().leader == Some(hosted.raft_id().0) {
        true => "does not know the clocks of a majority yet",
        false => {
            "is a follower; the call goes on to the other endpoints, and fails only if the leader is not among them"
        }
    };
    unavailable(format!("only the leader archives, and {} {reason}", hosted.name))
}

/// Lets the leader trim the log again after a target is retired. No entry leaves by this call, and
/// only the nodes' configuration can name an archive.
async fn forget_without_export(
    procedure: &AdminProcedure<'_>,
    names: &[String],
) -> Result<ArchiveAuditResponse, RequestError> {
    if procedure.node.config.audit.archive.is_none() {
        return Err(precondition(
            "without audit.archive_to, a target is forgotten only together with an export; add --in",
        ));
    }
    require_retired(procedure, names)?;
    let cursors = procedure.hosted.shipping_cursors([])?.into_iter();
    let known: Vec<String> =
        cursors.map(|cursor| cursor.target).filter(|it| names.contains(it)).collect();
    let writes = known.iter().map(|name| Write::delete(cursor_record(name))).collect();
    procedure
        .commit_result(Guards::new(), writes, &[("forgottenTargets", known.join(","))], &[RESOURCE])
        .await?;
    let first = procedure.hosted.audit_start()?.head.size;
    Ok(ArchiveAuditResponse {
        first,
        removable_end: first,
        limit: "no export was given".to_owned(),
    })
}

fn require_retired(procedure: &AdminProcedure<'_>, names: &[String]) -> Result<(), RequestError> {
    if let Some(name) =
        procedure.node.config.audit.target_names().find(|name| names.iter().any(|it| it == name))
    {
        return Err(precondition(format!(
            "the target {name} is still in the configuration of {}; remove the target on every node first",
            procedure.hosted.name
        )));
    }
    Ok(())
}

/// Applies all limits. Also returns the size of the exported log.
async fn find_removable(
    procedure: &AdminProcedure<'_>,
    request: &ArchiveAuditRequest,
    start: &AuditStart,
    passed_ms: u64,
) -> Result<(Removable, u64), RequestError> {
    let (hosted, config) = (procedure.hosted, &procedure.node.config.audit);
    let export_size = check_export(hosted, request, start).await?;
    let mut removable = Removable::after(hosted, start);
    removable.limit_to(export_size, format!("the export ends before entry {export_size}"));

    require_retired(procedure, &request.forget_targets)?;
    removable.limit_to_cursors(hosted, config, &request.forget_targets)?;
    let backups = hosted.public_record(&public::VERIFIED_BACKUPS)?.unwrap_or_default();
    if let Some((end, reason)) = backup_limit(&backups, hosted.roster()?.last_recovery()) {
        removable.limit_to(end, reason);
    }

    let days = config.retention_days_min;
    let cutoff_ms = passed_ms.saturating_sub(days * DAY_MS);
    if let Some(end) = first_young_end(hosted, &removable.starts, cutoff_ms).await? {
        let reason = format!("later entries are too young for audit.retention_days_min = {days}");
        removable.limit_to(end - 1, reason);
    }
    Ok((removable, export_size))
}

/// The first entry that the backups keep on the nodes, and the reason. `None` for a domain without
/// backups. The old group may have deleted the backups from before a recovery, so they do not count.
pub(super) fn backup_limit(list: &Backups, recovery: LastRecovery) -> Option<(u64, String)> {
    let own = list.backups.iter().filter(|backup| recovery.precedes(backup.log_index));
    match own.map(|backup| backup.audit_size).max() {
        Some(size) => Some((size, format!("the newest backup ends before entry {size}"))),
        None if list.backups.is_empty() => None,
        None => Some((0, "no backup was made since the last recovery; make a backup".to_owned())),
    }
}

/// The first entry that a target keeps on the nodes, and the reason.
fn shipping_limit(cursor: &AuditCursor, settings: &TargetSettings) -> (u64, String) {
    let AuditCursor { target, next, .. } = cursor;
    if settings.permits_archiving {
        return (*next, format!("the target {target} has not acknowledged entry {next}"));
    }
    let reason = match settings.kind.is_empty() {
        true => format!(
            "the target {target} is not in the leader's configuration; if the target is retired, give `conclave audit archive` the flag --forget-target {target}"
        ),
        false => format!(
            "syslog cannot confirm that the target {target} has stored the events; check with `conclave audit gaps`, and set permits_archiving = true for the target on every node"
        ),
    };
    (0, reason)
}

/// Checks that the export belongs to this history, and begins early enough. Returns the size of the
/// exported log. An operator alone cannot get a signed checkpoint from `conclave audit export`.
async fn check_export(
    hosted: &Arc<HostedDomain>,
    request: &ArchiveAuditRequest,
    start: &AuditStart,
) -> Result<u64, RequestError> {
    let key = AuditSigner::current(hosted)?.key;
    let checkpoint = Checkpoint::verify(&request.export_checkpoint, &key).map_err(|error| {
        invalid(format!(
            "the export is not from this domain, or ends before its audit key was replaced: {error}"
        ))
    })?;
    let (first, size) = (start.head.size, hosted.replica.view().state().head().size);
    if request.export_first > first {
        return Err(precondition(format!(
            "the export begins at entry {}, and the nodes keep the entries from {first} on; give the earlier exports too",
            request.export_first
        )));
    }
    if checkpoint.size >= first
        && (checkpoint.size > size
            || audit_hash_at(hosted, checkpoint.size).await? != checkpoint.head)
    {
        return Err(precondition(
            "the export is from another history of this domain, such as the history before a recovery; export the log again",
        ));
    }
    Ok(checkpoint.size)
}

/// The end of the oldest segment with an entry after `cutoff_ms`. Times never decrease in the log,
/// so a binary search finds the segment.
async fn first_young_end(
    hosted: &Arc<HostedDomain>,
    starts: &[(u64, u64)],
    cutoff_ms: u64,
) -> Result<Option<u64>, RequestError> {
    let (mut low, mut high) = (0, starts.len());
    while low < high {
        let middle = low.midpoint(high);
        let (_, end) = starts[middle];
        let last = read_chain_entries(hosted, end - 1, end).await?;
        match last.first().is_some_and(|entry| entry.time_ms <= cutoff_ms) {
            true => low = middle + 1,
            false => high = middle,
        }
    }
    Ok(starts.get(low).map(|(_, end)| *end))
}

/// Extends `head` to `size` entries. The frontier at an old size is stored nowhere.
async fn extend_head(
    hosted: &Arc<HostedDomain>,
    mut head: Head,
    size: u64,
) -> Result<Head, RequestError> {
    while head.size < size {
        for entry in read_chain_entries(hosted, head.size, size).await? {
            head.verify_and_append(&entry).map_err(|error| internal(error.to_string()))?;
        }
    }
    Ok(head)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use conclave_proto::record::VerifiedBackup;

    use super::*;
    use crate::config::audit::Audit;

    #[test]
    fn only_a_backup_since_the_last_recovery_permits_archiving() {
        let recovery = LastRecovery { time_ms: 1, log_index: 1_000 };
        let end = |list: &Backups| backup_limit(list, recovery).map(|(end, _)| end);
        let backup =
            |log_index, audit_size| VerifiedBackup { log_index, audit_size, ..Default::default() };
        let mut list = Backups::default();
        assert_eq!(end(&list), None);
        list.backups.push(backup(900, 800));
        assert_eq!(end(&list), Some(0));
        list.backups.push(backup(1_005, 70));
        assert_eq!(end(&list), Some(70));
    }

    #[test]
    fn a_syslog_cursor_permits_archiving_only_by_choice() {
        let targets = r#"
            files = [{ name = "disk", dir = "events" }]
            syslog = [
                { name = "plain", address = "siem:6514", ca = "ca.pem" },
                { name = "chosen", address = "siem:6514", ca = "ca.pem", permits_archiving = true },
            ]
        "#;
        let config = Audit::from_toml(targets, Path::new("/")).unwrap();
        for (target, expected_end, advice) in [
            ("disk", 70, "has not acknowledged entry 70"),
            ("chosen", 70, "has not acknowledged entry 70"),
            ("plain", 0, "set permits_archiving = true"),
            ("removed", 0, "--forget-target removed"),
        ] {
            let cursor = AuditCursor { target: target.into(), next: 70, ..Default::default() };
            let (end, reason) = shipping_limit(&cursor, &target_settings(&config, target));
            assert!(end == expected_end && reason.contains(advice), "{end}: {reason}");
        }
    }
}
