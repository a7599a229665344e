//! An attacker had the whole memory of a node. The operators removed the node as compromised, which also brings new operator
//! shares.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use conclave_crypto::{Key, SystemEntropy};
use conclave_proto::peer::GetCheckpointRequest;
use conclave_proto::peer::replication_client::ReplicationClient;
use conclave_proto::record::ShareCounter;
use conclave_proto::store::{self, outcome};
use conclave_replica::log::{LogOwner, LogStore};
use conclave_replica::{DomainIdentity, Replica, ReplicaConfig};
use conclave_seal::dealing::NewOperators;
use conclave_seal::proof::HeldRoots;
use conclave_seal::{
    EpochNumber, IdentityKey, Keyring, OperatorKeyRecord, OperatorShareText, OperatorSplit, Plan,
    RaftId, SealKind, ShareEpoch, ShareEpochs, StoredShare, WrappedShare,
};
use conclave_store::{Kind, RecordId, Write};
use openraft::storage::RaftLogReader;
use prost::Message;
use tokio::runtime::Runtime;

use super::attacker::{
    copy_disk, deal_to_n1, memory_of, open_keyring, operators_of, propose, remove, thief,
    try_to_write_records,
};
use crate::harness::offline::NullDialer;
use crate::harness::tls::{Ca, Certificate, proving_channel};
use crate::harness::{Cluster, LONG, json, run, wait_for, with_each_seal};

#[test]
fn the_memory_of_a_removed_node_opens_nothing_that_is_written_later() {
    with_each_seal(4, |cluster| {
        let known = json(cluster.cli().args(["--output", "json", "key", "create"])).unwrap();
        run(cluster.cli_as("key-user").args(["access-key", "create"]));
        let memory = memory_of(cluster, "n4");
        let removed = remove(cluster, "n4");
        assert_eq!(removed["known_keys"], serde_json::json!([known["key_id"]]));
        // With a known access key, the attacker could ask the cluster to decrypt later data.
        assert_eq!(removed["deleted_access_keys"], serde_json::json!(["key-user"]));
        let left = json(cluster.cli().args(["--output", "json", "access-key", "list", "--all"]));
        assert_eq!(left.unwrap()["access_keys"], serde_json::json!([]));
        let at_return = cluster.own_status("n1").unwrap()["applied_index"].as_u64().unwrap();
        // Write immediately, while re-encryption is still running.
        let keys = [(); 3].map(|()| {
            json(cluster.cli().args(["--output", "json", "key", "create"])).unwrap()["key_id"]
                .clone()
        });
        run(cluster.cli().args(["key", "rotate", known["key_id"].as_str().unwrap()]));
        assert!(keys.iter().all(|key| !removed["known_keys"].as_array().unwrap().contains(key)));
        cluster.wait_same_head(&["n1", "n2", "n3"]);

        let dir = tempfile::tempdir().unwrap();
        let copy = copy_disk(cluster, "n1", dir.path());
        let raft_id = cluster.own_status("n1").unwrap()["raft_id"].as_u64().unwrap();
        let owner = LogOwner { domain: cluster.domain_id("n1").0, raft_id };
        let mut log = LogStore::open(&copy.join("raft"), owner).unwrap();
        let runtime = Runtime::new().unwrap();
        let entries = runtime.block_on(log.try_get_log_entries(at_return + 1..)).unwrap();
        let commands = entries.into_iter().filter_map(|entry| entry.payload.command);
        let mut created = 0;
        for command in
            commands.map(|command| store::Command::decode(command.bytes().clone()).unwrap())
        {
            let Some(store::command::Op::Batch(batch)) = command.op else { continue };
            for txn in batch.txns {
                assert!(
                    memory.decrypt_entry(&txn.audit.unwrap()).is_err(),
                    "an audit entry is readable"
                );
                for write in txn.writes {
                    let id = RecordId::parse(&write.record).unwrap();
                    if let (false, Some(store::write::Op::Put(blob))) =
                        (id.kind().is_public(), write.op)
                    {
                        assert!(memory.decrypt_record(&id, &blob).is_err(), "{id} is readable");
                        created += usize::from(id.kind() == Kind::Key);
                    }
                }
            }
        }
        assert!(created >= 4, "the log has {created} new keys and versions");
    });
}

