//! The data for `conclave status`: the status of this node and of all reachable members.
//!
//! The called node asks each member for its `local_status`. An attacker with a TLS key could answer in a
//! member's place, so an open node trusts a report only with a proof of the root key.

use std::sync::Arc;
use std::time::Instant;

use conclave_kms::accounts::suspended_since_ms;
use conclave_proto::peer::{FollowerProgress, NodeStatusRequest, NodeStatusResponse};
use conclave_proto::record::{Account, Backups, Member};
use conclave_proto::v1::{NodeActivity, NodeEvent, NodeEventKind, NodeStatus, StatusResponse};
use conclave_proto::{MemberRole, NodeState};
use conclave_replica::log::DiskSpace;
use conclave_replica::{Readiness, ReserveState};
use conclave_seal::RaftId;
use conclave_seal::keyring::rotation::DomainKeyEpochs;
use conclave_store::public;
use conclave_transport::call;
use futures::future::join_all;

use crate::hosted::HostedDomain;
use crate::hosted::hsm_token::HsmToken;
use crate::hosted::records::OrOmit;
use crate::hosted::restart_readiness::millis;
use crate::hosted::status_texts::{LOWER_THRESHOLD, NO_QUORUM, RECOVERY_PENDING, RESTORING_KEYS};
use crate::node::Node;
use crate::peer::client::STATUS_TIMEOUT;
use crate::peer::dialer::RequiredProof;

/// The limit on the `seal` and `version` fields of an unverified report. Real values fit, but an
/// impostor cannot use the fields to show operators a false start code or domain id.
const UNVERIFIED_WORD_BYTES_MAX: usize = 12;
/// An abbreviated commit id with the suffix `-dirty`.
const COMMIT_BYTES_MAX: usize = 16;
/// The newest backups among the events.
const BACKUP_EVENTS_MAX: usize = 8;

