//! `conclave operator init` succeeds only once, needs all listed nodes, and can be repeated after
//! an interruption before the commit.

use std::process::{Command, Output};

use super::empty_nodes::{EmptyNodes, succeeded};
use crate::harness::tls::{
    Ca, Certificate, peer_channel, proving_channel, stolen_server_config, tls,
};
use crate::harness::{LONG, NodeInfo, address, json, run, wait_for};
use conclave_crypto::{HpkePublicKey, Key, SystemEntropy};
use conclave_proto::peer;
use conclave_proto::peer::members_client::MembersClient;
use conclave_proto::v1::{
    CommitInitRequest, GetStartKeysRequest, InitMember, InitPlan, InitShares, PrepareInitRequest,
};
use conclave_replica::DomainIdentity;
use conclave_seal::proof::HeldRoots;
use conclave_seal::start_code::{JoinKind, Method, ReplyKey, encrypt_request, encrypt_root_key};
use conclave_seal::{EpochNumber, IdentityKey, RaftId};
use prost::Message;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::{TlsAcceptor, TlsConnector};

/// Asserts the exit code and a fragment of stderr.
fn refused(output: &Output, code: i32, why: &str) {
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(code), "{stderr}");
    assert!(stderr.contains(why), "{stderr}");
}

const THREE: [&str; 3] = ["n1", "n2", "n3"];

#[test]
fn init_works_once_and_only_on_empty_nodes() {
    let mut nodes = EmptyNodes::start(&["n1", "n2", "n3", "n4", "n5"]);
    nodes.kill("n5");

    for shares in ["0-of-3", "4-of-3", "1-of-999", "3", "three-of-five"] {
        refused(&nodes.init("n1", &THREE, shares).0, 2, "3-of-5");
    }
    refused(&nodes.init("n1", &THREE, "3-of-17").0, 2, "at most 16");
    let (output, _) = nodes.briefly(|nodes| nodes.init("n1", &["n1", "n5"], "2-of-3"));
    refused(&output, 3, &format!("n5 at {} does not answer", nodes.node("n5").peer));
    let (output, _) = nodes.init("n1", &["n2", "n3"], "2-of-3");
    refused(&output, 1, "must be among the members");
    // The address given for n2 belongs to n3.
    let members =
        [("n1", "n1"), ("n2", "n3")].map(|(id, at)| format!("{id}={}", nodes.node(at).peer));
    refused(&nodes.briefly(|nodes| nodes.init_with("n1", &members, "2-of-3")).0, 3, "n2 at");
    for id in ["n1", "n2", "n3", "n4"] {
        assert_eq!(nodes.status(id).unwrap()["initialized"], false);
    }

    let (output, first) = nodes.init("n1", &THREE, "2-of-3");
    let initialized = succeeded(&output);
    assert_eq!(initialized["principal"], "ops");
    assert_eq!(std::fs::read_dir(&first).unwrap().count(), 4, "three shares and the domain id");

    for at in THREE {
        wait_for("init to be applied", LONG, || {
            nodes.status(at).filter(|status| status["initialized"] == true)
        });
        refused(&nodes.init(at, &THREE, "2-of-3").0, 1, "init works once");
    }
    refused(&nodes.init("n4", &["n4", "n1"], "2-of-3").0, 1, "n1 belongs to a domain already");
    assert_eq!(nodes.status("n4").unwrap()["initialized"], false);

    // The refused attempts did no harm: the first shares still unseal the nodes.
    THREE.iter().for_each(|id| nodes.unseal(id, &first));
    nodes.wait_open(&THREE);
}

