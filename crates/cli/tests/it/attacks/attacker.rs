//! Helpers for an attacker with the disk or the memory of a node.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use conclave_crypto::sharing::combine;
use conclave_crypto::{HpkePublicKey, Key, SystemEntropy};
use conclave_proto::audit::Entry;
use conclave_proto::peer::members_client::MembersClient;
use conclave_proto::peer::replication_client::ReplicationClient;
use conclave_proto::peer::{GetNodeInfoRequest, ProposeRequest, propose_request, propose_response};
use conclave_proto::store::{self, RegisterSession, outcome};
use conclave_replica::{DomainIdentity, Replica, ReplicaConfig};
use conclave_seal::members::Recipient;
use conclave_seal::operator_share::OperatorShare;
use conclave_seal::proof::HeldRoots;
use conclave_seal::{
    Delivery, EpochNumber, Keyring, OperatorKey, OperatorKeyRecord, RaftId, ShareEpoch,
    ShareEpochs, StoredShare,
};
use conclave_store::{BatchBuilder, Kind, RecordId, TxnBody, TxnId, View, Write};
use tokio::runtime::Runtime;
use tonic::Status;
use tonic::transport::Channel;

use crate::harness::offline::NullDialer;
use crate::harness::tls::{Ca, Certificate, proving_channel};
use crate::harness::{Cluster, LONG, run, wait_for};

/// Copies the domain directory of a running node.
pub fn copy_disk(cluster: &Cluster, id: &str, to: &Path) -> PathBuf {
    let dir = cluster.domain_dir(id);
    cluster.stop_process(id);
    run(Command::new("cp").arg("-r").arg(&dir).arg(to));
    cluster.continue_process(id);
    to.join(dir.file_name().unwrap())
}

/// The keys in the memory of an open node, reconstructed from the operator shares and the disk.
pub fn memory_of(cluster: &Cluster, id: &str) -> Keyring {
    let shares = [1, 2, 3].map(|number| cluster.share_file(number));
    open_keyring(cluster, id, &shares).unwrap()
}

/// Tries to open the keyring on a copy of the disk with three operator shares.
pub fn open_keyring(cluster: &Cluster, id: &str, shares: &[PathBuf; 3]) -> Option<Keyring> {
    let dir = tempfile::tempdir().unwrap();
    let copy = copy_disk(cluster, id, dir.path());
    let raft_id = cluster.own_status(id).unwrap()["raft_id"].as_u64().unwrap();
    let config = ReplicaConfig::new(&copy, "dev", cluster.domain_id(id).0, raft_id, id);
    let share = |file| OperatorShare::from_text(&std::fs::read_to_string(file).unwrap()).unwrap();
    let shares = shares.each_ref().map(share);
    Runtime::new().unwrap().block_on(async {
        let replica = Replica::start(config, Arc::new(NullDialer)).await.unwrap();
        let blob = |kind| replica.view().blob(&RecordId::singleton(kind)).unwrap();
        let operator = wait_for("the records", LONG, || blob(Kind::OperatorKey));
        let operator = OperatorKeyRecord::parse(&operator).unwrap();
        let (domain, generation) = (shares[0].domain, shares[0].generation);
        let key = OperatorKey { generation, key: combine(&shares.map(|it| it.share)).unwrap() };
        let epoch = ShareEpochs::parse(&blob(Kind::ShareEpoch).unwrap()).unwrap().newest().number;
        let root = key.unwrap_root(domain, &operator, epoch);
        let keyring = root.map(|root| Keyring::open(&root, &replica.view()).unwrap());
        replica.shutdown().await;
        keyring.ok()
    })
}

pub fn remove(cluster: &mut Cluster, id: &str) -> serde_json::Value {
    let removed = cluster.remove_compromised(id);
    cluster.kill(id);
    cluster.set_endpoints(&["n1", "n2", "n3"]);
    removed
}

/// Connects to `address` as the node `name`, with a stolen TLS key and root key.
pub fn thief(cluster: &Cluster, name: &'static str, memory: &Keyring, address: &str) -> Channel {
    let mut roots = HeldRoots::default();
    roots.insert(memory.root_epoch(), memory.root().duplicate());
    let own = Certificate::load(&cluster.dir.path().join(name), "node");
    proving_channel(address, &own, &Ca::of(&cluster.pki()), (name, roots))
}