/// The status of this node, as reported to other nodes.
pub(crate) fn local_status(node: &Node, hosted: &HostedDomain) -> NodeStatusResponse {
    // Operators look here before a removal, so a new node must not seem complete for a moment.
    hosted.report_history(&node.findings);
    hosted.report_disk(&node.findings);
    hosted.report_hold(&node.findings);
    let replica = hosted.replica.status();
    let has_quorum = hosted.replica.has_quorum();
    let checkpoint = hosted.replica.checkpoints().pop();
    let active = node.certificates.active();
    let state = hosted.state();
    let domain_keys = DomainKeyEpochs::read(&hosted.replica.view()).or_omit();
    let detail = match hosted.detail() {
        detail if detail.is_empty() => hosted.seal().wait_reason(),
        detail => detail,
    };
    let sealed_cause = hosted.sealed_cause();
    let has_lower_threshold = hosted.seal().uncommitted_threshold().is_some();
    // Locks the seal, so the call must not be part of the expression below, which holds this lock.
    let kms_seal = hosted.kms_seal_status();
    let key_stores = hosted.key_store_status();
    let configured_seal = &node.config.seal.id;
    let seal = hosted.seal().newest_seal().as_ref().unwrap_or(configured_seal).kind();
    let (disk_free_bytes, disk_size_bytes) = hosted.dir.disk_usage().unwrap_or_default();
    // The fence is read first: the log of a node that is fenced for a while has stopped growing.
    let fenced_ms = hosted.replica.fence().map(|fence| millis(fence.age));
    let last_log_id = hosted.replica.last_log_id();
    let activity = report_activity(node, hosted);
    let followers = hosted.replica.followers().into_iter().map(|follower| FollowerProgress {
        raft_id: follower.raft_id,
        lag_ms: millis(follower.lag),
        round_trip_us: follower.round_trip.and_then(|time| time.as_micros().try_into().ok()),
    });
    let clock = hosted.replica.clock_status();
    NodeStatusResponse {
        name: hosted.name.clone(),
        clock_ms: clock.wall_ms,
        clock_held_ms: clock.held_ms,
        cluster_time_ms: clock.timestamp_ms.unwrap_or_default(),
        disk_free_bytes,
        disk_size_bytes,
        disk_days_left: hosted.disk_days_left(),
        raft_id: hosted.raft_id().0,
        state: state.as_str().to_owned(),
        seal: seal.as_str().to_owned(),
        applied_index: replica.applied_index,
        is_receiving_snapshot: Some(replica.is_receiving_snapshot),
        audit_size: replica.audit_size,
        audit_head: replica.audit_head.to_vec(),
        leader: replica.leader.filter(|_| has_quorum).unwrap_or_default(),
        has_quorum,
        checkpoint_index: checkpoint.map_or(0, |checkpoint| checkpoint.index.0),
        state_digest: checkpoint
            .map(|checkpoint| checkpoint.state_digest.to_vec())
            .unwrap_or_default(),
        term: replica.term,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        commit: node.commit.to_owned(),
        detail: match &replica.readiness {
            Readiness::Ready if replica.disk_space == DiskSpace::Exhausted => {
                "its disk is full: the Raft log waits for free space".to_owned()
            }
            Readiness::Ready if replica.disk_space == DiskSpace::Low => {
                "its disk is almost full or fails: free some space now, or see the node's log"
                    .to_owned()
            }
            Readiness::Sealed | Readiness::Ready if hosted.is_recovery_pending() => {
                RECOVERY_PENDING.to_owned()
            }
            Readiness::Ready if hosted.is_open() && hosted.is_restoring_keys() => {
                RESTORING_KEYS.to_owned()
            }
            Readiness::Ready if hosted.is_open() && !has_quorum => NO_QUORUM.to_owned(),
            Readiness::Ready
                if hosted.is_open() && hosted.replica.reserve().state == ReserveState::Released =>
            {
                "lives on its disk reserve: see docs/guides/full-disks.md".to_owned()
            }
            Readiness::Ready if hosted.is_open() && has_lower_threshold => {
                LOWER_THRESHOLD.to_owned()
            }
            Readiness::Ready if node.approved_seal(hosted) != *configured_seal => format!(
                "its configured seal needs an approval: `conclave operator change-seal {} --to {}{}`",
                hosted.name,
                configured_seal.kind().as_str(),
                configured_seal
                    .kms_key()
                    .map(|key| format!(" --kms-key {key}"))
                    .unwrap_or_default()
            ),
            Readiness::Ready if hosted.is_open() => String::new(),
            Readiness::Sealed | Readiness::Ready => detail,
            Readiness::Fenced => Readiness::Fenced.to_string(),
            readiness if detail.is_empty() || hosted.is_open() => readiness.to_string(),
            readiness => format!("{readiness}; {detail}"),
        },
        sealed_cause: sealed_cause.into(),
        unseal_progress: hosted.seal().operator_shares_held().into(),
        feature_level: conclave_store::FEATURE_LEVEL,
        drained: node.gate.leaving_reason().is_some(),
        certificate_not_after: active.material.expiry().not_after,
        ca_not_after: active.material.issuer_expiry().not_after,
        certificate_renew_after: active.material.expiry().renew_after,
        ca_renew_after: active.material.issuer_expiry().renew_after,
        end_dates: node.end_dates(),
        // Before the findings, which must be at least as new.
        journal_checked_start: Some(hosted.journal.checked_start()),
        findings: node.findings.list(),
        hsm_status: hosted.auto_seals.hsm().map(HsmToken::status).unwrap_or_default(),
        kms_seal,
        key_stores,
        retention_ms: node.config.backup.as_ref().map_or(0, |schedule| {
            schedule.retention_ms(hosted.roster().map_or(1, |roster| roster.voters().len()))
        }),
        has_backup_schedule: node.config.backup.is_some(),
        records_to_reencrypt: domain_keys.and_then(|keys| hosted.reencryption.left(keys.current)),
        spare_voters: replica.spare_voters,
        drill_id: hosted.leased_drill().or_omit().map(|drill| drill.id).unwrap_or_default(),
        region: node.region.clone(),
        zone: node.config.zone.clone(),
        fenced_ms,
        last_log_term: last_log_id.map_or(0, |id| id.leader_id.term),
        last_log_leader: last_log_id.map_or(0, |id| id.leader_id.node_id),
        last_log_index: last_log_id.map_or(0, |id| id.index),
        recovery_ms: hosted.recovery_ms().or_omit(),
        followers: followers.collect(),
        activity,
    }
}

/// `None` on a sealed node, which cannot tell the first account from the others.
fn report_activity(node: &Node, hosted: &HostedDomain) -> Option<NodeActivity> {
    if !hosted.is_open() {
        return None;
    }
    let mut activity = node.activity.lock().report()?;
    let Backups { backups, .. } =
        hosted.public_record(&public::VERIFIED_BACKUPS).or_omit().unwrap_or_default();
    let newest = backups.iter().rev().take(BACKUP_EVENTS_MAX);
    activity.events.extend(newest.map(|backup| NodeEvent {
        time_ms: backup.time_ms,
        kind: NodeEventKind::Backup.into(),
        ..NodeEvent::default()
    }));
    Some(activity)
}

