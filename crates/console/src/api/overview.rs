//! The status with its traffic and events, the links, and the checks of `conclave doctor`.

use std::time::Duration;

use conclave_analysis::account::CallerAccount;
use conclave_analysis::activity::Activity;
use conclave_analysis::health::journal::{self, JournalJson};
use conclave_analysis::health::{
    Observation, PlacementJson, Problem, check_domain_id, explain_no_quorum, find_choices,
    has_quorum, is_current, run_checks,
};
use conclave_client::{Client, ClientError};
use conclave_input::time::now_ms;
use conclave_inspect::health::{PolicyCheck, check_policies, fetch_status};
use conclave_proto::v1::{
    FindingKind, ListLinksRequest, NodeStatus, QuotaUse, StatusRequest, StatusResponse,
};
use conclave_proto::{Exception, LinkCondition};
use serde::{Deserialize, Serialize};

use super::call::Call;
use crate::command::Command;
use crate::error::CallError;
use crate::web::response::CallResult;

/// A node waits up to 2 s for silent members, and up to 2 s for an earlier caller.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);
/// Enough to pass over a silent node, and short for a cluster whose nodes are all sealed.
const PROBE_TIMEOUT: Duration = Duration::from_millis(1500);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NodeRequest {
    name: String,
    /// HOST:PORT for clients, or empty if unknown.
    #[serde(default)]
    api: String,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(super) struct Health {
    domain: String,
    /// Null if the domain has a single account.
    account: Option<String>,
    /// Such an account sees no links, drills, backups and receipts.
    is_further_account: bool,
    /// The beginning of the names of the account's principals. Empty in the first account.
    name_prefix: String,
    quotas: Vec<Quota>,
    leader: String,
    no_quorum: Option<String>,
    is_unproven: bool,
    spare_voters: Option<u32>,
    placement: Option<PlacementJson>,
    drill_targets: Vec<String>,
    backup_ms: u64,
    restorable_until_ms: u64,
    journal: Option<JournalJson>,
    nodes: Vec<Member>,
    link_findings: Vec<LinkFinding>,
    /// The call `calendar` adds those that need the cluster's records.
    problems: Vec<Problem>,
    choices: Vec<String>,
    /// Null for a further account, and for an unproven status.
    activity: Option<Activity>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct Quota {
    quota: String,
    used: u32,
    max: u32,
    is_nearly_used: bool,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct LinkFinding {
    link: String,
    is_broken: bool,
    detail: String,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(super) struct NodeCommands {
    seal: String,
    drain: String,
    undrain: String,
    replace: String,
    remove: String,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(super) struct Link {
    name: String,
    state: String,
    reason: String,
    regions: Vec<String>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(super) struct PolicyReview {
    problems: Vec<Problem>,
    choices: Vec<String>,
    gap: Option<String>,
}

/// A node. A value that is not known, or that a further account may not see, is 0, empty or null.
#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct Member {
    name: String,
    state: String,
    role: String,
    seal: String,
    region: String,
    zone: String,
    drained: bool,
    has_quorum: bool,
    lag_ms: Option<u64>,
    round_trip_us: Option<u64>,
    detail: String,
    hsm_status: String,
    api: String,
    peer: String,
    version: String,
    feature_level: u32,
    term: u64,
    applied_index: u64,
    audit_size: u64,
    disk_free_bytes: u64,
    disk_size_bytes: u64,
    certificate_not_after_ms: i64,
    ca_not_after_ms: i64,
}

/// The status, with all else that the checks need.
pub(super) async fn observe(call: &Call) -> CallResult<Observation> {
    let began_ms = now_ms();
    let (status, is_open) = match poll_status(call.client()).await {
        // All valid credentials may ask for the status, so the trust has ended.
        Err(error)
            if error.name() == Exception::AccessDenied.name()
                && call.domain.certificate.is_none() =>
        {
            return Err(CallError::signed_out());
        }
        fetched => fetched?,
    };
    Ok(Observation {
        status,
        is_unproven: call.domain.id.is_some() && !is_open,
        time_ms: began_ms..=now_ms(),
        client_expiry: call.own_certificate(),
    })
}

pub(super) async fn health(call: Call) -> CallResult<Health> {
    let seen = observe(&call).await?;
    let is_unproven = seen.is_unproven;
    let mut checks = run_checks(&seen);
    checks.extend(check_domain_id(&seen.status, call.domain.id.filter(|_| !is_unproven)));
    let problems: Vec<_> = checks.into_iter().flat_map(|(_, found)| found).collect();
    let status = &seen.status;
    // An impostor must not pass an outage off as a drill, or invent traffic and events.
    let targets = status.drill.iter().filter(|_| !is_unproven).flat_map(|drill| &drill.targets);
    let activity = Activity::of(status).filter(|_| !is_unproven);
    let account = CallerAccount::of(status);
    Ok(Health {
        domain: status.domain.clone(),
        account: account.label(),
        is_further_account: account.is_further(),
        name_prefix: account.missing_prefix("").unwrap_or_default(),
        quotas: status.quotas.iter().map(Quota::from).collect(),
        leader: status.leader.clone(),
        no_quorum: (!has_quorum(status)).then(|| explain_no_quorum(status)),
        is_unproven,
        spare_voters: status.spare_voters,
        placement: PlacementJson::of(status),
        drill_targets: targets.map(|target| target.name.clone()).collect(),
        backup_ms: status.restart_readiness.as_ref().map_or(0, |it| it.backup_ms),
        restorable_until_ms: status
            .restart_readiness
            .as_ref()
            .map_or(0, |it| it.restorable_until_ms.unwrap_or(it.backup_ms)),
        journal: journal::of(status).map(JournalJson::from),
        nodes: status.nodes.iter().map(Member::from).collect(),
        link_findings: link_findings(status),
        problems,
        choices: find_choices(status).into_iter().map(|it| it.message).collect(),
        activity,
    })
}

/// The commands that change a node, which the console leaves to operators. Makes no call to the
/// cluster.
pub(super) fn node_commands(
    call: &Call,
    NodeRequest { name, api }: &NodeRequest,
) -> CallResult<NodeCommands> {
    let text = |subcommand, argument: &str| {
        Command::new(subcommand).argument(argument).to_text(call.prompt())
    };
    let endpoint = format!("https://{}", if api.is_empty() { "HOST:PORT" } else { api });
    let seal = Command::new("operator seal").option("endpoints", &endpoint);
    Ok(NodeCommands {
        seal: seal.to_text(call.prompt()),
        drain: text("node drain", name),
        undrain: text("node undrain", name),
        replace: text("node replace", &format!("{name}=HOST:PORT")),
        remove: text("node remove", name),
    })
}

pub(super) async fn links(call: Call) -> CallResult<Vec<Link>> {
    let links = call.client().list_links(ListLinksRequest {}).await?.value.links;
    let links = links.iter().filter(|link| !link.is_in(LinkCondition::Removed)).map(|it| Link {
        name: it.name.clone(),
        state: it.state.clone(),
        reason: it.reason.clone(),
        regions: it.regions.clone(),
    });
    Ok(links.collect())
}

pub(super) async fn review_policies(call: Call) -> CallResult<PolicyReview> {
    call.report("Reading the policies…", None);
    let PolicyCheck { problems, choices, gap } = check_policies(call.client()).await;
    let choices = choices.into_iter().map(|it| it.message).collect();
    Ok(PolicyReview { problems, choices, gap })
}

/// Like [`fetch_status`], but stays with one node while that node has a quorum. Status calls queue
/// while a member is silent, so a poll of all nodes would delay all other callers, such as a drill.
async fn poll_status(client: &Client) -> Result<(StatusResponse, bool), ClientError> {
    let client = client.with_probe_timeout(STATUS_TIMEOUT);
    let open = client.only_open();
    let probe = open.with_timeout(PROBE_TIMEOUT).status(StatusRequest { local_only: true }).await;
    if probe.is_ok_and(|reply| is_current(&reply.value))
        && let Ok(reply) = open.status(StatusRequest { local_only: false }).await
        && is_current(&reply.value)
    {
        return Ok((reply.value, true));
    }
    fetch_status(&client, false).await
}

impl From<&QuotaUse> for Quota {
    fn from(it: &QuotaUse) -> Self {
        Self {
            quota: it.quota.clone(),
            used: it.used,
            max: it.max,
            is_nearly_used: it.is_nearly_used,
        }
    }
}

impl From<&NodeStatus> for Member {
    fn from(node: &NodeStatus) -> Self {
        Self {
            name: node.id.clone(),
            state: node.state.clone(),
            role: node.role.clone(),
            seal: node.seal.clone(),
            region: node.region.clone(),
            zone: node.zone.clone(),
            drained: node.drained,
            has_quorum: node.has_quorum,
            lag_ms: node.lag_ms,
            round_trip_us: node.round_trip_us,
            detail: node.detail.clone(),
            hsm_status: node.hsm_status.clone(),
            api: node.api.clone(),
            peer: node.peer.clone(),
            version: node.version_with_commit(),
            feature_level: node.feature_level,
            term: node.term,
            applied_index: node.applied_index,
            audit_size: node.audit_size,
            disk_free_bytes: node.disk_free_bytes,
            disk_size_bytes: node.disk_size_bytes,
            certificate_not_after_ms: node.certificate_not_after.saturating_mul(1000),
            ca_not_after_ms: node.ca_not_after.saturating_mul(1000),
        }
    }
}

/// Only the leader talks to other domains.
fn link_findings(status: &StatusResponse) -> Vec<LinkFinding> {
    let leader = status.nodes.iter().filter(|node| node.id == status.leader);
    let mut found = Vec::new();
    for it in leader.flat_map(|node| &node.findings) {
        let is_broken = it.kind() == FindingKind::LinkBroken;
        if is_broken || it.kind() == FindingKind::LinkBehind {
            found.push(LinkFinding {
                link: it.subject.clone(),
                is_broken,
                detail: it.detail.clone(),
            });
        }
    }
    found
}
