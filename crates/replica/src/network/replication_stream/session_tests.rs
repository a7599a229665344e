//! Consecutive replication sessions to a real replica. An ended session must not block the next
//! session.

use std::sync::Weak;

use futures::stream::{iter, pending};
use openraft::RaftNetworkFactory;
use tokio::net::TcpListener;
use tonic::transport::server::TcpIncoming;
use tonic::transport::{Channel, Endpoint, Server};

use super::*;
use crate::clock::ClusterClock;
use crate::disk::DiskMac;
use crate::network::peers::{PeerDialer, Peers};
use crate::network::raft_network::NetworkFactory;
use crate::readiness::ReadinessTracker;
use crate::rollback::RollbackDetector;
use crate::types::{Leader, PeerNode, Vote};
use crate::{Readiness, Replica, ReplicaConfig, SystemClock};

/// Turns a hang into a test failure.
const LONG: Duration = Duration::from_secs(60);

/// Uses one connection for all sessions, like the server's dialer.
struct Dialer(Channel);

impl PeerDialer for Dialer {
    fn dial(&self, _: &str, _: &str) -> Channel {
        self.0.clone()
    }
}

/// A stream that yields `count` valid requests and then stays idle. The weak reference shows
/// whether the session still owns the stream.
fn idle_after(count: u64) -> (impl Stream<Item = Request> + Send + Unpin + 'static, Weak<()>) {
    let held = Arc::new(());
    let weak = Arc::downgrade(&held);
    let request = |_| AppendEntriesRequest {
        vote: Vote { leader_id: Leader { term: 3, node_id: 2 }, committed: true },
        prev_log_id: None,
        entries: Vec::new(),
        leader_commit: None,
    };
    let requests = iter(0..count).map(request).chain(pending());
    let requests = requests.inspect(move |_| drop(Arc::clone(&held)));
    (requests.boxed(), weak)
}

/// openraft ends an idle session by dropping the response stream. The session must then release all
/// its resources.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_that_ends_while_nothing_is_sent_leaves_nothing_behind() {
    let dir = tempfile::tempdir().unwrap();
    let config = ReplicaConfig::new(dir.path().join("member"), "test", [7; 16], 1, "member");
    let channel = Endpoint::from_static("http://127.0.0.1:1").connect_lazy();
    let member = Replica::start(config, Arc::new(Dialer(channel))).await.unwrap();
    while member.readiness() == Readiness::CheckingDisk {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let server = Server::builder().add_service(member.services());
    tokio::spawn(server.serve_with_incoming(TcpIncoming::from(listener)));

    let channel = Endpoint::from_shared(format!("http://{address}")).unwrap().connect_lazy();
    let config = ReplicaConfig::new(dir.path().join("leader"), "test", [7; 16], 2, "leader");
    let mut network = NetworkFactory {
        peers: Arc::new(Peers::new(&config, Arc::new(Dialer(channel)))),
        clock: Arc::new(ClusterClock::new(Arc::new(SystemClock))),
        rollback: Arc::new(RollbackDetector::open(
            dir.path(),
            1,
            Arc::default(),
            Arc::new(DiskMac::disabled()),
        )),
        readiness: Arc::new(ReadinessTracker::new(false, config.fence_timeout)),
    };
    let node = PeerNode { name: "member".to_owned(), peer: address.to_string() };
    let network = network.new_client(1, &node).await;

    // More sessions than the window has places, to detect a leaked permit.
    for session in 0..3 * WINDOW {
        let (requests, held) = idle_after(3);
        let mut responses = send_pipelined(network.clone(), requests, RPCOption::new(LONG)).boxed();
        // The last two requests have no entries and are sent as one.
        for number in 0..2 {
            let response = tokio::time::timeout(LONG, responses.next()).await.unwrap().unwrap();
            assert!(matches!(response, Ok(Ok(_))), "{session}, {number}: {response:?}");
        }
        let more = tokio::time::timeout(Duration::from_millis(20), responses.next()).await;
        assert!(more.is_err(), "nothing was sent: {more:?}");
        assert!(held.upgrade().is_some(), "the session goes on");
        drop(responses);
        let given_up = async {
            while held.upgrade().is_some() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        let given_up = tokio::time::timeout(LONG, given_up).await;
        assert!(given_up.is_ok(), "session {session} still holds its requests");
    }
    member.shutdown().await;
}
