//! A larger region that was only cut off stops when it reaches the promoted node, whatever
//! operators have done at either site in the meantime.

use std::fs;
use std::path::PathBuf;

use conclave_proto::peer::members_client::MembersClient;
use conclave_proto::peer::{
    DescribeRequest, GetNodeInfoRequest, GetNodeInfoResponse, JoinRequest, NodeStatusRequest,
    ShareChallengeRequest,
};
use serde_json::Value;
use tokio::runtime::Runtime;

use super::start;
use crate::harness::tls::{Ca, Certificate, peer_channel};
use crate::harness::{Cluster, LONG, address, run, wait_for};

const HOME: [&str; 2] = ["n1", "n2"];
const K: &[usize] = &[1, 2, 3];

fn start_without_standby() -> Cluster {
    let mut cluster = start("a,a,b", "standby", &["--home", "a"]);
    cluster.wait_same_head(&["n1", "n2", "n3"]);
    cluster.kill("n3");
    cluster.set_endpoints(&HOME);
    cluster
}

fn node_dir(cluster: &Cluster, id: &str) -> PathBuf {
    cluster.node(id).config.parent().unwrap().to_owned()
}

fn revoke(cluster: &Cluster, id: &str) {
    let file = node_dir(cluster, id).join("node.pem");
    run(cluster.command("certificate revoke --file", &[]).arg(file));
}

/// Recovers the domain from the disk of the stopped n3, at an address that n1 and n2 do not know.
/// Returns the configuration with the known address.
fn promote_behind_a_cut(cluster: &mut Cluster) -> String {
    let node = cluster.node("n3").clone();
    let with_route = fs::read_to_string(&node.config).unwrap();
    fs::write(&node.config, with_route.replace(&node.peer, &address())).unwrap();
    let old_disk = cluster.dir.path().join("n3-old");
    fs::rename(&node.data_dir, &old_disk).unwrap();
    let mut begin = cluster.command("recover begin --yes", K);
    run(begin.arg("--data-dir").arg(old_disk).arg("--config").arg(&node.config));
    cluster.restart("n3");
    cluster.set_endpoints(&["n3"]);
    run(&mut cluster.command("recover finish", K));
    with_route
}

/// What an old node says about itself. It cannot prove the id of newer operator shares.
fn old_status(cluster: &Cluster, id: &str) -> Option<Value> {
    let mut status = cluster.cli_at(id);
    status.env_remove("CONCLAVE_DOMAIN").args(["--output", "json", "status"]);
    let status: Value = serde_json::from_slice(&status.output().unwrap().stdout).ok()?;
    status["nodes"].as_array()?.iter().find(|node| node["id"] == id).cloned()
}

fn heal_the_cut(cluster: &mut Cluster, with_route: &str) {
    cluster.kill("n3");
    for id in HOME {
        assert_eq!(old_status(cluster, id).unwrap()["state"], "open");
    }
    fs::write(&cluster.node("n3").config, with_route).unwrap();
    cluster.restart("n3");
    cluster.unseal("n3");
}

fn wait_until_home_is_left_behind(cluster: &Cluster) {
    for id in HOME {
        wait_for(&format!("{id} to wipe its keys"), LONG, || {
            let own = old_status(cluster, id)?;
            (own["state"] == "sealed" && own["detail"].as_str()?.contains("recovered"))
                .then_some(())
        });
    }
}

/// Calls n3 with the certificate of n1 and no proof, until the rate is used up.
async fn assert_only_approvals_are_given(cluster: &Cluster) {
    let revoked = Certificate::load(&node_dir(cluster, "n1"), "node");
    let channel = peer_channel(&cluster.node("n3").peer, &revoked, &Ca::of(&cluster.pki()));
    let mut client = MembersClient::new(channel);
    let info = client.get_node_info(GetNodeInfoRequest {}).await.unwrap().into_inner();
    assert_eq!(info.recovery.len(), K.len());
    let rest = GetNodeInfoResponse { recovery: Vec::new(), ..info };
    assert_eq!(rest, GetNodeInfoResponse::default());
    for refusal in [
        client.node_status(NodeStatusRequest::default()).await.unwrap_err(),
        client.describe(DescribeRequest::default()).await.unwrap_err(),
        client.join(JoinRequest::default()).await.unwrap_err(),
        client.share_challenge(ShareChallengeRequest::default()).await.unwrap_err(),
    ] {
        assert!(refusal.message().contains("is revoked"), "{refusal}");
    }
    let mut answered = 0;
    while client.get_node_info(GetNodeInfoRequest {}).await.is_ok() {
        answered += 1;
        assert!(answered < 30, "the calls of a revoked node have no limit");
    }
}

#[test]
#[ignore = "long: processor time"]
fn revoked_nodes_get_only_the_approvals_of_the_recovery_and_stop() {
    let mut cluster = start_without_standby();
    let with_route = promote_behind_a_cut(&mut cluster);
    HOME.iter().for_each(|id| revoke(&cluster, id));
    heal_the_cut(&mut cluster, &with_route);
    Runtime::new().unwrap().block_on(assert_only_approvals_are_given(&cluster));
    wait_until_home_is_left_behind(&cluster);
}

#[test]
#[ignore = "long: a further fault"]
fn the_old_group_stops_although_each_site_has_removed_and_revoked_the_other() {
    let mut cluster = start_without_standby();
    let removed = run(cluster.cli().args(["node", "remove", "n3", "--force"]));
    assert!(String::from_utf8(removed).unwrap().contains("no fence would then stop"));
    revoke(&cluster, "n3");

    let with_route = promote_behind_a_cut(&mut cluster);
    HOME.iter().for_each(|id| revoke(&cluster, id));
    // Brings new operator shares and a new identity key.
    cluster.remove_compromised("n1");
    heal_the_cut(&mut cluster, &with_route);
    wait_until_home_is_left_behind(&cluster);
}
