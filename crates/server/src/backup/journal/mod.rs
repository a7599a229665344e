//! The node's part of the *key journal*, which keeps the changes that are newer than a backup.
//! `conclave_kms::journal` has the txns, and `conclave_backup` the objects in the repository.
//!
//! - `save`: the leader copies a batch of changes into the repository.
//! - `repository_check`: each node checks that all nodes use the same repository.
//! - `scrub`: the leader rereads the saved files, and heals damage with a new backup.
//! - `restore`: a recovered node adds the salvaged keys, before it serves. `import` adds them later.

pub(crate) mod import;
pub(crate) mod repository_check;
pub(crate) mod restore;
pub(crate) mod save;
pub(crate) mod scrub;

use std::time::Duration;

use conclave_api::error::RequestError;
use conclave_kms::{Caller, Request};
use futures::future::join_all;

use crate::execute::outcome::CommittedRequest;
use crate::execute::request::commit_request;
use crate::node::domain_host::DomainHost;

/// The txns that are on their way at once. They share batches in the Raft log.
pub(crate) const CONCURRENT_TXNS: usize = 16;

/// Commits requests of the node itself at the same time, and returns their outcomes in order.
pub(crate) async fn commit_together(
    DomainHost { node, hosted }: &DomainHost,
    requests: &[Request],
) -> Result<Vec<CommittedRequest>, RequestError> {
    // A receipt finds its entry by the request id, so each request has its own.
    let callers: Vec<_> = requests.iter().map(|_| Caller::node(&hosted.name)).collect();
    let counters = &node.request_counters;
    let mut commits = Vec::new();
    for (request, caller) in requests.iter().zip(&callers) {
        commits.push(commit_request(hosted, counters, caller, Duration::ZERO, request, None));
    }
    join_all(commits).await.into_iter().collect()
}