#[test]
fn init_survives_a_crash_of_all_nodes_right_after_the_commit() {
    let mut nodes = EmptyNodes::start(&THREE);
    let (output, shares) = nodes.init("n2", &THREE, "2-of-3");
    THREE.iter().for_each(|id| nodes.kill(id));
    let key = succeeded(&output)["audit_verifier_key"].as_str().unwrap().to_owned();

    THREE.iter().for_each(|id| nodes.run(id));
    THREE.iter().for_each(|id| nodes.unseal(id, &shares));
    nodes.wait_open(&THREE);
    for id in THREE {
        assert_eq!(nodes.status(id).unwrap()["audit_verifier_key"], key.as_str());
    }
    // The first principal is only an operator, but can create an auditor.
    run(nodes.cli_at("n1").args(["principal", "create", "auditor", "--role", "auditor"]));
    let pki = nodes.dir.path().join("pki");
    let mut verify = nodes.cli_at("n3");
    verify
        .env("CONCLAVE_CLIENT_CERT", pki.join("auditor.pem"))
        .env("CONCLAVE_CLIENT_KEY", pki.join("auditor.key"))
        .env("CONCLAVE_AUDIT_KEY", key)
        .args(["--output", "json", "audit", "verify"]);
    assert_eq!(json(&mut verify).unwrap()["voters_agreeing"], 3);
}

/// The attacker with n3's TLS key and n1's start code gives n1 a new domain with `root`.
fn plant_domain(nodes: &EmptyNodes, root: (EpochNumber, &Key)) -> Result<(), tonic::Status> {
    let stolen = Certificate::load(&nodes.dir.path().join("n3"), "n3");
    let ca = Ca::of(&nodes.dir.path().join("pki"));
    let target = nodes.node("n1");
    let file = std::fs::read_to_string(target.start_code_file()).unwrap();
    let start_code = file.trim().rsplit(' ').next().unwrap();
    let identity = IdentityKey::first(Key::generate(&mut SystemEntropy));
    let domain = identity.keys().domain();
    blocking(async {
        let mut members = MembersClient::new(peer_channel(&target.peer, &stolen, &ca));
        let node_info = members.get_node_info(peer::GetNodeInfoRequest {}).await?.into_inner();
        let start_key = HpkePublicKey::from_bytes(&node_info.start_key).unwrap();
        let (to, process) = ((domain, RaftId(7), JoinKind::Init), (&start_key, start_code));
        let root_key = encrypt_root_key(root, to, process, &identity, &mut SystemEntropy).unwrap();
        let domain_id = domain.0.to_vec();
        members.initialize(peer::InitializeRequest { domain_id, raft_id: 7, root_key }).await?;
        Ok(())
    })
}

/// In the attacker's domain, n1 would take the attacker for an open node and release a share of the real
/// root key.
#[test]
fn a_node_cannot_be_moved_to_another_domain_during_init() {
    let mut nodes = EmptyNodes::start(&THREE);
    let prepared = prepare(&nodes, "n1");
    nodes.kill("n3");
    commit(&nodes, "n1", &prepared.init_id).unwrap_err();
    let root = (EpochNumber(1), &Key::generate(&mut SystemEntropy));
    let refused = plant_domain(&nodes, root).unwrap_err();
    assert!(refused.message().contains("belongs to another domain"), "{refused}");
}

/// Two admissions with different root keys make the node leave the attacker's domain, so that the node looks empty again.
#[test]
fn a_process_that_was_in_a_thiefs_domain_enters_no_other() {
    let nodes = EmptyNodes::start(&THREE);
    assert_eq!(admit_n1(&nodes, &[7, 7]), [true, false]);
    let (output, shares) = nodes.init("n1", &THREE, "2-of-3");
    refused(&output, 3, "the log of that node has the reason");
    let log = std::fs::read_to_string(nodes.dir.path().join("n1/log")).unwrap();
    assert!(log.contains("has already entered a domain"), "{log}");

    // A false node could send any text, so no error has a member's text or a domain id.
    let domain_id = std::fs::read_to_string(shares.join("domain-id")).unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert!(!stderr.contains("already entered") && !stderr.contains(domain_id.trim()), "{stderr}");
}

/// An attacker on the network delivers earlier admissions. The node would return to a Raft id with an empty log.
#[test]
fn a_process_never_returns_to_an_earlier_raft_id() {
    let accepted = admit_n1(&EmptyNodes::start(&THREE), &[8, 7, 8, 8, 9]);
    assert_eq!(accepted, [true, false, false, false, true]);
}

