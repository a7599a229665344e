//! The log archives itself: the leader writes it to `audit.archive_to`, and the nodes keep a *window*.
//! `conclave_archive::keep` has the decisions, and these loops say when they are due.
//!
//! - `write`: the leader adds a file for each segment and hour.
//! - `trim`: the leader removes the oldest segments once the window is full, and scrubs in between.
//! - `watch`: every node reports what would stop the archive.
//! - `context`: the records, the log and the peers, as those decisions need them.

mod context;
mod files;
mod trim;
mod watch;
mod write;

use std::sync::Arc;

use self::context::Archiver;
pub(crate) use self::context::{check_for_leader, prepare_adoption};
use crate::hosted::HostedDomain;
use crate::node::Node;
use crate::tasks::Tasks;

pub(crate) fn start_archiver(node: &Arc<Node>, hosted: &Arc<HostedDomain>, tasks: &Tasks) {
    let Some(archiver) = Archiver::new(node, hosted) else {
        let host = (node.findings.clone(), Arc::clone(hosted));
        return tasks.every(
            "archive setting",
            watch::LOOK_INTERVAL,
            host,
            watch::report_missing_setting,
        );
    };
    tasks.keep_running("archive writer", archiver.clone(), write::keep_writing);
    tasks.keep_running("archive window", archiver.clone(), trim::keep_window);
    tasks.keep_running("archive status", archiver.clone(), watch::keep_reporting);
    tasks.every("archive location", watch::LOOK_INTERVAL, archiver, watch::look_at_location);
}
