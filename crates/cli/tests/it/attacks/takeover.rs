//! An attacker has the TLS key and the disk of n3, and no HSM. These attacks once gave such an attacker the whole domain.

use conclave_crypto::{HpkePublicKey, Key, Share, SystemEntropy};
use conclave_hsm_faults::softhsm;
use conclave_input::time::now_ms;
use conclave_proto::peer::members_client::MembersClient;
use conclave_proto::peer::replication_client::ReplicationClient;
use conclave_proto::{peer, raft, store};
use conclave_replica::log::{LogOwner, LogStore};
use conclave_replica::types::Entry;
use conclave_replica::{DomainIdentity, TargetInterceptor};
use conclave_seal::exchange::{Participants, request_share};
use conclave_seal::members::Recipient;
use conclave_seal::{Delivery, DomainId, EpochNumber, IdentityKey, Plan, RaftId, ShareEpoch};
use conclave_store::{FEATURE_LEVEL, Kind, RecordId};
use futures::stream::iter;
use openraft::storage::RaftLogReader;
use prost::Message;
use tokio::runtime::Runtime;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::attacker::{copy_disk, operators_of};
use crate::harness::tls::{Ca, Certificate, peer_channel};
use crate::harness::{Cluster, json, run, with_each_seal};

/// The content of each forged record.
const FORGED: &[u8] = b"written by the thief";
const THIEF_RAFT_ID: u64 = 99;
const HIGH_TERM: u64 = 1_000;

type Connection = InterceptedService<Channel, TargetInterceptor>;

#[test]
fn a_thief_changes_no_record_and_no_member_and_gets_no_share() {
    with_each_seal(3, |cluster| {
        let created = json(cluster.cli().args(["--output", "json", "key", "create"])).unwrap();
        let key = created["key_id"].as_str().unwrap();
        cluster.wait_same_head(&["n1", "n2", "n3"]);
        let stolen_log = log_of(cluster, 3);
        run(cluster.cli().args(["key", "disable", key]));

        // Beside the running member, in place of the dead member, and during a cold start.
        attack(cluster, &[1, 2, 3], &stolen_log);
        cluster.kill("n3");
        attack(cluster, &[1, 2], &stolen_log);
        cluster.kill("n1");
        cluster.kill("n2");
        cluster.restart("n1");
        if !cluster.has_hsms() {
            assert!(cluster.enter_shares("n1", &[1, 2, 3]).status.success());
        }
        cluster.wait_state("n1", "share-ready");
        attack(cluster, &[1], &stolen_log);

        cluster.restart("n2");
        cluster.restart("n3");
        cluster.open_all(&["n1", "n2", "n3"]);
        let shown = json(cluster.cli().args(["--output", "json", "key", "describe", key]));
        assert_eq!(shown.unwrap()["state"], "Disabled");
        for Entry { log_id, payload } in (1..=3).flat_map(|raft_id| log_of(cluster, raft_id)) {
            assert!(log_id.leader_id.term < HIGH_TERM);
            assert!(payload.membership.is_none(), "Raft's configuration changed at {log_id}");
            let bytes = payload.command.map(|it| it.bytes().clone()).unwrap_or_default();
            assert!(!bytes.windows(FORGED.len()).any(|part| part == FORGED));
        }

        // The next shares and the operators' recovery key are intact.
        run(cluster.cli().args(["operator", "rotate-root"]));
        run(cluster.cli_at("n1").args(["operator", "seal"]));
        let shares =
            [1, 2, 3].map(|it| format!("--share-file={}", cluster.share_file(it).display()));
        run(cluster.cli_at("n1").args(["operator", "recover"]).args(shares));
        cluster.wait_state("n1", "open");
    });
}

/// The attacker starts the real program on the stolen disk, with the attacker's own HSM.
#[test]
#[ignore = "long: a further attack"]
fn a_node_that_claims_an_hsm_gets_no_share() {
    if !softhsm::ready() {
        return;
    }
    with_each_seal(3, |cluster| {
        cluster.kill("n3");
        let honest = cluster.node("n3").clone();
        let config = std::fs::read_to_string(&honest.config).unwrap();
        let thief = &mut cluster.nodes[2];
        thief.config.set_file_name("thief.toml");
        std::fs::write(&thief.config, config.split("[seal]").next().unwrap()).unwrap();
        crate::harness::softhsm::attach_hsm(thief, cluster.dir.path().join("thief-hsm"));
        cluster.restart("n3");

        let rotated = json(cluster.cli().args(["--output", "json", "operator", "rotate-root"]));
        assert_eq!(rotated.unwrap()["missing"], serde_json::json!(["n3"]));
        assert_eq!(cluster.shares_of("n3"), [1].into());
        assert_eq!(cluster.own_status("n3").unwrap()["state"], "sealed");
        cluster.nodes[2] = honest;
    });
}

fn attack(cluster: &Cluster, targets: &[u64], stolen_log: &[Entry]) {
    let certificate = Certificate::load(&cluster.dir.path().join("n3"), "node");
    let domain = cluster.domain_id("n3");
    Runtime::new().unwrap().block_on(async {
        for &target in targets {
            let address = &cluster.node(&format!("n{target}")).peer;
            let channel = peer_channel(address, &certificate, &Ca::of(&cluster.pki()));
            let addressed = DomainIdentity::new("dev", domain.0).addressed_to(target).unwrap();
            let connection = Connection::new(channel, addressed);
            write_records(ReplicationClient::new(connection.clone()), stolen_log).await;
            take_over_raft(ReplicationClient::new(connection.clone())).await;
            if target != 3 {
                forge_shares(MembersClient::new(connection), cluster, domain, RaftId(target)).await;
            }
        }
    });
}