/// Operators unsealed the stolen node after the theft, so the attacker has their shares.
#[test]
#[ignore = "long: a further attack"]
fn operator_shares_that_a_stolen_node_got_open_nothing_later() {
    let mut cluster = Cluster::start(4);
    let captured = [1, 2, 3].map(|number| cluster.share_file(number));
    assert!(open_keyring(&cluster, "n1", &captured).is_some());
    remove(&mut cluster, "n4");
    assert!(open_keyring(&cluster, "n1", &captured).is_none());
    assert!(
        !cluster.add_command_approved_by(&["n4"], &captured).output().unwrap().status.success()
    );
    memory_of(&cluster, "n1");
}

/// The attacker uses an epoch higher than any future dealing. If the node kept the share, the
/// attacker could pass as an open node even after the removal.
#[test]
#[ignore = "long: a further attack"]
fn a_node_keeps_no_share_of_a_dealing_that_has_not_begun() {
    let cluster = Cluster::start(3);
    let memory = memory_of(&cluster, "n3");
    let refused = Runtime::new().unwrap().block_on(async {
        let channel = thief(&cluster, "n3", &memory, &cluster.node("n1").peer);
        deal_to_n1(channel, &memory, operators_of(&cluster, "n1"), 1_000_000).await.unwrap_err()
    });
    assert!(refused.message().contains("has not reserved share epoch 1000000"), "{refused}");
}

/// The attacker reserves the epoch before dealing. The share is deleted when the reservation is
/// undone, and at the next dealing.
#[test]
#[ignore = "long: a further attack"]
fn a_share_that_a_stolen_member_dealt_does_not_stay() {
    let mut cluster = Cluster::start(4);
    let memory = memory_of(&cluster, "n4");
    let reserve = |last_dealt: u64| {
        let counter = ShareCounter { last_dealt, void_epoch: 0 }.encode_to_vec();
        let write = Write::put(RecordId::singleton(Kind::ShareCounter), counter);
        try_to_write_records(&cluster, "n4", &memory, vec![write]).unwrap();
    };
    let deal = |number: u64| {
        reserve(number);
        Runtime::new().unwrap().block_on(async {
            let channel = thief(&cluster, "n4", &memory, &cluster.node("n1").peer);
            deal_to_n1(channel, &memory, operators_of(&cluster, "n1"), number).await.unwrap();
        });
        assert!(cluster.shares_of("n1").contains(&number));
    };
    let has_only = |cluster: &Cluster, number: u64| {
        wait_for("the other shares to go", LONG, || {
            cluster.shares_of("n1").iter().eq(&[number]).then_some(())
        });
    };
    deal(1_000_000);
    reserve(1);
    has_only(&cluster, 1);
    deal(1_000_000);
    remove(&mut cluster, "n4");
    has_only(&cluster, 1_000_001);
}

/// The attacker makes n1 delete the share of the attacker's root key, while the records still list
/// the root key as valid.
#[test]
#[ignore = "long: a further attack"]
fn a_root_key_that_a_stolen_member_dealt_does_not_outlive_its_share() {
    let mut cluster = Cluster::start(4);
    let (memory, planted) = (memory_of(&cluster, "n4"), EpochNumber(1_000_000));
    let (domain, address) = (memory.domain(), cluster.node("n1").peer.clone());
    let members = [1, 2, 3, 4].map(RaftId);
    let mut complete = ShareEpoch::deal(domain, EpochNumber(1), memory.root(), &members).unwrap();
    complete.holders.iter_mut().for_each(|it| it.acknowledged = Some(SealKind::Operator));
    let write = |last_dealt: u64, pending: Option<ShareEpoch>| {
        let epochs = ShareEpochs { complete: complete.clone(), pending, domain_key_due: false };
        let writes = vec![
            Write::put(
                RecordId::singleton(Kind::ShareCounter),
                ShareCounter { last_dealt, void_epoch: 0 }.encode_to_vec(),
            ),
            Write::put(RecordId::singleton(Kind::ShareEpoch), epochs.encode()),
        ];
        try_to_write_records(&cluster, "n4", &memory, writes).unwrap();
    };
    write(planted.0, None);
    let runtime = Runtime::new().unwrap();
    let root = runtime.block_on(async {
        let channel = thief(&cluster, "n4", &memory, &address);
        deal_to_n1(channel, &memory, operators_of(&cluster, "n1"), planted.0).await.unwrap()
    });
    write(planted.0, Some(ShareEpoch::deal(domain, planted, &root, &members[1..]).unwrap()));
    wait_for("the share to go", LONG, || (cluster.shares_of("n1").len() == 1).then_some(()));
    write(1, None);
    remove(&mut cluster, "n4");

    let mut roots = HeldRoots::default();
    roots.insert(planted, root);
    let own = Certificate::load(&cluster.dir.path().join("n4"), "node");
    let response = runtime.block_on(async {
        let channel = proving_channel(&address, &own, &Ca::of(&cluster.pki()), ("n4", roots));
        let to_n1 = DomainIdentity::new("dev", domain.0).addressed_to(1).unwrap();
        ReplicationClient::with_interceptor(channel, to_n1)
            .get_checkpoint(GetCheckpointRequest::default())
            .await
    });
    assert!(response.unwrap_err().message().contains("proved to be open"));
}

