//! ListLinks, and the same facts for the server's loop.

use conclave_pki::domain::DomainId;
use conclave_proto::LinkCondition;
use conclave_store::RecordId;

use crate::engine::context::RequestContext;
use crate::engine::reads::Reads;
use crate::model::replication::{Link, LinkState};
use crate::operations::prelude::*;

/// The tasks of each link that a listing decrypts.
const TASKS_READ_MAX: usize = 1000;
const FAILURES_SHOWN_MAX: usize = 20;

/// A link, for the server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LinkInfo {
    /// The name of the other domain.
    pub name: String,
    /// The id that the other domain must prove. `None` for a domain that was only ever removed.
    pub approved_id: Option<DomainId>,
    /// The given endpoints, and then the endpoints that the other domain has named.
    pub endpoints: Vec<String>,
    /// A removed link gets no greeting, and its tasks need no connection.
    pub is_removed: bool,
    /// Whether the leader greets the other domain. After a restore, it waits for `link add`: the restore
    /// may be a trial, and its later recovery time would make the other domain refuse the original.
    pub may_dial: bool,
    /// Whether both sides are active, so that keys may pass.
    pub is_usable: bool,
    /// Why the link is not usable, with the next step.
    pub reason: String,
    /// The number of tasks.
    pub tasks: u32,
}

/// A task, for the server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskInfo {
    /// For [`Request::start_task`](crate::Request::start_task).
    pub record: RecordId,
    /// `None` for a full pass.
    pub key: Option<KeyId>,
    /// Changes with each change of the key, but not with a failure.
    pub nonce: u64,
    /// The cluster time of the oldest change that waits.
    pub since_ms: u64,
    /// The failure of the last attempt, or empty.
    pub error: String,
}

/// All links, sorted by name.
///
/// # Errors
/// [`DecideError`] if the records cannot be read.
pub fn read_links(ctx: &mut RequestContext<'_>) -> Result<Vec<LinkInfo>, DecideError> {
    let mut txn = TxnBuilder::new(ctx);
    let links = txn.reads.links()?;
    let theft_ms = txn.reads.theft_ms()?;
    let is_restored =
        txn.reads.is_restored()? && !conclave_planted_bugs::Bug::RestoredCopyDials.is_active();
    let info = |link: &Link| LinkInfo {
        name: link.name().to_owned(),
        approved_id: link.stored.approved_id.as_slice().try_into().ok().map(DomainId),
        endpoints: link.endpoints(),
        is_removed: link.state == LinkState::Removed,
        may_dial: link.state != LinkState::Removed
            && (!is_restored || link.stored.theft_ms == theft_ms),
        is_usable: link.is_usable(),
        reason: link.reason(txn.domain),
        tasks: txn.reads.unguarded_task_count(link.name()),
    };
    Ok(links.iter().map(info).collect())
}

/// Up to `limit` tasks of the link `name`, in the order of their record ids.
///
/// # Errors
/// [`DecideError`] if the records cannot be read.
pub fn read_tasks(
    ctx: &mut RequestContext<'_>,
    name: &str,
    after: Option<&RecordId>,
    limit: usize,
) -> Result<Vec<TaskInfo>, DecideError> {
    list_tasks(&TxnBuilder::new(ctx).reads, name, after, limit)
}

fn list_tasks(
    reads: &Reads<'_>,
    name: &str,
    after: Option<&RecordId>,
    limit: usize,
) -> Result<Vec<TaskInfo>, DecideError> {
    let mut tasks = Vec::new();
    for (record, task) in reads.unguarded_tasks(name, after, limit)? {
        let key = task.key_id.as_slice().try_into().ok().map(KeyId::new);
        let (nonce, since_ms, error) = (task.nonce, task.since_ms, task.error);
        tasks.push(TaskInfo { record, key, nonce, since_ms, error });
    }
    Ok(tasks)
}

#[derive(Debug)]
pub(crate) struct ListLinks;

impl ListLinks {
    pub(crate) fn parse(_: v1::ListLinksRequest) -> Result<Self, Refusal> {
        Ok(Self)
    }
}

impl Operation for ListLinks {
    fn action(&self) -> Action {
        Action::ListLinks
    }

    fn describe(&self, _: &mut AuditFields<'_>) {}
}

impl ReadOperation for ListLinks {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let links = txn.reads.links()?;
        let links = links.iter().map(|link| describe(txn, link)).collect::<Result<_, _>>()?;
        Ok(Response::ListLinks(v1::ListLinksResponse { links }))
    }
}

fn describe(txn: &TxnBuilder<'_>, link: &Link) -> Result<v1::LinkStatus, DecideError> {
    let (reads, name) = (&txn.reads, link.name());
    let tasks = list_tasks(reads, name, None, TASKS_READ_MAX)?;
    let state = match link.state {
        LinkState::Active if link.is_usable() => LinkCondition::Active,
        LinkState::Active => LinkCondition::Waiting,
        LinkState::Suspended => LinkCondition::Suspended,
        LinkState::Removed => LinkCondition::Removed,
    };
    let failure = |task: &TaskInfo| v1::FailedChange {
        key_id: task.key.map(|key| key.to_string()).unwrap_or_default(),
        since_ms: task.since_ms,
        error: task.error.clone(),
    };
    let failed = tasks.iter().filter(|task| !task.error.is_empty());
    let rules = link.stored.peer.iter().flat_map(|peer| &peer.rules);
    Ok(v1::LinkStatus {
        name: name.to_owned(),
        state: state.as_str().to_owned(),
        reason: link.reason(txn.domain),
        domain_id: hex::encode(&link.stored.approved_id),
        regions: link.stored.regions.clone(),
        endpoints: link.endpoints(),
        rules: rules.map(|rule| rule.name.clone()).collect(),
        waiting_changes: reads.unguarded_task_count(name),
        oldest_change_ms: tasks.iter().map(|task| task.since_ms).min().unwrap_or_default(),
        full_pass: reads.unguarded_exists(reads.task_record_id(name, None)),
        failed_changes: failed.take(FAILURES_SHOWN_MAX).map(failure).collect(),
    })
}
