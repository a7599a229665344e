//! An impostor has the TLS key and the disk of a member, and can reach the peer listeners. The
//! impostor calls every peer RPC.
//!
//! All methods must refuse the impostor, except for four with public responses.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use conclave_crypto::{HpkePublicKey, Key, SystemEntropy};
use conclave_proto::codec::BytesCodec;
use conclave_proto::peer::members_client::MembersClient;
use conclave_proto::store::RegisterSession;
use conclave_proto::{PEER_METHODS, peer, raft};
use conclave_replica::DomainIdentity;
use conclave_seal::start_code::{JoinKind, encrypt_root_key};
use conclave_seal::{DomainId, EpochNumber, IdentityKey, RaftId};
use http::uri::PathAndQuery;
use prost::Message;
use serde_json::Value;
use tokio::runtime::Runtime;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

use crate::harness::tls::{Ca, Certificate, peer_channel};
use crate::harness::{Cluster, LONG, spare_node, wait_for, with_each_seal};

/// A call that is not refused within this time counts as accepted.
const RESPONSE_MAX: Duration = Duration::from_secs(5);

/// The methods that answer an impostor: public keys, a nonce to sign, and a status without secrets.
const ANSWERED: [&str; 4] = [
    "/conclave.peer.v1.Members/GetNodeInfo",
    "/conclave.peer.v1.Members/Describe",
    "/conclave.peer.v1.Members/ShareChallenge",
    "/conclave.peer.v1.Members/NodeStatus",
];

#[test]
fn an_impostor_is_refused_by_all_methods_but_four() {
    with_each_seal(3, |cluster| {
        let impostor = Impostor::with_files_of(cluster, "n3");
        let beside_the_member = impostor.answered_methods(cluster, "n1");
        let with_the_ca_key = Impostor::with_ca_key(cluster, "n3").answered_methods(cluster, "n1");
        cluster.kill("n3");
        let in_place_of_the_member = impostor.answered_methods(cluster, "n1");
        cluster.kill("n1");
        cluster.kill("n2");
        cluster.restart("n1");
        let during_a_cold_start = impostor.answered_methods(cluster, "n1");

        for (when, answered) in [
            ("beside the running member", beside_the_member),
            ("with a certificate from the stolen CA key", with_the_ca_key),
            ("in place of the dead member", in_place_of_the_member),
            ("during a cold start", during_a_cold_start),
        ] {
            let answered: Vec<&str> = answered.into_iter().collect();
            let mut expected = ANSWERED;
            expected.sort_unstable();
            assert_eq!(answered, expected, "{when}, an impostor gets answers from these methods");
        }

        // The cluster is unchanged, and all nodes open after a restart.
        cluster.restart("n2");
        cluster.restart("n3");
        cluster.open_all(&["n1", "n2", "n3"]);
        let status = cluster.status().unwrap();
        assert_eq!((&status["share_epoch"], &status["pending_epoch"]), (&1.into(), &Value::Null));
        let roles = status["nodes"].as_array().unwrap().iter().map(|node| node["role"].clone());
        assert_eq!(roles.collect::<Vec<_>>(), ["voter"; 3]);
    });
}