/// Admits n1 to one domain under each Raft id, each time with another root key. Returns which admissions n1 accepts.
fn admit_n1(nodes: &EmptyNodes, raft_ids: &[u64]) -> Vec<bool> {
    let stolen = Certificate::load(&nodes.dir.path().join("n3"), "n3");
    let ca = Ca::of(&nodes.dir.path().join("pki"));
    let file = std::fs::read_to_string(nodes.node("n1").start_code_file()).unwrap();
    let start_code = file.trim().rsplit(' ').next().unwrap();
    let identity = IdentityKey::first(Key::generate(&mut SystemEntropy));
    let (domain, entropy) = (identity.keys().domain(), &mut SystemEntropy);
    blocking(async {
        let mut members = MembersClient::new(peer_channel(&nodes.node("n1").peer, &stolen, &ca));
        let node_info =
            members.get_node_info(peer::GetNodeInfoRequest {}).await.unwrap().into_inner();
        let start_key = HpkePublicKey::from_bytes(&node_info.start_key).unwrap();
        let (encrypted, reply_key) =
            encrypt_request(Method::Describe, &[], &start_key, entropy).unwrap();
        let reply = members.describe(peer::DescribeRequest { encrypted }).await.unwrap();
        let reply = reply_key.decrypt(&reply.get_ref().encrypted).unwrap();
        let key = peer::NodeDescription::decode(reply.expose()).unwrap().admission_key;
        let key = HpkePublicKey::from_bytes(&key).unwrap();
        let mut accepted = Vec::new();
        for &raft_id in raft_ids {
            let (root, to) = (
                (EpochNumber(1), &Key::generate(entropy)),
                (domain, RaftId(raft_id), JoinKind::Admission),
            );
            let root_key =
                encrypt_root_key(root, to, (&key, start_code), &identity, entropy).unwrap();
            let admit = peer::AdmitRequest { domain_id: domain.0.to_vec(), raft_id, root_key };
            accepted.push(members.admit(admit).await.is_ok());
        }
        accepted
    })
}

/// The attacker gives the empty n1 a domain and a root key. After a restart, `operator init` replaces the domain, and the root key
/// must go with it.
#[test]
fn a_root_key_from_before_init_proves_nothing() {
    let mut nodes = EmptyNodes::start(&THREE);
    let stolen = Certificate::load(&nodes.dir.path().join("n3"), "n3");
    let ca = Ca::of(&nodes.dir.path().join("pki"));
    let target = nodes.node("n1").clone();
    let false_root = Key::generate(&mut SystemEntropy);
    plant_domain(&nodes, (EpochNumber(1_000_000), &false_root)).unwrap();
    refused(&nodes.init("n1", &THREE, "2-of-3").0, 1, "restart the node");
    nodes.restart("n1");
    let initialized = succeeded(&nodes.init("n1", &THREE, "2-of-3").0);
    nodes.wait_open(&THREE);

    let initialized =
        hex::decode(initialized["domain_id"].as_str().unwrap()).unwrap().try_into().unwrap();
    let refused = blocking(async {
        let mut roots = HeldRoots::default();
        roots.insert(EpochNumber(1_000_000), false_root);
        let channel = proving_channel(&target.peer, &stolen, &ca, ("n3", roots));
        let addressed = DomainIdentity::new("test", initialized).addressed_to(1).unwrap();
        let mut members = MembersClient::with_interceptor(channel, addressed);
        members.drain(peer::DrainRequest { drained: true, log_index: 1 }).await.unwrap_err()
    });
    assert_eq!(refused.code(), tonic::Code::PermissionDenied, "{refused}");
}

/// The relay has the TLS keys of all initial members and reads every byte between them.
#[test]
fn no_share_goes_through_a_relay() {
    let nodes = EmptyNodes::start(&THREE);
    let (runtime, ca) = (Runtime::new().unwrap(), Ca::of(&nodes.dir.path().join("pki")));
    let mut members = vec![format!("n1={}", nodes.node("n1").peer)];
    for id in ["n2", "n3"] {
        let stolen = |id: &str| Certificate::load(&nodes.dir.path().join(id), id);
        let accepts = TlsAcceptor::from(stolen_server_config(&stolen(id), &["h2"]));
        let dials = TlsConnector::from(tls(Some(&stolen("n1")), &ca, b"h2"));
        let (relay, real) = (address(), nodes.node(id).peer.clone());
        let listener = runtime.block_on(TcpListener::bind(&relay)).unwrap();
        members.push(format!("{id}={relay}"));
        runtime.spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(forward(accepts.clone(), dials.clone(), real.clone(), stream));
            }
        });
    }
    let (output, _) = nodes.init_with("n1", &members, "2-of-3");
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert!(stderr.contains("n2 has not proved to be open"), "{stderr}");
    assert!(stderr.contains("The domain id of these shares is in"), "{stderr}");
}

