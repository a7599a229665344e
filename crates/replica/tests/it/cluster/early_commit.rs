//! A distant follower commits uses of keys before the leader does, and only if that is safe.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::future::{Ready, ready};
use std::time::{Duration, Instant};

use conclave_proto::peer::replication_client::ReplicationClient;
use conclave_proto::{peer, raft, store};
use conclave_replica::types::{Command, Entry, Leader, LogId, Membership, Payload};
use conclave_replica::{DomainIdentity, PeerNode, Replica, TxnOutcome, codec};
use conclave_store::{BatchBuilder, TxnBody, TxnId};
use futures::stream::{BoxStream, StreamExt, unfold};
use prost::Message;
use tokio::sync::watch;
use tokio::time::sleep;
use tonic::body::Body;
use tonic::codegen::http;
use tonic::server::{Grpc, ServerStreamingService};
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status};

use crate::common::disk::Syncs;
use crate::common::{
    Cluster, DOMAIN, TIMEOUT, Tweak, all_chain_entries, body, eventually, number_of, use_body,
};

/// Many round trips. Nothing may happen within this time.
const QUIET: Duration = Duration::from_millis(400);
/// No election interferes with the held links.
const PATIENT: Tweak = |config| (config.election_min_ms, config.election_max_ms) = (3_000, 4_000);

/// Returns the nodes, with the leader first, once the second one commits early.
async fn distant_cluster<const N: usize>() -> (Cluster, [u64; N]) {
    let cluster = Cluster::initialized(N as u64, PATIENT).await;
    cluster.links.delay(Duration::from_millis(15));
    let leader = cluster.leader().await;
    let ids = std::array::from_fn(|at| (leader - 1 + at as u64) % N as u64 + 1);
    // The leader then hears too few of the others to commit without the second node.
    ids[N / 2 + 1..].iter().for_each(|id| cluster.disks[id].set(Syncs::Take(QUIET)));
    cluster.disks[&ids[1]].set(Syncs::Take(Duration::from_millis(40)));
    let follower = cluster.node(ids[1]);
    eventually("the follower commits early", async || {
        commits(follower, use_body, 0, TIMEOUT).await;
        (follower.counters().early_commits.get() > 0).then_some(())
    })
    .await;
    cluster.heal_disks();
    cluster.converge().await;
    (cluster, ids)
}

async fn commits(
    node: &Replica,
    body: fn(u64, u64) -> TxnBody,
    number: u64,
    within: Duration,
) -> bool {
    let outcome = node.propose(body(number, node.own_clock_ms()), Instant::now() + within).await;
    matches!(outcome, Ok(TxnOutcome::Committed(_)))
}

