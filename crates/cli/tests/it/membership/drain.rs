//! A drained or sealed node transfers leadership and stops serving clients.

use std::time::Duration;

use crate::harness::{Cluster, LONG, json, load, run, wait_for};
use conclave_client::ClientError;
use conclave_proto::v1::EncryptRequest;
use serde_json::Value;

#[test]
fn a_drained_leader_transfers_leadership_and_refuses_clients_until_undrained() {
    let cluster = Cluster::start(3);
    let key = create_key(&cluster);
    let drained = cluster.leader();
    let term = status_field(&cluster, &drained, "term");

    run(cluster.cli().args(["node", "drain", &drained]));
    let leader = cluster.leader();
    assert_ne!(leader, drained);
    let ids = cluster.nodes.iter().map(|node| node.id.clone());
    let follower = ids.into_iter().find(|id| *id != leader && *id != drained).unwrap();
    assert_eq!(status_field(&cluster, &drained, "drained"), true);
    assert_eq!(status_field(&cluster, &drained, "state"), "open", "it votes and holds its keys");
    assert_eq!(
        status_field(&cluster, &drained, "term").as_u64().unwrap(),
        term.as_u64().unwrap() + 1,
        "leadership transferred, not lost: one election"
    );

    // The drained node turns clients away. Clients with more endpoints fail over.
    let (only, all) = (encrypt_at(&cluster, &drained, &key), encrypt_anywhere(&cluster, &key));
    assert!(matches!(only, Err(ClientError::Unreachable { .. })), "{only:?}");
    assert!(only.unwrap_err().to_string().contains("drained"));
    assert!(all.is_ok());

    // The last serving node cannot be drained, and only operators may drain or undrain.
    run(cluster.cli().args(["node", "drain", &follower]));
    let serving = cluster.leader();
    let last = cluster.cli().args(["node", "drain", &serving]).output().unwrap();
    assert!(String::from_utf8_lossy(&last.stderr).contains("no node could serve"), "{last:?}");
    let denied = cluster.cli_as("key-user").args(["node", "undrain", &drained]).output().unwrap();
    assert!(String::from_utf8_lossy(&denied.stderr).contains("AccessDenied"), "{denied:?}");

    run(cluster.cli_at(&serving).args(["node", "undrain", &drained]));
    assert!(encrypt_at(&cluster, &drained, &key).is_ok());
    assert_eq!(status_field(&cluster, &drained, "drained"), false);

    let audited = |action: &str| {
        let mut list = cluster.cli_as("auditor");
        let list = list.args(["--output", "json", "audit", "list", "--action", action]);
        String::from_utf8(run(list)).unwrap()
    };
    let (drains, undrains) = (audited("DrainNode"), audited("UndrainNode"));
    assert!(drains.contains(&drained) && drains.contains(&follower), "{drains}");
    assert!(undrains.contains("AccessDenied"), "the denial stands there too: {undrains}");
}

#[test]
fn a_restart_ends_a_drain() {
    let mut cluster = Cluster::start(3);
    let key = create_key(&cluster);
    let id = cluster.follower();
    run(cluster.cli().args(["node", "drain", &id]));
    cluster.terminate(&id);
    cluster.restart(&id);
    cluster.unseal(&id);
    assert_eq!(status_field(&cluster, &id, "drained"), false);
    assert!(encrypt_at(&cluster, &id, &key).is_ok());
}

/// The election timeout is longer than the test waits, so only an election at once can pass.
#[test]
fn a_sealed_leader_is_replaced_at_once() {
    let mut cluster = Cluster::start(3);
    for id in ["n1", "n2", "n3"] {
        let config = &cluster.node(id).config;
        let timeouts = "\n[raft]\nelection_ms_min = 60000\nelection_ms_max = 61000\n";
        std::fs::write(config, std::fs::read_to_string(config).unwrap() + timeouts).unwrap();
        cluster.terminate(id);
        cluster.restart(id);
        cluster.unseal(id);
    }
    let sealed = cluster.leader();
    run(cluster.cli_at(&sealed).args(["operator", "seal"]));
    wait_for("an open node to lead", LONG / 3, || {
        let status = cluster.status()?;
        let leader = status["leader"].as_str()?.to_owned();
        let nodes = status["nodes"].as_array()?;
        let state = &nodes.iter().find(|node| node["id"] == leader.as_str())?["state"];
        (leader != sealed && state == "open").then_some(())
    });
    assert_eq!(status_field(&cluster, &sealed, "state"), "sealed");
}

fn create_key(cluster: &Cluster) -> String {
    let created = json(cluster.cli().args(["--output", "json", "key", "create"])).unwrap();
    created["key_id"].as_str().or(created["arn"].as_str()).unwrap().to_owned()
}

fn status_field(cluster: &Cluster, id: &str, field: &str) -> Value {
    wait_for("its status", LONG, || Some(cluster.own_status(id)?[field].clone()))
}

/// Makes a single attempt to encrypt at node `id`.
fn encrypt_at(cluster: &Cluster, id: &str, key: &str) -> Result<(), ClientError> {
    let position = cluster.nodes.iter().position(|node| node.id == id).unwrap();
    encrypt(cluster, position, key, true)
}

fn encrypt_anywhere(cluster: &Cluster, key: &str) -> Result<(), ClientError> {
    encrypt(cluster, 0, key, false)
}

fn encrypt(cluster: &Cluster, first: usize, key: &str, once: bool) -> Result<(), ClientError> {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let client = load::client(cluster, first, Duration::from_secs(30));
        let client = if once { client.at_first() } else { client };
        let request = EncryptRequest {
            key_id: key.to_owned(),
            plaintext: b"drained".to_vec(),
            ..EncryptRequest::default()
        };
        client.encrypt(request).await.map(drop)
    })
}