async fn forward(
    accepts: TlsAcceptor,
    dials: TlsConnector,
    real: String,
    stream: TcpStream,
) -> std::io::Result<()> {
    let mut stream = accepts.accept(stream).await?;
    let name = ServerName::try_from("127.0.0.1").unwrap();
    let mut real = dials.connect(name, TcpStream::connect(real).await?).await?;
    tokio::io::copy_bidirectional(&mut stream, &mut real).await.map(drop)
}

/// The relay has the TLS key of the node that the operator calls, and a client certificate of its own.
#[test]
fn a_relay_does_not_become_the_first_operator() {
    let nodes = EmptyNodes::start(&THREE);
    let refused = prepare_as(&nodes, "n1", "somebody").unwrap_err();
    assert!(refused.contains("another machine answers in place of this node"), "{refused}");
}

/// Sends `PrepareInit`, the first of the two calls of an init.
fn prepare(nodes: &EmptyNodes, at: &str) -> InitShares {
    prepare_as(nodes, at, "ops").unwrap()
}

/// The plan of `principal`, sent with the certificate of `ops`.
fn prepare_as(nodes: &EmptyNodes, at: &str, principal: &str) -> Result<InitShares, String> {
    let member = |id: &&str| {
        let NodeInfo { peer, data_dir, .. } = nodes.node(id);
        let text = std::fs::read_to_string(data_dir.with_file_name("start-code")).unwrap();
        let start_code = text.trim().strip_prefix(&format!("{id} ")).unwrap().to_owned();
        InitMember { name: (*id).to_owned(), peer: peer.clone(), start_code }
    };
    let members = THREE.iter().map(member).collect();
    let plan = InitPlan {
        members,
        domain: "local".to_owned(),
        account: "000000000000".to_owned(),
        shares: 3,
        threshold: 2,
        principal: principal.to_owned(),
        placement: None,
    };
    blocking(async {
        let client = nodes.client_at(at).at_first();
        let (encrypted, reply_key) =
            encrypt_to(&client, Method::PrepareInit, &plan.encode_to_vec()).await;
        let reply = client.prepare_init(PrepareInitRequest { encrypted }).await;
        let reply = reply.map_err(|error| error.to_string())?.value;
        Ok(InitShares::decode(reply_key.decrypt(&reply.encrypted).unwrap().expose()).unwrap())
    })
}

fn commit(nodes: &EmptyNodes, at: &str, init_id: &[u8]) -> Result<(), String> {
    blocking(async {
        let client = nodes.client_at(at).at_first();
        let (encrypted, _) = encrypt_to(&client, Method::CommitInit, init_id).await;
        let committed = client.commit_init(CommitInitRequest { encrypted }).await;
        committed.map(drop).map_err(|error| error.to_string())
    })
}

async fn encrypt_to(
    node: &conclave_client::Client,
    method: Method,
    request: &[u8],
) -> (Vec<u8>, ReplyKey) {
    let keys = node.get_start_keys(GetStartKeysRequest {}).await.unwrap().value;
    let start_key = HpkePublicKey::from_bytes(&keys.start_key).unwrap();
    encrypt_request(method, request, &start_key, &mut SystemEntropy).unwrap()
}

fn blocking<T>(work: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(work)
}