/// Proposes the old txns from the stolen log again, without their guards, and a forged record of each kind.
async fn write_records(mut raft: ReplicationClient<Connection>, stolen_log: &[Entry]) {
    let mut txns = Vec::new();
    for command in stolen_log.iter().filter_map(|entry| entry.payload.command.as_ref()) {
        if let Some(store::command::Op::Batch(batch)) =
            store::Command::decode(command.bytes().clone()).unwrap().op
        {
            txns.extend(batch.txns);
        }
    }
    let last = txns.last().unwrap().clone();
    txns.extend(Kind::ALL.map(|kind| store::Txn { writes: vec![forged(kind)], ..last.clone() }));
    for (sequence, mut txn) in (1_000..).zip(txns) {
        txn.sequence = sequence;
        txn.now_ms = now_ms();
        (txn.guards, txn.idempotency_key, txn.response) = Default::default();
        let op = peer::propose_request::Op::Batch(store::Batch {
            txns: vec![txn],
            ..Default::default()
        });
        denied(
            raft.propose(peer::ProposeRequest {
                feature_level: FEATURE_LEVEL,
                op: Some(op),
                has_joined_calls: false,
            })
            .await,
        );
    }
    let change =
        Some(store::MemberChange { writes: vec![forged(Kind::Members)], audit: last.audit });
    denied(
        raft.change_members(peer::ChangeMembersRequest {
            sent_ms: u64::MAX,
            voters: vec![1, 3],
            change,
            guards: Vec::new(),
        })
        .await,
    );
}

/// Asks for the log as a learner, and acts as the leader of a higher term.
async fn take_over_raft(mut raft: ReplicationClient<Connection>) {
    let node = Some(raft::Node { name: "n3".to_owned(), peer: "127.0.0.1:1".to_owned() });
    denied(
        raft.add_learner(peer::AddLearnerRequest {
            raft_id: THIEF_RAFT_ID,
            node,
            guards: Vec::new(),
        })
        .await,
    );
    denied(raft.fetch_chain_entries(peer::FetchChainEntriesRequest { first: 0, end: 1 }).await);

    let vote = Some(raft::Vote { term: HIGH_TERM, leader: 3, committed: true });
    let log_id = Some(raft::LogId { term: HIGH_TERM, leader: 3, index: 0 });
    let entries = vec![raft::Entry { log_id, ..Default::default() }.encode_to_vec().into()];
    let append = raft::AppendEntriesRequest { vote, entries, ..Default::default() };
    denied(raft.vote(raft::VoteRequest { vote, last_log_id: log_id, ..Default::default() }).await);
    denied(raft.append_entries(append.clone()).await);
    denied(raft.append_stream(iter([append])).await);
    denied(
        raft.transfer_leader(raft::TransferLeaderRequest { from: vote, to: 3, last_log_id: None })
            .await,
    );
    let start =
        raft::snapshot_chunk::Part::Start(raft::SnapshotStart { vote, ..Default::default() });
    denied(raft.install_snapshot(iter([raft::SnapshotChunk { part: Some(start) }])).await);
}

/// Stores a made-up dealing under the next number, and asks for the real share with a made-up share.
async fn forge_shares(
    mut members: MembersClient<Connection>,
    cluster: &Cluster,
    domain: DomainId,
    target: RaftId,
) {
    let entropy = &mut SystemEntropy;
    let node_info = members.get_node_info(peer::GetNodeInfoRequest {}).await.unwrap().into_inner();
    let enrolment_key = HpkePublicKey::from_bytes(&node_info.enrolment_key).unwrap();
    let to = Recipient { raft_id: target, name: format!("n{target}"), enrolment_key };
    let (root, identity) = (Key::generate(entropy), IdentityKey::first(Key::generate(entropy)));
    let dealing = ShareEpoch::deal(domain, EpochNumber(2), &root, &[1, 2, 3].map(RaftId)).unwrap();
    let plan = Plan::new(dealing, operators_of(cluster, "n3"), domain, &identity);
    let delivery = Delivery::new(&to, domain, &plan, &root, entropy).unwrap();
    denied(members.store_share(delivery.to_request(&plan)).await);

    let challenge = members
        .share_challenge(peer::ShareChallengeRequest { requester: 3, ..Default::default() })
        .await;
    let nonce = challenge.unwrap().into_inner().nonce.try_into().unwrap();
    let (share, participants) =
        (Share { x: 3, y: root }, Participants { requester: RaftId(3), releaser: target });
    denied(
        members
            .release_share(
                request_share(&share, domain, EpochNumber(1), participants, &nonce, entropy).1,
            )
            .await,
    );
}

fn forged(kind: Kind) -> store::Write {
    let record = RecordId::singleton(kind).to_bytes().to_vec();
    store::Write { record, op: Some(store::write::Op::Put(FORGED.to_vec())), parent: Vec::new() }
}

#[track_caller]
fn denied<T>(response: Result<T, Status>) {
    let status = response.err().expect("the thief's call succeeded");
    assert_eq!(status.code(), Code::PermissionDenied, "{status}");
}

/// The Raft log of an initial member, without the entry that forms the cluster.
fn log_of(cluster: &Cluster, raft_id: u64) -> Vec<Entry> {
    let (dir, id) = (tempfile::tempdir().unwrap(), format!("n{raft_id}"));
    let owner = LogOwner { domain: cluster.domain_id(&id).0, raft_id };
    let mut log = LogStore::open(&copy_disk(cluster, &id, dir.path()).join("raft"), owner).unwrap();
    Runtime::new().unwrap().block_on(log.try_get_log_entries(1..)).unwrap()
}