/// The status of the cluster. All values are public, so a sealed node responds too. Concurrent
/// callers share a result, because each call to another node costs a TLS handshake.
pub(crate) async fn cluster_status(node: &Arc<Node>, local_only: bool) -> StatusResponse {
    if local_only {
        return collect_status(node, true).await;
    }
    let called = Instant::now();
    let mut last = node.status_cache.lock().await;
    // Reuse a report only if its collection began after this call, so no report is stale.
    if let Some((_, report)) = last.as_ref().filter(|(began, _)| *began >= called) {
        return report.clone();
    }
    let began = Instant::now();
    let report = collect_status(node, false).await;
    *last = Some((began, report.clone()));
    report
}

async fn collect_status(node: &Arc<Node>, local_only: bool) -> StatusResponse {
    let mut response = StatusResponse {
        cluster: node.cluster.to_string(),
        answered_by: node.name.clone(),
        ..StatusResponse::default()
    };
    let Some(hosted) = node.hosted() else {
        let material = &node.certificates.active().material;
        response.nodes.push(NodeStatus {
            id: node.name.clone(),
            state: NodeState::Sealed.as_str().to_owned(),
            seal: node.config.seal.id.kind().as_str().to_owned(),
            api: node.config.api.advertise.clone(),
            peer: node.config.peer.advertise.clone(),
            region: node.region.clone(),
            zone: node.config.zone.clone(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            commit: node.commit.to_owned(),
            detail: "belongs to no domain yet".to_owned(),
            certificate_not_after: material.expiry().not_after,
            ca_not_after: material.issuer_expiry().not_after,
            certificate_renew_after: material.expiry().renew_after,
            ca_renew_after: material.issuer_expiry().renew_after,
            end_dates: node.end_dates(),
            findings: node.findings.list(),
            ..NodeStatus::default()
        });
        return response;
    };
    let own_id = hosted.raft_id().0;
    response.domain = hosted.domain_name();
    response.domain_id = hosted.domain_id().0.to_vec();
    response.placement = hosted.placement_status().or_omit();
    response.drill = hosted.running_drill().or_omit();
    response.initialized = hosted.is_initialized();
    response.feature_level = hosted.feature_level();
    response.clients_held_since_ms = hosted.clients_held_since_ms().or_omit();
    response.recovery_point = hosted.roster().or_omit().recovery_point().cloned();
    let roster = hosted.roster().or_omit();
    response.removed_nodes = roster.removed_names().to_vec();
    response.lost_nodes = roster.lost_names();
    if let Some(epochs) = hosted.share_epochs().or_omit() {
        response.share_epoch = epochs.complete.number.0;
        response.share_threshold = epochs.complete.threshold.into();
        if let Some(pending) = epochs.pending {
            response.pending_epoch = pending.number.0;
            response.pending_threshold = pending.threshold.into();
            response.pending_missing =
                member_names(roster.share_holders(), pending.unacknowledged());
        }
    }
    let domain_keys = DomainKeyEpochs::read(&hosted.replica.view()).or_omit();
    if let Some(operator) = hosted.operator_key().or_omit() {
        let state = domain_keys.as_ref().map(|keys| operator.recovery_state(keys.current));
        response.set_recovery_key(state.unwrap_or_default());
        response.operator_threshold = operator.split.threshold().into();
        response.operator_shares = operator.split.shares().into();
        response.operator_generation = operator.generation.0;
        response.domain_id = operator.identity.domain().0.to_vec();
    }
    if let Some(DomainKeyEpochs { current, older, since_ms }) = domain_keys {
        response.domain_key = current;
        response.domain_key_since_ms = since_ms;
        response.records_to_reencrypt = older.is_empty().then_some(0);
        response.older_domain_keys = older;
    }
    if let Some(keys) = hosted.public_record(&public::PUBLIC_KEYS).or_omit() {
        response.audit_verifier_key = keys.audit_verifier;
    }

    let admissions = hosted.admissions().or_omit();
    let mut known: Vec<(Member, MemberRole)> =
        roster.replicas(&admissions).map(|(member, role)| (member.clone(), role)).collect();
    if !known.iter().any(|(member, _)| member.name == node.name) {
        known.push((node.member_record(own_id), MemberRole::Learner));
    }
    if hosted.is_recovery_pending() {
        // The records still list the members of the lost group.
        known.retain(|(member, _)| member.name == node.name);
        for (member, role) in &mut known {
            (member.raft_id, *role) = (own_id, MemberRole::Recovered);
        }
    }
    known.retain(|(member, _)| !local_only || member.name == node.name);
    let calls = known.into_iter().map(|(member, role)| {
        let hosted = &hosted;
        async move {
            let report = match member.name == node.name {
                true => None,
                false => fetch_member_status(node, hosted, &member).await.map(|(report, _)| report),
            };
            (member, role, report)
        }
    });
    let mut reports = join_all(calls).await;
    // Read the local status last, because this node may have lost its quorum while waiting for the
    // others.
    if let Some((.., own)) = reports.iter_mut().find(|(member, ..)| member.name == node.name) {
        *own = Some(local_status(node, &hosted));
    }
    let received = reports.iter().filter_map(|(_, _, report)| report.as_ref());
    let received = received.filter(|report| report.leader != 0).max_by_key(|report| report.term);
    // Among the reports that name a leader, the report with the highest term counts.
    let leader = received.map(|report| report.leader);
    let of_leader = reports.iter().find(|(member, ..)| leader == Some(member.raft_id));
    let of_leader = of_leader.and_then(|(.., report)| report.as_ref());
    let followers = of_leader.map(|report| report.followers.clone()).unwrap_or_default();
    for (member, role, report) in reports {
        let progress = followers.iter().find(|follower| follower.raft_id == member.raft_id);
        if leader == Some(member.raft_id) {
            response.leader = member.name.clone();
            let left = report.as_ref().and_then(|report| report.records_to_reencrypt);
            response.records_to_reencrypt = response.records_to_reencrypt.or(left);
            response.spare_voters = report.as_ref().and_then(|report| report.spare_voters);
        }
        let mut node = node_status(member, role, report);
        node.activity = node.activity.filter(|_| hosted.is_open());
        node.lag_ms = progress.map(|progress| progress.lag_ms);
        node.round_trip_us = progress.and_then(|progress| progress.round_trip_us);
        if (1..response.feature_level).contains(&node.feature_level) {
            node.detail = "too old for the feature level of the domain: upgrade it".to_owned();
        }
        response.nodes.push(node);
    }
    response.restart_readiness = hosted.restart_readiness(&node.config, &response.nodes).or_omit();
    response
}

/// The part of the status that a further account's clients need, to find a node that serves and to
/// verify its answers. The rest describes the domain's custody, or the use by all accounts.
pub(crate) fn reduce_status(status: StatusResponse, account: &Account) -> StatusResponse {
    let reduce = |node: NodeStatus| NodeStatus {
        id: node.id,
        raft_id: node.raft_id,
        state: node.state,
        api: node.api,
        region: node.region,
        zone: node.zone,
        role: node.role,
        version: node.version,
        feature_level: node.feature_level,
        term: node.term,
        has_quorum: node.has_quorum,
        drained: node.drained,
        clock_ms: node.clock_ms,
        ..NodeStatus::default()
    };
    StatusResponse {
        cluster: status.cluster,
        domain: status.domain,
        domain_id: status.domain_id,
        leader: status.leader,
        answered_by: status.answered_by,
        nodes: status.nodes.into_iter().map(reduce).collect(),
        initialized: status.initialized,
        feature_level: status.feature_level,
        audit_verifier_key: status.audit_verifier_key,
        clients_held_since_ms: status.clients_held_since_ms,
        recovery_point: status.recovery_point,
        caller_account: account.id.clone(),
        caller_account_name: account.name.clone(),
        caller_account_suspended_ms: suspended_since_ms(account),
        ..StatusResponse::default()
    }
}

/// The names of members by their Raft ids.
pub(crate) fn member_names(members: &[Member], ids: impl Iterator<Item = RaftId>) -> Vec<String> {
    let name = |id: RaftId| members.iter().find(|member| member.raft_id == id.0);
    ids.filter_map(name).map(|member| member.name.clone()).collect()
}

/// Returns the status of a member, and whether the member proved to be open on the same connection.
pub(crate) async fn fetch_member_status(
    node: &Node,
    hosted: &HostedDomain,
    member: &Member,
) -> Option<(NodeStatusResponse, bool)> {
    let to = Some((hosted.domain_id(), RaftId(member.raft_id)));
    let fetch = async |required| {
        let mut client =
            node.dialer.any_region().client(&member.name, &member.peer, to, required).ok()?;
        let reports = client
            .node_status(NodeStatusRequest { requester: hosted.raft_id().0, is_survey: false });
        call(STATUS_TIMEOUT, reports).await.ok()
    };
    let (proven, any) = tokio::join!(fetch(RequiredProof::Open), fetch(RequiredProof::None));
    if let Some(report) = proven {
        return Some((report, true));
    }
    let mut report = any?;
    // Only an open node can verify proofs, so only an open node distrusts a response without a
    // proof.
    if hosted.is_open() {
        // After a theft, operators compare the audit heads of the members. Hide the values that an
        // impostor could forge.
        (report.audit_size, report.audit_head) = (0, Vec::new());
        (report.checkpoint_index, report.state_digest) = (0, Vec::new());
        (report.leader, report.has_quorum, report.spare_voters) = (0, false, None);
        (report.raft_id, report.records_to_reencrypt) = (member.raft_id, None);
        report.clock_held_ms = 0;
        report.cluster_time_ms = 0;
        // An attacker with the member's TLS key can write these texts.
        report.findings.clear();
        report.followers.clear();
        report.end_dates.retain(|date| date.link.is_empty());
        report.kms_seal = None;
        report.key_stores.clear();
        report.has_backup_schedule = false;
        report.activity = None;
        report.detail.insert_str(0, "unverified: ");
        if !report.hsm_status.is_empty() {
            report.hsm_status.insert_str(0, "unverified: ");
        }
        for word in [&mut report.seal, &mut report.version] {
            word.truncate(word.floor_char_boundary(UNVERIFIED_WORD_BYTES_MAX));
        }
        report.commit.truncate(report.commit.floor_char_boundary(COMMIT_BYTES_MAX));
        if !report.is_in(NodeState::Sealed) && !report.is_in(NodeState::ShareReady) {
            report.state = NodeState::Unproven.as_str().to_owned();
            report.detail = "says that it is open, without proof".to_owned();
            if let Some(serial) = node.credentials.false_proof_serial(&member.name) {
                report.detail += &format!("; certificate serial {serial}");
            }
        }
    }
    Some((report, false))
}

fn node_status(member: Member, role: MemberRole, report: Option<NodeStatusResponse>) -> NodeStatus {
    let report = report.unwrap_or_else(|| NodeStatusResponse {
        state: NodeState::Unreachable.as_str().to_owned(),
        detail: "does not answer".to_owned(),
        raft_id: member.raft_id,
        ..NodeStatusResponse::default()
    });
    NodeStatus {
        id: member.name,
        raft_id: report.raft_id,
        state: report.state,
        seal: report.seal,
        applied_index: report.applied_index,
        audit_size: report.audit_size,
        audit_head: hex::encode(report.audit_head),
        api: member.api,
        peer: member.peer,
        region: member.region,
        zone: member.zone,
        role: role.as_str().to_owned(),
        version: report.version,
        commit: report.commit,
        feature_level: report.feature_level,
        detail: report.detail,
        sealed_cause: report.sealed_cause,
        unseal_progress: report.unseal_progress,
        term: report.term,
        clock_ms: report.clock_ms,
        clock_held_ms: report.clock_held_ms,
        cluster_time_ms: report.cluster_time_ms,
        disk_free_bytes: report.disk_free_bytes,
        disk_size_bytes: report.disk_size_bytes,
        disk_days_left: report.disk_days_left,
        drained: report.drained,
        certificate_not_after: report.certificate_not_after,
        ca_not_after: report.ca_not_after,
        certificate_renew_after: report.certificate_renew_after,
        ca_renew_after: report.ca_renew_after,
        end_dates: report.end_dates,
        findings: report.findings,
        journal_checked_start: report.journal_checked_start,
        hsm_status: report.hsm_status,
        kms_seal: report.kms_seal,
        key_stores: report.key_stores,
        has_backup_schedule: report.has_backup_schedule,
        activity: report.activity,
        has_quorum: report.has_quorum,
        checkpoint_index: report.checkpoint_index,
        state_digest: hex::encode(report.state_digest),
        ..NodeStatus::default()
    }
}