#[test]
fn a_new_init_replaces_an_abandoned_init() {
    let nodes = EmptyNodes::start(&THREE);
    let left = prepare(&nodes, "n1");
    assert_eq!(left.operator_shares.len(), 3);
    let stderr = commit(&nodes, "n1", &[0; 16]).unwrap_err();
    assert!(stderr.contains("no such init is prepared here"), "{stderr}");
    // A wrong id discards the prepared init, so prepare again.
    let left = prepare(&nodes, "n1");

    nodes.init_and_unseal("n1", &THREE);
    nodes.wait_open(&THREE);
    let stderr = commit(&nodes, "n1", &left.init_id).unwrap_err();
    assert!(stderr.contains("init works once"), "{stderr}");
}

#[test]
fn an_interrupted_init_can_be_repeated() {
    let mut nodes = EmptyNodes::start(&THREE);
    // n1 and n2 already host the domain when the call to n3 fails.
    let prepared = prepare(&nodes, "n1");
    nodes.kill("n3");
    let stderr = commit(&nodes, "n1", &prepared.init_id).unwrap_err();
    assert!(stderr.contains("n3"), "{stderr}");
    assert_eq!(nodes.status("n1").unwrap()["initialized"], false);

    // An init with all three nodes keeps failing while n3 is down.
    nodes.restart("n1");
    nodes.restart("n2");
    refused(&nodes.briefly(|nodes| nodes.init("n1", &THREE, "2-of-3")).0, 3, "n3");
    nodes.run("n3");
    nodes.init_and_unseal("n2", &THREE);
    nodes.wait_open(&THREE);
    let heads = wait_for("equal audit heads", LONG, || {
        let status = nodes.status("n1")?;
        let mut heads: Vec<String> =
            status["nodes"].as_array()?.iter().map(|node| node["audit_head"].to_string()).collect();
        heads.dedup();
        (heads.len() == 1).then_some(heads)
    });
    assert_ne!(heads[0], "\"\"");
}

/// Two of three nodes die after all shares are delivered. The operator must be able to continue
/// whether or not the first txn was committed.
#[test]
#[ignore = "long: waits"]
fn after_a_crash_before_the_first_txn_init_is_complete_or_repeatable() {
    let mut nodes = EmptyNodes::start(&THREE);
    let prepared = prepare(&nodes, "n1");
    let shares = nodes.dir.path().join("prepared");
    std::fs::create_dir(&shares).unwrap();
    for (number, share) in (1..).zip(&prepared.operator_shares) {
        std::fs::write(shares.join(format!("operator-share-{number}")), share).unwrap();
    }
    // Shares are delivered in the order of the members.
    let domains = nodes.node("n3").data_dir.join("domains");
    let (committed, pids) = std::thread::scope(|scope| {
        let committing = scope.spawn(|| commit(&nodes, "n1", &prepared.init_id));
        wait_for("n3 to have its share", LONG, || {
            let domain = std::fs::read_dir(&domains).ok()?.next()?.unwrap().path();
            domain.join("shares/1").exists().then_some(())
        });
        let pids = ["n2", "n3"].map(|id| nodes.running[id].id().to_string());
        run(Command::new("kill").arg("-9").args(&pids));
        (committing.join().unwrap(), pids)
    });
    eprintln!("{pids:?} killed; committing: {committed:?}");
    for id in ["n2", "n3"] {
        nodes.running.remove(id).unwrap().wait().unwrap();
        nodes.run(id);
    }
    let is_initialized =
        |id: &str| nodes.status(id).is_some_and(|status| status["initialized"] == true);
    if committed.is_ok() {
        wait_for("what was acknowledged", LONG, || is_initialized("n1").then_some(()));
    }
    let (mut output, mut again) = nodes.init("n1", &THREE, "2-of-3");
    if String::from_utf8_lossy(&output.stderr).contains("Move their data directories aside") {
        for id in THREE {
            nodes.kill(id);
            std::fs::remove_dir_all(&nodes.node(id).data_dir).unwrap();
            nodes.run(id);
        }
        (output, again) = nodes.init("n1", &THREE, "2-of-3");
    }
    let shares = if output.status.success() {
        assert!(committed.is_err(), "initialized twice");
        again
    } else {
        refused(&output, 1, "init works once");
        shares
    };
    THREE.iter().for_each(|id| nodes.unseal(id, &shares));
    nodes.wait_open(&THREE);
}
