//! A member has lost its disk. An attacker without the start code tries to found a new domain on the
//! empty node, so that real clients encrypt under the attacker's key.
//!
//! The attacker sends raw requests, because the command line would check the start code itself.

use conclave_crypto::{HpkePublicKey, Key, SystemEntropy};
use conclave_proto::peer::members_client::MembersClient;
use conclave_proto::peer::{GetNodeInfoRequest, InitializeRequest};
use conclave_proto::v1::cluster_client::ClusterClient;
use conclave_proto::v1::{InitMember, InitPlan, PrepareInitRequest};
use conclave_seal::start_code::{JoinKind, Method, encrypt_request, encrypt_root_key};
use conclave_seal::{EpochNumber, IdentityKey, RaftId};
use prost::Message;
use tokio::runtime::Runtime;
use tonic::Code;

use crate::harness::tls::{Ca, Certificate, channel, peer_channel};
use crate::harness::{Cluster, LONG, NodeInfo, run, spare_node, wait_for, with_each_seal};

#[test]
#[ignore = "long: processor time"]
fn an_empty_node_belongs_to_its_owner() {
    with_each_seal(3, |cluster| {
        cluster.kill("n3");
        std::fs::remove_dir_all(&cluster.node("n3").data_dir).unwrap();
        cluster.restart("n3");
        // The attacker's own machine also has a certificate for n3.
        let own_machine = spare_node(&cluster.pki(), &cluster.dir.path().join("thief"), "n3");
        cluster.nodes.push(NodeInfo { id: "thief".to_owned(), ..own_machine });
        cluster.launch("thief", &[]);
        wait_for("the attacker's machine", LONG, || cluster.status_at("thief"));
        Runtime::new().unwrap().block_on(attack(cluster, cluster.node("thief")));
        cluster.kill("thief");
        cluster.nodes.pop();

        let status = cluster.status_at("n3").unwrap();
        assert_eq!(status["initialized"], false);
        assert_eq!(status["nodes"][0]["detail"], "belongs to no domain yet");
        cluster.set_endpoints(&["n1", "n2"]);
        run(&mut cluster.replace_command("n3"));
        cluster.wait_state("n3", "open");
    });
}

async fn attack(cluster: &Cluster, own_machine: &NodeInfo) {
    let (victim, ca, entropy) = (cluster.node("n3"), Ca::of(&cluster.pki()), &mut SystemEntropy);
    let own_code = std::fs::read_to_string(own_machine.start_code_file()).unwrap();
    let own_code = own_code.trim().strip_prefix("n3 ").unwrap();
    let node_certificate = Certificate::load(&cluster.dir.path().join("n2"), "node");
    let mut members = MembersClient::new(peer_channel(&victim.peer, &node_certificate, &ca));
    let info = members.get_node_info(GetNodeInfoRequest {}).await.unwrap().into_inner();
    let start_key = HpkePublicKey::from_bytes(&info.start_key).unwrap();

    // As a client. The plan names the victim, or the attacker's machine with its true start code.
    let clients = ["key-user", "operator"].map(|it| (it, Certificate::load(&cluster.pki(), it)));
    for (principal, certificate) in clients.iter().chain([&("n2", node_certificate)]) {
        for peer in [&victim.peer, &own_machine.peer] {
            let (name, start_code) = ("n3".to_owned(), own_code.to_owned());
            let plan = InitPlan {
                members: vec![InitMember { name, peer: peer.clone(), start_code }],
                domain: "local".to_owned(),
                account: "000000000000".to_owned(),
                shares: 1,
                threshold: 1,
                principal: (*principal).to_owned(),
                placement: None,
            };
            let (encrypted, _) =
                encrypt_request(Method::PrepareInit, &plan.encode_to_vec(), &start_key, entropy)
                    .unwrap();
            let mut api = ClusterClient::new(channel(&victim.api, certificate, &ca));
            let refused = api.prepare_init(PrepareInitRequest { encrypted }).await.unwrap_err();
            let is_final = matches!(
                refused.code(),
                Code::FailedPrecondition | Code::InvalidArgument | Code::PermissionDenied
            );
            assert!(is_final, "{principal}, {peer}: {refused}");
        }
    }

    // As a peer that initializes a domain.
    let (identity, root) = (IdentityKey::first(Key::generate(entropy)), Key::generate(entropy));
    let domain = identity.keys().domain();
    let (to, process) = ((domain, RaftId(1), JoinKind::Init), (&start_key, own_code));
    let root_key = encrypt_root_key((EpochNumber(1), &root), to, process, &identity, entropy);
    let request =
        InitializeRequest { domain_id: domain.0.to_vec(), raft_id: 1, root_key: root_key.unwrap() };
    assert_eq!(members.initialize(request).await.unwrap_err().code(), Code::PermissionDenied);
}