/// The session ids registered in the log of node `id`, by Raft id.
fn sessions(cluster: &Cluster, id: &str) -> BTreeMap<u64, u64> {
    let dir = tempfile::tempdir().unwrap();
    let copy = copy_disk(cluster, id, dir.path());
    let raft_id = cluster.own_status(id).unwrap()["raft_id"].as_u64().unwrap();
    let owner = LogOwner { domain: cluster.domain_id(id).0, raft_id };
    let mut log = LogStore::open(&copy.join("raft"), owner).unwrap();
    let entries = Runtime::new().unwrap().block_on(log.try_get_log_entries(1..)).unwrap();
    let session = |entry: conclave_replica::types::Entry| {
        let command = store::Command::decode(entry.payload.command?.bytes().clone()).unwrap();
        match command.op? {
            store::command::Op::RegisterSession(it) => Some((it.raft_id, entry.log_id.index)),
            _ => None,
        }
    };
    entries.into_iter().filter_map(session).collect()
}

/// The attacker proposes empty txns with the next sequence numbers of n2. If n2 trusted the stored
/// outcomes, n2 would acknowledge changes that never happen.
#[test]
#[ignore = "long: a further attack"]
fn a_stolen_member_does_not_answer_later_requests() {
    let mut cluster = Cluster::start(4);
    let memory = memory_of(&cluster, "n4");
    let raft_id = cluster.own_status("n2").unwrap()["raft_id"].as_u64().unwrap();
    let session = sessions(&cluster, "n4")[&raft_id];
    let outcomes = propose(&cluster, "n4", &memory, Some(session), vec![Vec::new(); 500]).unwrap();
    let is_planted = |it: &store::Outcome| matches!(it.result, Some(outcome::Result::Committed(_)));
    assert!(outcomes.into_iter().filter(is_planted).count() > 400);
    remove(&mut cluster, "n4");
    let created = json(cluster.cli_at("n2").args(["--output", "json", "key", "create"])).unwrap();
    let key = created["key_id"].as_str().unwrap();
    run(cluster.cli_at("n2").args(["key", "disable", key]));
    let shown = json(cluster.cli_at("n1").args(["--output", "json", "key", "describe", key]));
    assert_eq!(shown.unwrap()["state"], "Disabled");
}

/// The attacker poses as n3, which stays a member. The requests reach n1 before the removal and
/// wait for the epoch of a dealing after the removal.
#[test]
#[ignore = "long: a further attack"]
fn a_request_from_before_a_removal_does_not_count_after_it() {
    let mut cluster = Cluster::start(4);
    let memory = memory_of(&cluster, "n4");
    let (operators, address) = (operators_of(&cluster, "n1"), cluster.node("n1").peer.clone());
    let runtime = Runtime::new().unwrap();
    let channel = runtime.block_on(async { thief(&cluster, "n3", &memory, &address) });
    let memory = Arc::new(memory);
    let early = (0..40_u64).map(|nth| {
        let (channel, operators, memory) = (channel.clone(), operators.clone(), memory.clone());
        runtime.spawn(async move {
            tokio::time::sleep(Duration::from_millis(250 * nth)).await;
            deal_to_n1(channel, &memory, operators, 3).await
        })
    });
    let early: Vec<_> = early.collect();
    remove(&mut cluster, "n4");
    run(cluster.cli().args(["operator", "rotate-root"]));
    for refused in early {
        assert!(runtime.block_on(refused).unwrap().is_err());
    }
    for id in ["n1", "n2", "n3"] {
        wait_for("the new shares", LONG, || cluster.shares_of(id).iter().eq(&[3]).then_some(()));
        cluster.wait_state(id, "open");
    }
    let written = try_to_write_records(&cluster, "n3", &memory, Vec::new());
    assert!(written.unwrap_err().message().contains("valid root key"));
}

