//! A compromised open member sends messages that only a leader may send.

use std::time::Duration;

use conclave_proto::peer::AddLearnerRequest;
use conclave_proto::peer::replication_client::ReplicationClient;
use conclave_proto::raft::snapshot_chunk::Part;
use conclave_proto::raft::{
    AppendEntriesRequest, DiskPosition, Entry, LogId, Node, SnapshotChunk, SnapshotStart, Vote,
    VoteRequest,
};
use conclave_proto::store::Command;
use conclave_replica::{DomainIdentity, TargetInterceptor};
use conclave_seal::Keyring;
use prost::Message;
use tokio::runtime::Runtime;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::attacker::{memory_of, remove, thief};
use crate::harness::{Cluster, run};

type Raft = ReplicationClient<InterceptedService<Channel, TargetInterceptor>>;

/// Connects the attacker with n4's files to the Raft service of n1. Needs a Tokio runtime.
fn raft_of_n1(cluster: &Cluster, memory: &Keyring) -> Raft {
    let channel = thief(cluster, "n4", memory, &cluster.node("n1").peer);
    let to_n1 = DomainIdentity::new("dev", memory.domain().0).addressed_to(1).unwrap();
    ReplicationClient::with_interceptor(channel, to_n1)
}

/// Sends a pre-vote request from the attacker with n4's files to n1. Returns whether n1 grants the vote.
fn request_vote(cluster: &Cluster, memory: &Keyring, vote: Vote) -> Result<bool, Status> {
    Runtime::new().unwrap().block_on(async {
        let mut raft = raft_of_n1(cluster, memory);
        // If n1 believed this disk position, the rollback detector would later stop an honest node.
        let disk_position =
            DiskPosition { term: 1 << 40, leader: vote.leader, ..DiskPosition::default() };
        let request = VoteRequest {
            vote: Some(vote),
            position: Some(disk_position),
            pre_vote: true,
            ..Default::default()
        };
        raft.vote(request).await.map(|response| response.into_inner().vote_granted)
    })
}

#[test]
fn a_member_speaks_for_itself_and_uses_up_no_terms() {
    let cluster = Cluster::start(4);
    let memory = memory_of(&cluster, "n4");
    let vote = |term, leader| Vote { term, leader, committed: false };
    let raft_id = |id| cluster.own_status(id).unwrap()["raft_id"].as_u64().unwrap();
    let refused = request_vote(&cluster, &memory, vote(1, raft_id("n2"))).unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied, "{refused}");
    let refused = request_vote(&cluster, &memory, vote(u64::MAX - 2, raft_id("n4"))).unwrap_err();
    assert!(refused.message().contains("is impossible"), "{refused}");
    assert!(!request_vote(&cluster, &memory, vote(1, raft_id("n4"))).unwrap());
}

/// In the log, an entry that no node can apply would stop each node at every start.
#[test]
#[ignore = "long: a further attack"]
fn an_entry_that_nobody_can_apply_does_not_get_into_a_log() {
    let cluster = Cluster::start(4);
    let memory = memory_of(&cluster, "n4");
    let leader = cluster.own_status("n4").unwrap()["raft_id"].as_u64().unwrap();
    let term = cluster.term("n1").unwrap() + 1;
    let entry = |index| {
        let command = Command { feature_level: 99, time_ms: 1, op: None };
        let log_id = Some(LogId { term, leader, index });
        let command = command.encode_to_vec().into();
        Entry { log_id, command, has_command: true, ..Entry::default() }.encode_to_vec().into()
    };
    let request = AppendEntriesRequest {
        vote: Some(Vote { term, leader, committed: true }),
        entries: vec![entry(1)],
        ..AppendEntriesRequest::default()
    };
    let refused = Runtime::new().unwrap().block_on(async {
        let mut raft = raft_of_n1(&cluster, &memory);
        raft.append_entries(request).await.unwrap_err()
    });
    assert!(refused.message().contains("feature level 99"), "{refused}");
}

/// A configuration with too many nodes is unreadable for followers, and would keep the leader from
/// restarting.
#[test]
#[ignore = "long: a further attack"]
fn learners_of_a_stolen_member_do_not_stop_the_domain() {
    let mut cluster = Cluster::start(4);
    let memory = memory_of(&cluster, "n4");
    let leader = cluster.leader();
    let (address, to) = (cluster.node(&leader).peer.clone(), cluster.own_status(&leader).unwrap());
    let runtime = Runtime::new().unwrap();
    let to =
        DomainIdentity::new("dev", memory.domain().0).addressed_to(to["raft_id"].as_u64().unwrap());
    let raft = runtime.block_on(async {
        let channel = thief(&cluster, "n4", &memory, &address);
        ReplicationClient::with_interceptor(channel, to.unwrap())
    });
    for nth in 0..90 {
        let mut raft = raft.clone();
        let node = Node { name: format!("x{nth}"), peer: "127.0.0.1:1".to_owned() };
        let request =
            AddLearnerRequest { raft_id: u64::MAX - nth, node: Some(node), guards: Vec::new() };
        runtime.spawn(async move { raft.add_learner(request).await });
    }
    run(cluster.cli().args(["--timeout", "60", "key", "create"]));
    // A follower may switch to the new root key before the busy leader's answer arrives, and then
    // reports an unknown outcome.
    cluster.set_endpoints(&[&cluster.leader()]);
    remove(&mut cluster, "n4");
    run(cluster.cli().args(["key", "create"]));
}

/// The attacker begins to send a snapshot before the removal, and waits.
#[test]
#[ignore = "long: a further attack"]
fn a_call_does_not_outlive_the_removal_of_its_sender() {
    let mut cluster = Cluster::start(4);
    let memory = memory_of(&cluster, "n4");
    let runtime = Runtime::new().unwrap();
    let (sender, chunks) = mpsc::channel(1);
    let mut raft = runtime.block_on(async { raft_of_n1(&cluster, &memory) });
    let call =
        runtime.spawn(async move { raft.install_snapshot(ReceiverStream::new(chunks)).await });

    remove(&mut cluster, "n4");
    run(cluster.cli().args(["operator", "rotate-root"]));
    let term = cluster.term("n1").unwrap() + 5;
    let vote = Some(Vote { term, leader: 4, committed: true });
    let start = SnapshotStart { vote, bytes: 1, ..SnapshotStart::default() };
    let refused = runtime.block_on(async {
        let _ = sender.send(SnapshotChunk { part: Some(Part::Start(start)) }).await;
        tokio::time::timeout(Duration::from_secs(60), call).await.unwrap().unwrap().unwrap_err()
    });
    // Five seconds after the removal, the node also closes the attacker's connection.
    let is_closed = refused.message() == "transport error";
    assert!(refused.code() == Code::PermissionDenied || is_closed, "{refused}");
    assert!(cluster.term("n1").unwrap() < term);
}
