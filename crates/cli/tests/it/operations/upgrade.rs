//! Upgrades, without a second build. The test writes the fields of a newer version by itself.

#[path = "../../../../kms/tests/it/unknown_fields/labels.rs"]
mod labels;

use std::collections::BTreeMap;
use std::sync::Arc;

use conclave_crypto::SystemEntropy;
use conclave_crypto::sharing::combine;
use conclave_replica::{Replica, ReplicaConfig};
use conclave_seal::keyring::unknown_fields::record_schema;
use conclave_seal::operator_share::OperatorShare;
use conclave_seal::{Keyring, OperatorKey, OperatorKeyRecord, ShareEpochs};
use conclave_store::{FEATURE_LEVEL, Kind, RecordId, View, Write};
use serde_json::Value;
use tokio::runtime::Runtime;

use self::labels::{Labels, add_labels, lost, read_labels};
use crate::attacks::attacker::{copy_disk, try_to_write_records};
use crate::harness::keys::key;
use crate::harness::offline::NullDialer;
use crate::harness::{Cluster, LONG, json, run, wait_for};

/// Covers the three ways into the log: requests, changes of the voters, and a node's own events.
#[test]
#[ignore = "long: processor time"]
fn the_fields_of_a_newer_version_survive_in_a_running_cluster() {
    let mut cluster = Cluster::start(3);
    let created = key(&cluster, &["create", "--tag", "team=a"]).unwrap();
    let key_id = created["key_id"].as_str().unwrap();
    let (keyring, before) = read_records(&cluster);
    let (mut given, mut writes) = (Labels::new(), Vec::new());
    // The domain record is never rewritten, and a write of the same feature level has no effect.
    let fixed = [Kind::Domain, Kind::FeatureLevel];
    for (record, plaintext) in before.iter().filter(|(record, _)| !fixed.contains(&record.kind())) {
        let mut blob = add_labels(record_schema(record.kind()).unwrap(), plaintext, &mut given);
        if !record.kind().is_public() {
            blob = keyring.encrypt_record(record, &blob, &mut SystemEntropy);
        }
        writes.push(Write::put(*record, blob));
    }
    let writer = if cluster.leader() == "n2" { "n3" } else { "n2" };
    try_to_write_records(&cluster, writer, &keyring, writes).unwrap();

    key(&cluster, &["rotate", key_id]).unwrap();
    key(&cluster, &["tag", key_id, "--tag", "team=b"]).unwrap();
    run(cluster.cli().args(["operator", "rotate-domain-key"]));
    wait_for("the re-encryption", LONG, || {
        (cluster.status()?["records_to_reencrypt"] == 0).then_some(())
    });
    cluster.add_spare_node("n4");
    run(&mut cluster.add_command(&["n4"]));
    wait_for("the new dealing", LONG, || {
        cluster.status()?["pending_epoch"].is_null().then_some(())
    });

    let mut found = Labels::new();
    for (record, plaintext) in read_records(&cluster).1 {
        read_labels(record_schema(record.kind()).unwrap(), &plaintext, &mut found);
    }
    // The new root key has replaced the old dealing and its wraps.
    let mut lost = lost(&given, &found);
    lost.dedup();
    assert_eq!(lost, ["DomainKeyWrap", "RootWrap", "ShareEpoch", "ShareHolder"]);
    for kept in ["Key", "BackingKey", "Tag", "Members", "Member", "Admissions", "OperatorKey"] {
        assert!(found.values().any(|name| *name == kept), "{kept}");
    }
}

