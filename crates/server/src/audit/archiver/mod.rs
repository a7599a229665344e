//! The log archives itself: the leader writes it to `audit.archive_to`, and the nodes keep a *window*.
//!
//! - `write`: the leader adds a file for each segment and hour, and moves the archive's cursor.
//! - `trim`: the leader removes the oldest segments once the window is full.
//! - `reread`: before that, the leader and a second voter verify the files, and the leader repairs them.
//! - `watch`: every node reports what would stop the archive.
//!
//! The records hold all that these loops trust. Nothing else in a node reads the archive.

mod context;
mod reread;
mod trim;
mod watch;
mod write;

use std::sync::Arc;

use self::context::Archiver;
pub(crate) use self::reread::check_for_leader;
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
