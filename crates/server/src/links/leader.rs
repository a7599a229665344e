//! Runs a greeter and a synchronizer for each link, while this node is the open leader.

use std::collections::BTreeMap;
use std::time::Duration;

use conclave_api::error::RequestError;
use conclave_kms::links::{LinkInfo, read_links};
use conclave_store::{Kind, View};
use tokio::sync::watch;

use super::greeter::keep_greeting;
use super::synchronizer::{POLL_INTERVAL, keep_synchronizing};
use crate::execute::decide::look_up;
use crate::hosted::HostedDomain;
use crate::node::domain_host::DomainHost;
use crate::tasks::{Job, JobFailure, Tasks};

/// The interval on a follower, and in a domain without links.
const IDLE_INTERVAL: Duration = Duration::from_millis(250);
/// A follower sends no further greeting, so its connections last only for a burst of dry runs.
const FOLLOWER_CONNECTION_AGE_MAX: Duration = Duration::from_secs(30);

/// The loops of one link, which end when the value is dropped.
struct LinkLoops {
    /// Notifies the loops after each newly applied log entry.
    link: watch::Sender<LinkInfo>,
    group: Tasks,
}

impl Drop for LinkLoops {
    fn drop(&mut self) {
        self.group.cancel();
    }
}

pub(crate) struct LinkSupervisor {
    host: DomainHost,
    tasks: Tasks,
    loops: BTreeMap<String, LinkLoops>,
    /// The log index at the last reading of the links.
    read_at: Option<u64>,
}

impl LinkSupervisor {
    pub(crate) fn new((host, tasks): (DomainHost, Tasks)) -> Self {
        Self { host, tasks, loops: BTreeMap::new(), read_at: None }
    }
}

impl Job for LinkSupervisor {
    const NAME: &'static str = "links";
    const RETRY_AFTER: Duration = IDLE_INTERVAL;

    async fn run_round(&mut self) -> Result<Duration, JobFailure> {
        let DomainHost { node, hosted } = &self.host;
        let has_links = !hosted.replica.view().list(Kind::Link, None, 1).is_empty();
        if !has_links || !is_open_leader(hosted) {
            self.loops.clear();
            self.read_at = None;
            let age = if hosted.is_open() { FOLLOWER_CONNECTION_AGE_MAX } else { Duration::ZERO };
            node.links.close_older_than(age);
            return Ok(IDLE_INTERVAL);
        }
        let applied = Some(*hosted.replica.applied_watch().borrow());
        if self.read_at != applied {
            update_loops(&self.host, &self.tasks, &mut self.loops)?;
            self.read_at = applied;
        }
        Ok(POLL_INTERVAL)
    }
}

pub(crate) fn is_open_leader(hosted: &HostedDomain) -> bool {
    let status = hosted.replica.status();
    let leads = status.leader == Some(status.raft_id) && hosted.replica.has_quorum();
    leads && hosted.is_open() && !hosted.awaits_recovery_txn()
}

/// Passes each link to its loops. The record of a link is never deleted.
fn update_loops(
    host: &DomainHost,
    tasks: &Tasks,
    loops: &mut BTreeMap<String, LinkLoops>,
) -> Result<(), RequestError> {
    for link in look_up(&host.hosted, read_links)? {
        if let Some(running) = loops.get(&link.name) {
            running.link.send_replace(link);
            continue;
        }
        let (name, group) = (link.name.clone(), tasks.subgroup());
        let (link, changes) = watch::channel(link);
        let context = (host.clone(), changes);
        group.keep_running(&format!("greetings to {name}"), context.clone(), keep_greeting);
        group.keep_running(&format!("changes for {name}"), context, keep_synchronizing);
        loops.insert(name, LinkLoops { link, group });
    }
    Ok(())
}