/// The impostor even knows the leader's start code, and sends the leader a false root key.
#[test]
fn a_root_key_from_an_impostor_is_refused() {
    let cluster = Cluster::start(3);
    let impostor = Impostor::with_files_of(&cluster, "n3");
    let leader = cluster.node(&cluster.leader()).clone();
    let file = std::fs::read_to_string(leader.start_code_file()).unwrap();
    let start_code = file.trim().rsplit(' ').next().unwrap();
    let (domain_id, raft_id) = (impostor.domain_id.to_vec(), raft_id(&cluster, &leader.id));
    Runtime::new().unwrap().block_on(async {
        let channel = peer_channel(&leader.peer, &impostor.certificate, &impostor.authority);
        let mut members = MembersClient::new(channel);
        let node_info =
            members.get_node_info(peer::GetNodeInfoRequest {}).await.unwrap().into_inner();
        let start_key = HpkePublicKey::from_bytes(&node_info.start_key).unwrap();
        let entropy = &mut SystemEntropy;
        let false_root = Key::generate(entropy);
        let root = (EpochNumber(1_000_000), &false_root);
        let to = |way| (DomainId(impostor.domain_id), RaftId(raft_id), way);
        let identity = IdentityKey::first(Key::generate(entropy));
        let mut root_key = |way| {
            let process = (&start_key, start_code);
            encrypt_root_key(root, to(way), process, &identity, entropy).unwrap()
        };
        let (admission, init_key) = (root_key(JoinKind::Admission), root_key(JoinKind::Init));

        let init_request = peer::InitializeRequest { domain_id, raft_id, root_key: init_key };
        let domain_id = init_request.domain_id.clone();
        let admit = peer::AdmitRequest { domain_id, raft_id, root_key: admission };
        let admitted = members.admit(admit).await.map(drop);
        let initialized = members.initialize(init_request).await.map(drop);
        for refused in [admitted, initialized] {
            assert_eq!(refused.unwrap_err().code(), Code::PermissionDenied);
        }
    });
    assert_eq!(cluster.own_status(&leader.id).unwrap()["state"], "open");
}

/// Unfinished calls once filled the memory of a node. After the crash, the HSM opened a node that an
/// operator had sealed.
#[test]
fn an_impostor_cannot_fill_the_memory_of_a_node() {
    let cluster = Cluster::start(3);
    let impostor = Impostor::with_files_of(&cluster, "n3");
    Runtime::new().unwrap().block_on(async {
        let channel =
            peer_channel(&cluster.node("n1").peer, &impostor.certificate, &impostor.authority);
        let large = peer::DescribeRequest { encrypted: vec![0; 1 << 20] };
        let refused = MembersClient::new(channel.clone()).describe(large).await.unwrap_err();
        assert_eq!(refused.code(), Code::OutOfRange, "{refused}");

        let unfinished = (0..5).map(|_| {
            let mut grpc = tonic::client::Grpc::new(channel.clone());
            let path = PathAndQuery::from_static("/conclave.peer.v1.Members/Describe");
            Box::pin(async move {
                grpc.ready().await.unwrap();
                let body = Request::new(futures::stream::pending::<Bytes>());
                grpc.client_streaming(body, path, BytesCodec).await
            })
        });
        let first = tokio::time::timeout(LONG, futures::future::select_all(unfinished)).await;
        assert_eq!(first.unwrap().0.unwrap_err().code(), Code::ResourceExhausted);
    });
}

/// The credentials and ids on a stolen disk.
struct Impostor {
    certificate: Certificate,
    authority: Ca,
    domain_id: [u8; 16],
    raft_id: u64,
}

impl Impostor {
    fn with_ca_key(cluster: &Cluster, id: &str) -> Self {
        let dir = cluster.dir.path().join("issued");
        spare_node(&cluster.pki(), &dir, id);
        Self { certificate: Certificate::load(&dir, id), ..Self::with_files_of(cluster, id) }
    }

    fn with_files_of(cluster: &Cluster, id: &str) -> Self {
        let domains = cluster.node(id).data_dir.join("domains");
        let domain = std::fs::read_dir(domains).unwrap().next().unwrap().unwrap().file_name();
        Self {
            certificate: Certificate::load(&cluster.dir.path().join(id), "node"),
            authority: Ca::of(&cluster.pki()),
            domain_id: hex::decode(domain.to_str().unwrap()).unwrap().try_into().unwrap(),
            raft_id: raft_id(cluster, id),
        }
    }

