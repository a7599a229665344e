//! A fenced replica takes no part in Raft, and a follower's lag is measured in time.

use std::time::{Duration, Instant};

use conclave_proto::store as proto;
use conclave_replica::log::{LogOwner, LogStore};
use conclave_replica::types::{Command, Entry, LogId, Payload};
use conclave_replica::{Readiness, UnappliedPlacement};
use conclave_store::{Kind, RecordId};
use prost::Message;

use crate::common::{Cluster, DOMAIN, body, eventually};
use crate::log_support::append;

/// Nobody renews the leases, as in a paused process. The group is connected all the time.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_majority_whose_leases_lapse_commits_nothing_until_all_voters_answer() {
    let cluster = Cluster::initialized(3, |it| it.fence_timeout = Duration::from_secs(2)).await;
    let leader = cluster.leader().await;
    let (follower, standby) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    cluster.commit(leader, 0).await;
    cluster.converge().await;
    cluster.links.isolate(standby, true);
    let home = [leader, follower].map(|id| cluster.node(id));
    home.iter().for_each(|node| node.renew_fence_lease(true));
    eventually("both are fenced", async || {
        home.iter().all(|node| node.readiness() == Readiness::Fenced).then_some(())
    })
    .await;

    let log_ends = home.map(|node| node.last_log_id());
    for node in home {
        // The quorum monitor still remembers a quorum.
        node.renew_fence_lease(true);
        node.renew_fence_lease_on_report(true);
        assert!(!node.has_quorum() && node.status().leader.is_none());
        let deadline = || Instant::now() + Duration::from_millis(300);
        assert!(node.propose(body(1, node.own_clock_ms()), deadline()).await.is_err());
        assert!(node.read_index(deadline()).await.is_err());
        let outcome = node.poll_to_lift_fence().await.unwrap();
        assert_eq!(outcome.silent_voters, [format!("node-{standby}")]);
        assert!(outcome.is_majority && outcome.challenges.len() == 2);
    }
    assert_eq!(home.map(|node| node.last_log_id()), log_ends);

    cluster.links.isolate(standby, false);
    for node in home {
        eventually("the fence lifts", async || {
            node.poll_to_lift_fence().await.is_none().then_some(())
        })
        .await;
        node.renew_fence_lease(false);
    }
    cluster.commit(follower, 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fenced_follower_lags_until_a_member_confirms_a_quorum() {
    let cluster = Cluster::initialized(5, |_| {}).await;
    let leader = cluster.leader().await;
    let (fenced, lost) = (leader % 5 + 1, (leader + 1) % 5 + 1);
    cluster.commit(fenced, 0).await;
    cluster.links.isolate(lost, true);
    cluster.node(fenced).fence_at_start();
    let progress = || cluster.node(leader).followers().into_iter().find(|it| it.raft_id == fenced);
    let revision = cluster.commit(leader, 1).await;
    eventually("a lag of a second", async || {
        progress().filter(|it| it.lag > Duration::from_secs(1))
    })
    .await;
    assert!(cluster.node(fenced).last_log_id().unwrap().index < revision.log_index.0);

    let node = cluster.node(fenced);
    eventually("the fence lifts", async || node.poll_to_lift_fence().await.is_none().then_some(()))
        .await;
    eventually("no lag", async || {
        progress().filter(|it| it.lag.is_zero() && it.round_trip.is_some())
    })
    .await;
    assert_eq!(node.followers(), []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_starting_replica_finds_a_placement_beyond_its_commit_index() {
    let mut cluster = Cluster::initialized(1, |_| {}).await;
    cluster.commit(1, 0).await;
    assert_eq!(cluster.node(1).unapplied_placements(), []);
    cluster.stop(1).await;

    let put = |kind| proto::Write {
        record: RecordId::singleton(kind).to_bytes().to_vec(),
        op: Some(proto::write::Op::Put(vec![kind as u8])),
        parent: Vec::new(),
    };
    let txn =
        proto::Txn { writes: vec![put(Kind::Members), put(Kind::Placement)], ..Default::default() };
    let batch = proto::Batch { txns: vec![txn], ..Default::default() };
    let command =
        proto::Command { op: Some(proto::command::Op::Batch(batch)), ..Default::default() };
    let command = Some(Command::from_bytes(command.encode_to_vec().into()));
    let (dir, owner) = (cluster.data_dir(1).join("raft"), LogOwner { domain: DOMAIN, raft_id: 1 });
    let mut log = eventually("the log closes", async || LogStore::open(&dir, owner).ok()).await;
    let last = log.log_state().unwrap().last_log_id.unwrap();
    let log_id = LogId::new(last.leader_id, last.index + 1);
    let entry = Entry { log_id, payload: Payload { command, membership: None } };
    append(&mut log, vec![entry]).await.unwrap();
    drop(log);

    cluster.start(1).await;
    let expected =
        UnappliedPlacement { log_index: log_id.index, blob: vec![Kind::Placement as u8] };
    assert_eq!(cluster.node(1).unapplied_placements(), [expected]);
}
