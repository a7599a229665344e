//! `conclave audit archive`: removes the oldest *segments* (files) of the audit log from all nodes.
//!
//! The command commits a later start of the kept history, and each replica then deletes its files.
//! A node cannot see whether the caller keeps the export. So the leader enforces limits that no
//! caller can lift: the minimum retention and the configured shipping targets. A further limit is
//! the newest backup that an operator has reported. A majority of the voters must have the complete,
//! verified history.

use std::sync::Arc;

use conclave_api::error::{RequestError, internal, invalid, precondition, unavailable};
use conclave_archive::keep::Removable;
use conclave_audit::archive::ARCHIVE_TARGET;
use conclave_audit::entry::MAX_TEXT;
use conclave_audit::parameters::Step;
use conclave_audit::{Checkpoint, Head};
use conclave_input::time::DAY_MS;
use conclave_proto::Feature;
use conclave_proto::audit::AuditCursor;
use conclave_proto::v1::{ArchiveAuditRequest, ArchiveAuditResponse};
use conclave_store::{AuditStart, View, Write, public};
use prost::Message;

use crate::admin::procedure::AdminProcedure;
use crate::audit::archiver::prepare_adoption;
use crate::audit::cursors::{LOG_RESOURCE, cursor_record};
use crate::audit::limits::{backup_limit, find_full_segments, limit_to_cursors};
use crate::audit::read::{audit_hash_at, read_chain_entries};
use crate::audit::signer::AuditSigner;
use crate::hosted::HostedDomain;
use crate::hosted::records::Guards;

/// The leader reads every entry that it archives. 16 segments take a few seconds.
const SEGMENTS_PER_CALL: usize = 16;
const FORGOTTEN_TARGETS_MAX: usize = 16;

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
    procedure.set_resources(&[LOG_RESOURCE]);
    let _lock = procedure.lock_and_refresh().await?;
    let passed_ms = hosted.replica.majority_time_ms().ok_or_else(|| cannot_archive(hosted))?;
    if request.adopt_location {
        return adopt_location(procedure).await;
    }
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
        procedure.commit_result(Guards::new(), Vec::new(), &parameters, &[LOG_RESOURCE]).await?;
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
            forgotten.push(cursor.target.clone());
            writes.push(forget(hosted, cursor));
        }
    }
    parameters.extend((!forgotten.is_empty()).then(|| ("forgottenTargets", forgotten.join(","))));
    // Cursors and backups only move forward, so these records need no guards.
    let guards = [(AuditStart::RECORD, guard)].into();
    procedure.commit_result(guards, writes, &parameters, &[LOG_RESOURCE]).await?;
    response.first = end;
    Ok(response)
}

/// Ends a target. The archive keeps its links, because only they lead a reader to its files.
fn forget(hosted: &HostedDomain, mut cursor: AuditCursor) -> Write {
    let record = cursor_record(&cursor.target);
    match &mut cursor.archive {
        Some(state) if Feature::ForgottenArchive.is_in(hosted.feature_level()) => {
            state.is_forgotten = true;
            Write::put(record, cursor.encode_to_vec())
        }
        _ => Write::delete(record),
    }
}

/// Makes the leader's location the archive. The leader then writes what it lacks of the window.
async fn adopt_location(
    procedure: &AdminProcedure<'_>,
) -> Result<ArchiveAuditResponse, RequestError> {
    let hosted = procedure.hosted;
    Feature::AuditArchive
        .require(hosted.feature_level())
        .map_err(|it| precondition(it.to_string()))?;
    let identity = prepare_adoption(procedure.node, hosted).await?;
    let (mut cursor, guards) = hosted.read_archive_cursor()?;
    let location = procedure.node.archive.as_ref().map(|it| it.settings.to.to_string());
    let parameters =
        [("identity", hex::encode(&identity)), ("archive", location.unwrap_or_default())];
    cursor.state.identity = identity;
    let writes =
        vec![Write::put(cursor_record(ARCHIVE_TARGET), cursor.to_record().encode_to_vec())];
    procedure.commit_result(guards, writes, &parameters, &[LOG_RESOURCE]).await?;
    let first = cursor.start.head.size;
    Ok(ArchiveAuditResponse {
        first,
        removable_end: first,
        limit: "no export was given".to_owned(),
    })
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
        .commit_result(
            Guards::new(),
            writes,
            &[("forgottenTargets", known.join(","))],
            &[LOG_RESOURCE],
        )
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
    let mut removable = find_full_segments(hosted, start);
    removable.limit_to(export_size, format!("the export ends before entry {export_size}"));

    require_retired(procedure, &request.forget_targets)?;
    limit_to_cursors(&mut removable, hosted, config, &request.forget_targets)?;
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