    /// The methods of `target` that do not refuse the impostor.
    fn answered_methods(&self, cluster: &Cluster, target: &str) -> BTreeSet<&'static str> {
        let (address, raft_id) = (cluster.node(target).peer.clone(), raft_id(cluster, target));
        Runtime::new().unwrap().block_on(async {
            let channel = peer_channel(&address, &self.certificate, &self.authority);
            let mut answered = BTreeSet::new();
            for path in PEER_METHODS {
                let calling = self.call(channel.clone(), path, raft_id);
                let refused = match tokio::time::timeout(RESPONSE_MAX, calling).await {
                    Ok(Err(status)) => {
                        matches!(status.code(), Code::PermissionDenied | Code::Unauthenticated)
                    }
                    Ok(Ok(())) | Err(_) => false,
                };
                if !refused {
                    answered.insert(*path);
                }
            }
            answered
        })
    }

    /// Sends a single message and waits for the first response. On the wire, every gRPC method
    /// looks like a bidirectional stream.
    async fn call(&self, channel: Channel, path: &'static str, target: u64) -> Result<(), Status> {
        let mut grpc = tonic::client::Grpc::new(channel);
        grpc.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
        let message = futures::stream::iter([Bytes::from(self.message(path, target))]);
        let mut addressed = DomainIdentity::new("dev", self.domain_id).addressed_to(target)?;
        let mut request = Request::new(message);
        let metadata = tonic::service::Interceptor::call(&mut addressed, Request::new(()))?;
        *request.metadata_mut() = metadata.metadata().clone();
        let path = PathAndQuery::from_static(path);
        let response = grpc.streaming(request, path, BytesCodec).await?;
        response.into_inner().message().await.map(drop)
    }

    /// A request that a node would act on, but that leaves the cluster unchanged.
    fn message(&self, path: &str, target: u64) -> Vec<u8> {
        let method = path.rsplit('/').next().unwrap_or_default();
        let domain_id = self.domain_id.to_vec();
        let old_vote = Some(raft::Vote { term: 0, leader: self.raft_id, committed: true });
        match method {
            "AppendEntries" | "AppendStream" => {
                raft::AppendEntriesRequest { vote: old_vote, ..Default::default() }.encode_to_vec()
            }
            "Vote" => raft::VoteRequest { vote: old_vote, pre_vote: true, ..Default::default() }
                .encode_to_vec(),
            "TransferLeader" => {
                raft::TransferLeaderRequest { from: old_vote, to: self.raft_id, last_log_id: None }
                    .encode_to_vec()
            }
            "Propose" => {
                let register = RegisterSession { nonce: vec![7; 16], ..Default::default() };
                let op = Some(peer::propose_request::Op::RegisterSession(register));
                peer::ProposeRequest { feature_level: 1, op, has_joined_calls: false }
                    .encode_to_vec()
            }
            "Initialize" => {
                peer::InitializeRequest { domain_id, raft_id: target, ..Default::default() }
                    .encode_to_vec()
            }
            "Admit" => peer::AdmitRequest { domain_id, raft_id: target, ..Default::default() }
                .encode_to_vec(),
            "ShareChallenge" => {
                peer::ShareChallengeRequest { requester: self.raft_id, ..Default::default() }
                    .encode_to_vec()
            }
            "ReleaseShare" => {
                let requester = self.raft_id;
                peer::ReleaseShareRequest { requester, epoch: 1, ..Default::default() }
                    .encode_to_vec()
            }
            "NodeStatus" => peer::NodeStatusRequest { requester: self.raft_id, is_survey: false }
                .encode_to_vec(),
            // The remaining methods accept an empty message.
            "GetNodeInfo" | "Describe" | "Join" | "InstallSnapshot" | "WatchLeader"
            | "ReadIndex" | "AddLearner" | "ChangeMembers" | "FetchChainEntries"
            | "GetPeerPosition" | "GetCheckpoint" | "StoreShare" | "TransferLeadership"
            | "Drain" | "GetSegmentStart" | "CheckHistory" | "FetchIssuerKeys" | "CheckArchive"
            | "ExamineStoreObject" | "RemoveSender" => Vec::new(),
            "PollFence" => peer::PollFenceRequest { confirm_quorum: true }.encode_to_vec(),
            new => panic!("say what an impostor sends to the new method {new}"),
        }
    }
}

fn raft_id(cluster: &Cluster, id: &str) -> u64 {
    wait_for("the Raft id", LONG, || cluster.own_status(id)?["raft_id"].as_u64())
}