fn applied_numbers(node: &Replica) -> Vec<u64> {
    all_chain_entries(node).iter().map(number_of).filter(|number| *number != 0).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn uses_before_the_first_write_commit_without_the_leader_and_survive_it() {
    let (mut cluster, [leader, follower, third]) = distant_cluster().await;
    cluster.links.isolate(third, true);
    cluster.links.hold(follower, leader, true);
    for (number, body) in (1..).zip([use_body, body, use_body]) {
        assert!(!commits(cluster.node(leader), body, number, QUIET / 2).await);
    }
    eventually("a use is applied", async || applied_numbers(cluster.node(follower)).pop()).await;
    sleep(QUIET).await;
    assert_eq!(applied_numbers(cluster.node(follower)), [1]);
    assert_eq!(applied_numbers(cluster.node(leader)), [0; 0]);

    cluster.crash(leader).await;
    cluster.links.heal();
    cluster.commit(third, 4).await;
    cluster.converge().await;
    assert_eq!(applied_numbers(cluster.node(third))[0], 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_counts_no_disk_before_its_sync() {
    let (cluster, ids) = distant_cluster::<5>().await;
    let (majority, others) = ids.split_at(3);
    others.iter().for_each(|id| cluster.links.isolate(*id, true));
    let follower = cluster.node(ids[1]);
    for id in majority {
        cluster.disks[id].set(Syncs::Hang);
        assert!(!commits(follower, use_body, *id, QUIET).await, "node {id} of {ids:?} was counted");
        cluster.heal_disks();
        assert!(commits(follower, use_body, 0, TIMEOUT).await);
    }
}

/// Figure 8 of the Raft paper: an entry of term 1 reaches a majority in term 3, and the leader of
/// term 2 still replaces it.
#[tokio::test(flavor = "multi_thread")]
async fn copies_of_an_earlier_term_commit_nothing() {
    let (cluster, notices) = follower_with_an_uncommitted_use().await;
    append(&cluster, id(3, 2, 0).leader_id, Some(USE), &[], FIRST).await;
    notices.send_replace((3, USE));
    sleep(2 * QUIET).await;
    assert_eq!(cluster.node(1).status().applied_index, 0, "a later leader may replace this entry");

    let (replacement, current) = (id(2, 3, 1), id(4, 3, 2));
    let entries = [replacement, current].map(use_entry);
    append(&cluster, current.leader_id, Some(FIRST), &entries, replacement).await;
    notices.send_replace((4, current));
    eventually("the same notice commits an entry of the present term", async || {
        append(&cluster, current.leader_id, Some(current), &[], replacement).await;
        (cluster.node(1).status().applied_index == 2).then_some(())
    })
    .await;
}

/// The follower is still in term 1, while its leader counts the copies that it makes in term 3.
/// A leader of version 0.5 does not say in which term it counts.
#[tokio::test(flavor = "multi_thread")]
async fn a_notice_commits_only_if_it_names_the_followers_term() {
    for term in [0, 3] {
        let (cluster, notices) = follower_with_an_uncommitted_use().await;
        notices.send_replace((term, USE));
        sleep(2 * QUIET).await;
        assert_eq!(cluster.node(1).status().applied_index, 0, "the notice names the term {term}");

        notices.send_replace((1, USE));
        eventually("a notice of term 1 commits the entry", async || {
            append(&cluster, USE.leader_id, Some(USE), &[], FIRST).await;
            (cluster.node(1).status().applied_index == 1).then_some(())
        })
        .await;
    }
}

const FIRST: LogId = id(1, 2, 0);
const USE: LogId = id(1, 2, 1);

const fn id(term: u64, node_id: u64, index: u64) -> LogId {
    LogId { leader_id: Leader { term, node_id }, index }
}

/// Starts node 1 with the entries `FIRST` and `USE`. The test plays the nodes 2 and 3, which repeat
/// the newest notice: a term and an entry.
async fn follower_with_an_uncommitted_use() -> (Cluster, watch::Sender<(u64, LogId)>) {
    let mut cluster = Cluster::empty(PATIENT);
    cluster.start(1).await;
    let notices = watch::Sender::new((1, FIRST));
    let incoming = TcpIncoming::bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = incoming.local_addr().unwrap().to_string();
    let sender = NoticeSender(notices.clone());
    let service = tower::service_fn(move |request| sender.clone().serve(request));
    tokio::spawn(tonic::transport::Server::builder().serve_with_incoming(service, incoming));
    let played = |id| (id, PeerNode { name: format!("node-{id}"), peer: address.clone() });
    let nodes = BTreeMap::from([(1, cluster.peer(1)), played(2), played(3)]);
    let membership = Some(Membership::new(vec![BTreeSet::from([1, 2, 3])], nodes).unwrap());
    let members = Entry { log_id: FIRST, payload: Payload { command: None, membership } };
    append(&cluster, FIRST.leader_id, None, &[members, use_entry(USE)], FIRST).await;
    (cluster, notices)
}

fn use_entry(log_id: LogId) -> Entry {
    let mut batch = BatchBuilder::new();
    batch.push(TxnId { session: 1, sequence: 1 }, &use_body(1, 0)).unwrap();
    let op = Some(store::command::Op::Batch(batch.finish(0, [0; 32])));
    let bytes = store::Command { feature_level: 1, time_ms: 0, op }.encode_to_vec();
    Entry {
        log_id,
        payload: Payload { command: Some(Command::from_bytes(bytes.into())), membership: None },
    }
}

async fn append(
    cluster: &Cluster,
    leader: Leader,
    prev: Option<LogId>,
    entries: &[Entry],
    committed: LogId,
) {
    let channel = cluster.links.dialer(leader.node_id).dial("node-1", &cluster.peer(1).peer);
    let addressed = DomainIdentity::new("test", DOMAIN).addressed_to(1).unwrap();
    let mut client = ReplicationClient::with_interceptor(channel, addressed);
    let request = raft::AppendEntriesRequest {
        vote: Some(raft::Vote { term: leader.term, leader: leader.node_id, committed: true }),
        prev: prev.as_ref().map(codec::log_id_to_proto),
        entries: entries.iter().map(|entry| codec::encode_entry(entry).into()).collect(),
        committed: Some(codec::log_id_to_proto(&committed)),
        position: None,
    };
    let response =
        eventually("node 1 answers", async || client.append_entries(request.clone()).await.ok())
            .await;
    assert_eq!(
        response.into_inner().result,
        Some(raft::append_entries_response::Result::Success(true))
    );
}

/// The service of a leader that only repeats its newest notice.
#[derive(Clone)]
struct NoticeSender(watch::Sender<(u64, LogId)>);

impl ServerStreamingService<peer::WatchLeaderRequest> for NoticeSender {
    type Response = peer::WatchLeaderResponse;
    type ResponseStream = BoxStream<'static, Result<Self::Response, Status>>;
    type Future = Ready<Result<Response<Self::ResponseStream>, Status>>;

    fn call(&mut self, _: Request<peer::WatchLeaderRequest>) -> Self::Future {
        let notices = unfold(self.0.subscribe(), |newest| async move {
            sleep(QUIET / 20).await;
            let (term, last) = *newest.borrow();
            let durable_elsewhere = Some(codec::log_id_to_proto(&last));
            Some((
                Ok(peer::WatchLeaderResponse { term, durable_elsewhere, ..Default::default() }),
                newest,
            ))
        });
        ready(Ok(Response::new(notices.boxed())))
    }
}

impl NoticeSender {
    async fn serve(self, request: http::Request<Body>) -> Result<http::Response<Body>, Infallible> {
        Ok(match request.uri().path().ends_with("/WatchLeader") {
            true => {
                Grpc::new(tonic_prost::ProstCodec::default()).server_streaming(self, request).await
            }
            false => Status::unimplemented("").into_http(),
        })
    }
}
