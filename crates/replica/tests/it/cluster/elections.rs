//! The group finds a leader after an interrupted removal or leadership transfer.

use std::collections::{BTreeMap, BTreeSet};

use crate::common::{Cluster, DOMAIN, eventually};
use crate::log_support::append;
use conclave_replica::MembershipError;
use conclave_replica::log::{LogOwner, LogStore};
use conclave_replica::types::{Entry, LogId, Membership, Payload};

/// Appends a configuration to the log of a stopped node, in the term of the last entry.
async fn append_voters(cluster: &Cluster, id: u64, configs: &[&[u64]]) {
    let (dir, owner) =
        (cluster.data_dir(id).join("raft"), LogOwner { domain: DOMAIN, raft_id: id });
    let mut log = eventually("the log closes", async || LogStore::open(&dir, owner).ok()).await;
    let last = log.log_state().unwrap().last_log_id.unwrap();
    let configs: Vec<BTreeSet<u64>> =
        configs.iter().map(|voters| voters.iter().copied().collect()).collect();
    let nodes: BTreeMap<_, _> =
        configs.iter().flatten().map(|id| (*id, cluster.peer(*id))).collect();
    let membership = Some(Membership::new(configs, nodes).unwrap());
    let log_id = LogId::new(last.leader_id, last.index + 1);
    let entry = Entry { log_id, payload: Payload { command: None, membership } };
    append(&mut log, vec![entry]).await.unwrap();
}

/// The other node needs the vote of the old leader, but has the shorter log. So only the old leader
/// can win, although its newest configuration leaves it out.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_restarts_with_its_own_uncommitted_removal_is_elected_again() {
    let mut cluster = Cluster::initialized(2, |_| {}).await;
    let old = cluster.leader().await;
    let other = 3 - old;
    cluster.commit(other, 0).await;
    cluster.commit(old, 1).await;
    cluster.converge().await;
    for id in [old, other] {
        cluster.stop(id).await;
        append_voters(&cluster, id, &[&[1, 2], &[other]]).await;
    }
    append_voters(&cluster, old, &[&[other]]).await;
    cluster.start(old).await;
    cluster.start(other).await;
    eventually("the remaining voter leads", async || {
        let status = cluster.node(other).status();
        (status.leader == Some(other) && status.voters == [other]).then_some(())
    })
    .await;
    cluster.commit(other, 2).await;
}

/// After a transfer request, openraft's leader accepts no writes for the rest of its term.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_continue_after_a_failed_leadership_transfer() {
    let cluster = Cluster::initialized(2, |_| {}).await;
    let leader = cluster.leader().await;
    let target = 3 - leader;
    cluster.commit(target, 0).await;
    cluster.links.isolate(target, true);
    let transfer = cluster.node(leader).transfer_leader(target).await;
    assert!(matches!(transfer, Err(MembershipError::Refused(_))), "{transfer:?}");
    cluster.links.isolate(target, false);
    cluster.commit(leader, 1).await;
}
