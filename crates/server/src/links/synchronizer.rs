//! Completes the tasks of a link on the leader: start, send, and finish.
//!
//! Each start is an audit entry, so a task starts only when its message can arrive.

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_api::error::RequestError;
use conclave_kms::links::{LinkInfo, OutgoingTask, TaskInfo};
use conclave_kms::{Request, Response};
use conclave_proto::link::SyncKeyRequest;
use conclave_store::RecordId;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::sync::watch;
use tracing::debug;

use super::dial::call;
use super::schedule::Schedule;
use super::steps::{check_usable, commit_step, link_caller};
use crate::findings::FindingKind;
use crate::hosted::HostedDomain;
use crate::node::Node;
use crate::node::domain_host::DomainHost;
use crate::node::link_table::LinkConnection;

/// How often the leader looks for new tasks.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The pause after reading a page, as a multiple of the time for the page. Limits the cost of many
/// tasks that cannot start.
const PAUSE_FACTOR: u32 = 10;
const PAUSE_MAX: Duration = Duration::from_millis(250);
/// An older change is a finding.
const BEHIND_AFTER: Duration = Duration::from_secs(60);

pub(super) async fn keep_synchronizing(
    (DomainHost { node, hosted }, changes): (DomainHost, watch::Receiver<LinkInfo>),
) {
    let name = changes.borrow().name.clone();
    let slot = node.links.slot(&name);
    let report = Report { node: &node, name: &name };
    let mut schedule = Schedule::default();
    let mut running = FuturesUnordered::new();
    loop {
        let (link, began) = (changes.borrow().clone(), Instant::now());
        let connection = slot.connection().filter(|it| check_usable(&link, &it.peer).is_ok());
        let may_start = link.is_removed || connection.is_some();
        for task in schedule.find_due(&hosted, &link, may_start) {
            running.push(run_task(&node, &hosted, &name, connection.clone(), task));
        }
        let age_ms = hosted.replica.now_ms().zip(schedule.oldest_ms());
        let age_ms = age_ms.map_or(0, |(now_ms, since_ms)| now_ms.saturating_sub(since_ms));
        report.update(&link, Duration::from_millis(age_ms));

        let pause = (began.elapsed() * PAUSE_FACTOR).clamp(POLL_INTERVAL, PAUSE_MAX);
        let mut pause = pin!(tokio::time::sleep(pause));
        loop {
            tokio::select! {
                Some((task, has_worked)) = running.next() => {
                    schedule.end(&task, has_worked, Instant::now());
                }
                () = &mut pause => break,
            }
        }
    }
}

/// Runs one task, and returns whether the task has worked. A removed link has no connection.
async fn run_task(
    node: &Node,
    hosted: &HostedDomain,
    name: &str,
    connection: Option<Arc<LinkConnection>>,
    task: TaskInfo,
) -> (TaskInfo, bool) {
    let outcome = exchange(node, hosted, name, connection, task.record).await;
    if let Err(error) = &outcome {
        debug!(link = name, reason = error.message, "a change has not crossed the link");
    }
    (task, outcome.is_ok())
}

async fn exchange(
    node: &Node,
    hosted: &HostedDomain,
    name: &str,
    connection: Option<Arc<LinkConnection>>,
    record: RecordId,
) -> Result<(), RequestError> {
    let start = Request::start_task(record, connection.as_ref().map(|it| it.peer.clone()));
    let reply = commit_step(node, hosted, &link_caller(name), &start).await??;
    let (Response::SendTask(outgoing), Some(connection)) = (reply, connection) else {
        return Ok(());
    };
    let OutgoingTask { request, ticket } = *outgoing;
    let request = SyncKeyRequest { sender: Some(connection.sender.clone()), ..request };
    let response = call(connection.client.clone().sync_key(request)).await;
    if response.is_err() {
        node.links.slot(name).discard(&connection);
    }
    let finish = Request::finish_task(ticket, connection.peer.clone(), response);
    commit_step(node, hosted, &link_caller(name), &finish).await??;
    Ok(())
}

/// The finding and the metrics of the waiting changes, which end with the synchronizer.
struct Report<'a> {
    node: &'a Node,
    name: &'a str,
}

impl Report<'_> {
    fn update(&self, link: &LinkInfo, oldest: Duration) {
        let (name, changes, seconds) = (self.name, link.tasks, oldest.as_secs());
        let problem = (oldest >= BEHIND_AFTER).then(|| {
            format!(
                "the oldest change has waited for {seconds} s ({changes} in all); `conclave link \
                 status {name}` shows the reason"
            )
        });
        self.node.findings.set(FindingKind::LinkBehind, name, problem);
        let slot = self.node.links.slot(name);
        match link.is_removed {
            true => slot.clear_health(),
            false => {
                slot.update_health(|it| (it.waiting_changes, it.oldest_change) = (changes, oldest))
            }
        }
    }
}

impl Drop for Report<'_> {
    fn drop(&mut self) {
        self.node.findings.clear(FindingKind::LinkBehind, self.name);
        self.node.links.slot(self.name).clear_health();
    }
}