/// The operator key record in the newest share file of a node.
pub fn operators_of(cluster: &Cluster, id: &str) -> OperatorKeyRecord {
    let newest = cluster.shares_of(id).into_iter().max().unwrap().to_string();
    let share = std::fs::read(cluster.domain_dir(id).join("shares").join(newest)).unwrap();
    StoredShare::parse(&share).unwrap().plan.operator
}

/// Deals a share of a root key chosen by the attacker to n1. Returns the root key.
pub async fn deal_to_n1(
    channel: Channel,
    memory: &Keyring,
    operators: OperatorKeyRecord,
    number: u64,
) -> Result<Key, Status> {
    let domain = memory.domain();
    let addressed = DomainIdentity::new("dev", domain.0).addressed_to(1).unwrap();
    let mut members = MembersClient::with_interceptor(channel, addressed);
    let node_info = members.get_node_info(GetNodeInfoRequest {}).await?.into_inner();
    let to = Recipient {
        raft_id: RaftId(1),
        name: "n1".to_owned(),
        enrolment_key: HpkePublicKey::from_bytes(&node_info.enrolment_key).unwrap(),
    };
    let (number, entropy) = (EpochNumber(number), &mut SystemEntropy);
    let root = Key::generate(entropy);
    let dealing = ShareEpoch::deal(domain, number, &root, &[to.raft_id]).unwrap();
    let plan = memory.sign_plan(dealing, operators).unwrap();
    let delivery = Delivery::new(&to, domain, &plan, &root, entropy).unwrap();
    members.store_share(delivery.to_request(&plan)).await.map(|_| root)
}

/// The attacker writes to the replicated records, as any open node can.
pub fn try_to_write_records(
    cluster: &Cluster,
    name: &'static str,
    memory: &Keyring,
    writes: Vec<Write>,
) -> Result<(), Status> {
    let outcomes = propose(cluster, name, memory, None, vec![writes])?;
    assert!(matches!(outcomes[0].result, Some(outcome::Result::Committed(_))));
    Ok(())
}

/// Proposes `txns` from sequence number 1 on, in the given client session or in a new session.
pub fn propose(
    cluster: &Cluster,
    name: &'static str,
    memory: &Keyring,
    session: Option<u64>,
    txns: Vec<Vec<Write>>,
) -> Result<Vec<store::Outcome>, Status> {
    let leader = cluster.leader();
    let address = cluster.node(&leader).peer.clone();
    let status = cluster.own_status(&leader).unwrap();
    let number = |name: &str| status[name].as_u64().unwrap();
    let head = hex::decode(status["audit_head"].as_str().unwrap()).unwrap().try_into().unwrap();
    Runtime::new().unwrap().block_on(async {
        let channel = thief(cluster, name, memory, &address);
        let to_leader =
            DomainIdentity::new("dev", memory.domain().0).addressed_to(number("raft_id"));
        let mut raft = ReplicationClient::with_interceptor(channel, to_leader.unwrap());
        let mut propose = async |op| {
            let op = Some(op);
            let request = ProposeRequest {
                feature_level: conclave_store::FEATURE_LEVEL,
                op,
                has_joined_calls: false,
            };
            match raft.propose(request).await?.into_inner().result {
                Some(propose_response::Result::Applied(applied)) => Ok::<_, Status>(applied),
                refused => panic!("{refused:?}"),
            }
        };
        let register = RegisterSession { raft_id: 999, nonce: vec![7; 16] };
        let registered = propose(propose_request::Op::RegisterSession(register)).await?;
        let session = session.unwrap_or(registered.log_index);
        let mut batch = BatchBuilder::new();
        for (sequence, writes) in (1..).zip(txns) {
            let audit = memory.encrypt_entry(&Entry::default(), &mut SystemEntropy);
            let body = TxnBody { writes, ..TxnBody::new(registered.time_ms, audit) };
            batch.push(TxnId { session, sequence }, &body).unwrap();
        }
        let batch = batch.finish(number("applied_index"), head);
        Ok(propose(propose_request::Op::Batch(batch)).await?.outcomes)
    })
}