#[test]
fn the_feature_level_rises_only_for_an_operator_and_with_every_member() {
    let mut cluster = Cluster::start(3);
    let status = upgrade(&cluster, &["status"]).unwrap();
    assert_eq!(status["feature_level"], FEATURE_LEVEL);
    assert!(
        status["nodes"].as_array().unwrap().iter().all(|it| it["feature_level"] == FEATURE_LEVEL)
    );
    let level = FEATURE_LEVEL.to_string();
    assert_eq!(upgrade(&cluster, &["finalize", &level]).unwrap()["feature_level"], FEATURE_LEVEL);
    let denied = json(cluster.cli_as("auditor").args(["upgrade", "finalize", &level])).unwrap_err();
    assert!(denied.contains("AccessDenied"), "{denied}");

    let follower = cluster.follower();
    let next = (FEATURE_LEVEL + 1).to_string();
    let assert_refused = |cluster: &Cluster, reason: &str| {
        let refused = upgrade(cluster, &["finalize", &next]).unwrap_err();
        assert!(refused.contains(&format!("{follower} {reason}")), "{refused}");
    };
    assert_refused(&cluster, &format!("supports only level {FEATURE_LEVEL}"));
    cluster.terminate(&follower);
    assert_refused(&cluster, "does not answer");
    cluster.restart(&follower);
    wait_for("a report of the sealed node", LONG, || {
        let nodes = cluster.nodes_at(&cluster.leader())?;
        nodes.iter().any(|node| node["state"] == "sealed").then_some(())
    });
    assert_refused(&cluster, "is not open");
    assert_eq!(upgrade(&cluster, &["status"]).unwrap()["feature_level"], FEATURE_LEVEL);

    let mut list = cluster.cli();
    list.args(["--output", "json", "audit", "list", "--action", "RaiseFeatureLevel"]);
    let listed = String::from_utf8(run(&mut list)).unwrap();
    for audited in [&format!("feature-level/{level}"), "denied", "does not answer"] {
        assert!(listed.contains(audited), "{audited}: {listed}");
    }
}

/// An older version could otherwise join, and misread the records of the newer level.
#[test]
fn the_feature_level_never_falls() {
    let cluster = Cluster::start(1);
    let cause = format!("has feature level {FEATURE_LEVEL}, and the level never falls");
    for lower in [FEATURE_LEVEL - 1, 1] {
        let refused = upgrade(&cluster, &["finalize", &lower.to_string()]).unwrap_err();
        assert!(refused.contains(&cause), "{lower}: {refused}");
    }
    assert_eq!(upgrade(&cluster, &["status"]).unwrap()["feature_level"], FEATURE_LEVEL);
}

pub(super) fn upgrade(cluster: &Cluster, args: &[&str]) -> Result<Value, String> {
    json(cluster.cli().args(["--timeout", "60", "--output", "json", "upgrade"]).args(args))
}

/// The keyring and the current plaintext of all records, from a copy of the disk of n1.
fn read_records(cluster: &Cluster) -> (Keyring, BTreeMap<RecordId, Vec<u8>>) {
    let runtime = Runtime::new().unwrap();
    let use_cluster = || run(cluster.cli_at("n1").args(["key", "list"]));
    use_cluster();
    let status = cluster.own_status("n1").unwrap();
    let [raft_id, applied] =
        ["raft_id", "applied_index"].map(|name| status[name].as_u64().unwrap());
    wait_for("a current copy of the disk", LONG, || {
        // A node stores its commit index together with later entries.
        use_cluster();
        let dir = tempfile::tempdir().unwrap();
        let copy = copy_disk(cluster, "n1", dir.path());
        let config = ReplicaConfig::new(&copy, "dev", cluster.domain_id("n1").0, raft_id, "n1");
        let replica = runtime.block_on(Replica::start(config, Arc::new(NullDialer))).unwrap();
        let is_current = replica.view().applied().0 >= applied;
        let records = is_current.then(|| decrypt_records(cluster, &replica.view()));
        runtime.block_on(replica.shutdown());
        records
    })
}

fn decrypt_records(cluster: &Cluster, view: &impl View) -> (Keyring, BTreeMap<RecordId, Vec<u8>>) {
    let blob = |record: &RecordId| view.blob(record).unwrap().unwrap();
    let shares = [1, 2, 3].map(|number| {
        let text = std::fs::read_to_string(cluster.share_file(number)).unwrap();
        OperatorShare::from_text(&text).unwrap()
    });
    let (domain, generation) = (shares[0].domain, shares[0].generation);
    let key = OperatorKey { generation, key: combine(&shares.map(|it| it.share)).unwrap() };
    let operator = OperatorKeyRecord::parse(&blob(&RecordId::singleton(Kind::OperatorKey)));
    let epochs = ShareEpochs::parse(&blob(&RecordId::singleton(Kind::ShareEpoch))).unwrap();
    let root = key.unwrap_root(domain, &operator.unwrap(), epochs.newest().number).unwrap();
    let keyring = Keyring::open(&root, view).unwrap();
    let mut records = BTreeMap::new();
    for record in Kind::ALL.into_iter().flat_map(|kind| view.list(kind, None, usize::MAX)) {
        let plaintext = match record.kind().is_public() {
            true => blob(&record).to_vec(),
            false => keyring.decrypt_record(&record, &blob(&record)).unwrap().expose().to_vec(),
        };
        records.insert(record, plaintext);
    }
    (keyring, records)
}