/// Dealing a new root key needs the operator key record. The nodes' share files hold a copy of the
/// record.
#[test]
#[ignore = "long: a further attack"]
fn a_damaged_record_of_the_operators_key_does_not_stop_a_removal() {
    let mut cluster = Cluster::start(4);
    let memory = memory_of(&cluster, "n4");
    let record = RecordId::singleton(Kind::OperatorKey);
    let writes = vec![Write::put(record, b"damaged".to_vec())];
    try_to_write_records(&cluster, "n4", &memory, writes).unwrap();
    remove(&mut cluster, "n4");
    for id in ["n1", "n2", "n3"] {
        cluster.kill(id);
    }
    for id in ["n1", "n2", "n3"] {
        cluster.restart(id);
        cluster.enter_shares(id, &[1, 2, 3]);
    }
    for id in ["n1", "n2", "n3"] {
        cluster.wait_state(id, "open");
    }
}

/// Writes a forged share to the disk of a stopped node, and returns the share's disk key. The share
/// is signed with the stolen keys and encrypted to the operators' public key.
fn forge_share(cluster: &Cluster, id: &str, raft_id: u64, memory: &Keyring) -> Key {
    forge_share_for(
        cluster,
        (id, raft_id),
        memory,
        operators_of(cluster, id),
        memory.identity_key(),
    )
}

fn forge_share_for(
    cluster: &Cluster,
    (id, raft_id): (&str, u64),
    memory: &Keyring,
    operator: OperatorKeyRecord,
    identity: &IdentityKey,
) -> Key {
    let (domain, number, entropy) = (memory.domain(), EpochNumber(1_000_000), &mut SystemEntropy);
    let shares = cluster.domain_dir(id).join("shares");
    let (root, disk_key) = (Key::generate(entropy), Key::generate(entropy));
    let dealing = ShareEpoch::deal(domain, number, &root, &[RaftId(raft_id)]).unwrap();
    let own = dealing.derive_holder_secrets(domain, &root, RaftId(raft_id)).unwrap();
    let share = (id, &own.share);
    let share =
        WrappedShare::wrap_for_operators(&operator, domain, number, share, entropy).unwrap();
    let plan = Plan::new(dealing, operator, domain, identity);
    let mut forged = StoredShare::new((share, &own), plan, RaftId(raft_id), &disk_key, entropy);
    // Pretend that the share's dealing can still be committed.
    forged.log_index = u64::MAX;
    std::fs::write(shares.join("1000000"), forged.encode()).unwrap();
    disk_key
}

/// The forged share decrypts until the operator shares are replaced, and names the attacker's disk
/// key. The node must also check the disk against the real share.
#[test]
#[ignore = "long: a further attack"]
fn a_forged_share_does_not_authenticate_a_forged_log() {
    let mut cluster = Cluster::start(4);
    let memory = memory_of(&cluster, "n4");
    remove(&mut cluster, "n4");
    let raft_id = cluster.own_status("n1").unwrap()["raft_id"].as_u64().unwrap();
    cluster.kill("n1");
    let disk_key = forge_share(&cluster, "n1", raft_id, &memory);
    forge_log(&cluster, "n1", raft_id, disk_key);

    cluster.launch("n1", &[]);
    wait_for("the node to refuse its disk", LONG, || {
        cluster.enter_shares("n1", &[1, 2, 3]);
        cluster.log_of("n1").contains("changed while this node was stopped").then_some(())
    });
}

/// Writes a vote of a later term, and MACs under the attacker's disk key.
fn forge_log(cluster: &Cluster, id: &str, raft_id: u64, disk_key: Key) {
    cluster.plant_vote(id, raft_id);
    let (dir, domain) = (cluster.domain_dir(id), cluster.domain_id(id));
    let mut config = ReplicaConfig::new(&dir, "dev", domain.0, raft_id, id);
    config.starts_sealed = true;
    Runtime::new().unwrap().block_on(async {
        let replica = Replica::start(config, Arc::new(NullDialer)).await.unwrap();
        replica.set_disk_key(disk_key).unwrap();
        replica.write_mac().await.unwrap();
        replica.shutdown().await;
    });
}

/// Operators of the attacker, as if the domain had dealt new operator shares.
fn false_operators(
    cluster: &Cluster,
    id: &str,
    memory: &Keyring,
) -> (OperatorKeyRecord, IdentityKey, OperatorShareText) {
    let (real, domain) = (operators_of(cluster, id), memory.domain());
    let split = OperatorSplit::new(1, 1).unwrap();
    let kind = real.recovery.kind();
    let (own, mut texts) =
        NewOperators::generate_next(&real, domain, split, kind, &mut SystemEntropy).unwrap();
    let identity = memory.identity_key().next(own.key.identity_seed()).unwrap();
    let mut operator =
        own.key.record(domain, split, own.signing_keys, identity.keys().clone(), kind);
    operator.previous = Some(Box::new(OperatorKeyRecord { previous: None, ..real }));
    (operator, identity, texts.remove(0))
}

/// The attacker puts false operators on the disk and enters their share first, so the node accepts
/// the attacker's disk key. Then the real operators try to open the node by recovery, which needs
/// no node share.
#[test]
#[ignore = "long: a further attack"]
fn operators_of_the_attacker_do_not_authenticate_a_forged_log() {
    let mut cluster = Cluster::start(3);
    let memory = memory_of(&cluster, "n3");
    let raft_id = cluster.own_status("n1").unwrap()["raft_id"].as_u64().unwrap();
    cluster.kill("n1");
    let (operator, identity, share) = false_operators(&cluster, "n1", &memory);
    let disk_key = forge_share_for(&cluster, ("n1", raft_id), &memory, operator, &identity);
    std::fs::remove_file(cluster.domain_dir("n1").join("shares/1")).unwrap();
    forge_log(&cluster, "n1", raft_id, disk_key);

    cluster.restart("n1");
    let false_share = cluster.dir.path().join("false-share");
    std::fs::write(&false_share, share.expose()).unwrap();
    let mut unseal = cluster.cli_at("n1");
    run(unseal.args(["operator", "unseal", "--share-file"]).arg(&false_share));
    let mut recover = cluster.cli_at("n1");
    recover.args(["operator", "recover"]);
    for number in [1, 2, 3] {
        recover.arg("--share-file").arg(cluster.share_file(number));
    }
    let _ = recover.output().unwrap();
    assert_ne!(cluster.own_status("n1").unwrap()["state"], "open");
}

#[test]
#[ignore = "long: a further attack"]
fn new_operator_shares_open_no_share_that_a_removed_node_forged() {
    let mut cluster = Cluster::start(4);
    let memory = memory_of(&cluster, "n4");
    let first_id = cluster.env()["CONCLAVE_DOMAIN"].clone();
    remove(&mut cluster, "n4");
    let newest_id = cluster.env()["CONCLAVE_DOMAIN"].clone();
    assert_ne!(newest_id, first_id);
    run(cluster.cli().args(["key", "list"]));

    let raft_id = cluster.own_status("n1").unwrap()["raft_id"].as_u64().unwrap();
    cluster.kill("n1");
    forge_share(&cluster, "n1", raft_id, &memory);
    let shares = cluster.domain_dir("n1").join("shares");
    let real = std::fs::read(shares.join("2")).unwrap();
    std::fs::remove_file(shares.join("2")).unwrap();
    cluster.restart("n1");
    let refused = cluster.enter_shares("n1", &[1, 2, 3]);
    let stderr = String::from_utf8_lossy(&refused.stderr);
    assert!(!refused.status.success() && stderr.contains("was changed"), "{stderr}");
    assert_eq!(cluster.own_status("n1").unwrap()["state"], "sealed");

    cluster.kill("n1");
    std::fs::write(shares.join("2"), real).unwrap();
    cluster.restart("n1");
    assert!(cluster.enter_shares("n1", &[1, 2, 3]).status.success());
    cluster.wait_state("n1", "open");

    // The attacker puts a whole false domain on the disk, signed with the stolen identity key.
    cluster.kill("n1");
    let (operator, identity, _) = false_operators(&cluster, "n1", &memory);
    std::fs::remove_file(shares.join("2")).unwrap();
    forge_share_for(&cluster, ("n1", raft_id), &memory, operator, &identity);
    let config = cluster.node("n1").config.clone();
    let text = std::fs::read_to_string(&config).unwrap();
    std::fs::write(&config, format!("domain = \"{newest_id}\"\n{text}")).unwrap();
    cluster.launch("n1", &[]);
    wait_for("the node to refuse the domain", LONG, || {
        cluster.log_of("n1").contains("this is domain").then_some(())
    });
}
