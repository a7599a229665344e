//! An attacker on the network, without any key, delays a client's request and delivers the request
//! later.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant};

use conclave_pki::domain;
use conclave_proto::v1::cluster_client::ClusterClient;
use conclave_proto::v1::kms_client::KmsClient;
use conclave_proto::v1::{CreateKeyRequest, EnableKeyRequest, SealRequest, StatusRequest};
use prost::Message;
use tokio::io::AsyncReadExt;

use crate::harness::tls::{Ca, Certificate, handshake, tls};
use crate::harness::{Cluster, LONG, json, run, wait_for};
use crate::membership::stalled::relay_until_admitted;

/// Longer than the transit time that a node accepts.
const DELAY: Duration = Duration::from_secs(4);
/// All bytes of a request arrive within this time.
const REQUEST_SPAN: Duration = Duration::from_millis(500);

/// A proxy for a single connection. The proxy forwards the client's two TLS flights, and holds the
/// third flight, the request, until `release`.
struct Relay {
    address: String,
    release: Sender<()>,
    /// Signals that the node has responded to the released request and closed the connection.
    answered: Receiver<()>,
}

impl Relay {
    fn start(node: String) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let ((release, released), (response, answered)) = (channel(), channel());
        spawn(move || {
            let (mut client, _) = listener.accept().unwrap();
            let mut server = TcpStream::connect(node).unwrap();
            let (turn, turns) = channel();
            let (mut from_server, mut to_client) =
                (server.try_clone().unwrap(), client.try_clone().unwrap());
            spawn(move || {
                while let Some(bytes) = read(&mut from_server) {
                    let _ = turn.send(());
                    // The client may have given up.
                    let _ = to_client.write_all(&bytes);
                }
            });
            let (mut request, mut began) = (Vec::new(), None);
            let mut flights = 0;
            while let Some(bytes) = read(&mut client) {
                if turns.try_iter().count() > 0 || flights == 0 {
                    flights += 1;
                }
                match flights {
                    ..3 => server.write_all(&bytes).unwrap(),
                    // Later, the client cancels the request.
                    _ if began.get_or_insert_with(Instant::now).elapsed() < REQUEST_SPAN => {
                        request.extend(bytes);
                    }
                    _ => {}
                }
            }
            released.recv().unwrap();
            turns.try_iter().for_each(drop);
            server.write_all(&request).unwrap();
            turns.recv().unwrap();
            // The node ends the connection: a client with a slow clock needs a new one.
            while turns.recv().is_ok() {}
            response.send(()).unwrap();
        });
        Self { address, release, answered }
    }
}

fn read(stream: &mut TcpStream) -> Option<Vec<u8>> {
    let mut bytes = vec![0; 64 << 10];
    let read = stream.read(&mut bytes).ok().filter(|read| *read > 0)?;
    bytes.truncate(read);
    Some(bytes)
}

#[test]
fn a_request_that_was_held_back_undoes_nothing() {
    let cluster = Cluster::start(3);
    let created = json(cluster.cli().args(["--output", "json", "key", "create"])).unwrap();
    let key = created["key_id"].as_str().unwrap();
    run(cluster.cli().args(["key", "disable", key]));

    let relay = Relay::start(cluster.node("n1").api.clone());
    let mut enable = cluster.cli();
    enable.args(["--endpoints", &format!("https://{}", relay.address), "--timeout", "2"]);
    assert!(!enable.args(["key", "enable", key]).output().unwrap().status.success());
    // The operator enables the key at another node, and disables it later.
    run(cluster.cli_at("n2").args(["key", "enable", key]));
    run(cluster.cli_at("n2").args(["key", "disable", key]));
    sleep(DELAY);
    relay.release.send(()).unwrap();
    relay.answered.recv().unwrap();
    let shown = json(cluster.cli_at("n1").args(["--output", "json", "key", "describe", key]));
    assert_eq!(shown.unwrap()["state"], "Disabled");
}

/// Headers and body travel in separate TLS records, so the attacker can deliver the headers in time.
#[test]
#[ignore = "long: a further attack"]
fn a_body_that_was_held_back_undoes_nothing() {
    let cluster = Cluster::start(1);
    let created = json(cluster.cli().args(["--output", "json", "key", "create"])).unwrap();
    let key = created["key_id"].as_str().unwrap();
    let (own, ca) = (Certificate::load(&cluster.pki(), "dev"), Ca::of(&cluster.pki()));
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let api = &cluster.node("n1").api;
        let stream = tokio::net::TcpStream::connect(api).await.unwrap();
        let mut stream = handshake(stream, tls(Some(&own), &ca, domain::ALPN)).await.unwrap();
        let keys = usize::from(stream.read_u8().await.unwrap());
        stream.read_exact(&mut vec![0; keys * domain::SIGNED_KEY_LEN]).await.unwrap();
        let (mut sender, connection) = h2::client::handshake(stream).await.unwrap();
        tokio::spawn(connection);
        let head = http::Request::post(format!("https://{api}/conclave.v1.Kms/EnableKey"));
        let head = head.header("content-type", "application/grpc").body(()).unwrap();
        let (response, mut body) = sender.send_request(head, false).unwrap();

        run(cluster.cli().args(["key", "disable", key]));
        tokio::time::sleep(DELAY).await;
        let message = EnableKeyRequest { key_id: key.to_owned() }.encode_to_vec();
        let length = u32::try_from(message.len()).unwrap().to_be_bytes();
        body.send_data([&[0], &length[..], &message].concat().into(), true).unwrap();
        assert_eq!(response.await.unwrap().headers()["grpc-status"], "14");
    });
    let shown = json(cluster.cli().args(["--output", "json", "key", "describe", key]));
    assert_eq!(shown.unwrap()["state"], "Disabled");
}

/// The attacker holds the first attempt until the client has succeeded elsewhere and the operator has given the next
/// command. For the node, the late attempt is a second request with the same id.
#[test]
#[ignore = "long: a further attack"]
fn a_late_attempt_of_an_operators_command_undoes_no_later_command() {
    let mut cluster = Cluster::start(3);
    let attempt = |cluster: &Cluster, at: &str, verb: &str| {
        json(cluster.cli_at(at).args([
            "--output",
            "json",
            "--request-id",
            verb,
            "node",
            verb,
            "n3",
        ]))
    };
    attempt(&cluster, "n1", "drain").unwrap();
    attempt(&cluster, "n1", "undrain").unwrap();
    let refused = attempt(&cluster, "n2", "drain").unwrap_err();
    assert!(refused.contains("a newer drain or undrain"), "{refused}");
    assert_eq!(cluster.own_status("n3").unwrap()["drained"], false);

    attempt(&cluster, "n1", "remove").unwrap();
    add_again(&mut cluster, "n3");
    let refused = attempt(&cluster, "n2", "remove").unwrap_err();
    assert!(refused.contains("was added after this request began"), "{refused}");
    assert_eq!(cluster.nodes_at("n1").unwrap().len(), 3);
}

/// A node that is cut off cannot know whether the name came back, so its records must not confirm a retried removal.
#[test]
#[ignore = "long: a further attack"]
fn a_node_that_is_cut_off_confirms_no_retried_removal() {
    let cluster = Cluster::start(3);
    run(cluster.cli().args(["node", "remove", "n3"]));
    cluster.wait_same_head(&["n1", "n2"]);
    // The removed node refuses the first attempt, so n1 gets a retry.
    cluster.wait_state("n3", "sealed");
    let endpoints = ["n3", "n1"].map(|id| cluster.node(id).api.clone()).join(",");
    let mut remove = cluster.cli();
    remove.env_remove("CONCLAVE_DOMAIN").args(["--endpoints", &endpoints, "--timeout", "4"]);
    cluster.stop_process("n2");
    let confirmed = remove.args(["node", "remove", "n3"]).output().unwrap().status.success();
    cluster.continue_process("n2");
    assert!(!confirmed);
}

/// The new machine has the name and the address of a lost member. The attacker forces a retry.
#[test]
#[ignore = "long: a further attack"]
fn a_retried_addition_takes_no_old_member_for_the_new_machine() {
    let mut cluster = Cluster::start(3);
    cluster.kill("n3");
    std::fs::remove_dir_all(&cluster.node("n3").data_dir).unwrap();
    cluster.restart("n3");
    // A drained node refuses the first attempt.
    run(cluster.cli().args(["node", "drain", "n1"]));
    let refused = json(&mut cluster.add_command(&["n3"])).unwrap_err();
    assert!(refused.contains("n3 is a member already"), "{refused}");
}

/// The attacker cuts the operator's connection while the audit entry waits for the quorum.
#[test]
#[ignore = "long: a further attack"]
fn a_seal_goes_on_after_its_caller_is_cut_off() {
    let cluster = Cluster::start(3);
    let leader = cluster.leader();
    let followers = || ["n1", "n2", "n3"].into_iter().filter(|id| *id != leader);
    let (own, ca) = (Certificate::load(&cluster.pki(), "dev"), Ca::of(&cluster.pki()));
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let channel = crate::harness::tls::channel(&cluster.node(&leader).api, &own, &ca);
        let mut client = ClusterClient::new(channel);
        client.status(StatusRequest { local_only: true }).await.unwrap();
        followers().for_each(|id| cluster.stop_process(id));
        // The node waits a second for the commit.
        let _ = tokio::time::timeout(REQUEST_SPAN, client.seal(SealRequest {})).await;
    });
    followers().for_each(|id| cluster.continue_process(id));
    cluster.wait_state(&leader, "sealed");
}

/// The attacker stalls `node add`. A `node remove` that queued behind it used to run minutes later,
/// and removed a new node of the same name.
#[test]
#[ignore = "long: a further attack"]
fn no_command_stays_queued_behind_a_stalled_command() {
    let mut cluster = Cluster::start(3);
    cluster.add_spare_node("n4");
    let relay = relay_until_admitted(cluster.node("n4"));
    let mut add = cluster.cli_at("n1");
    add.args(["node", "add", &format!("n4={relay}")]);
    for operator in 1..=3 {
        add.arg("--share-file").arg(cluster.share_file(operator));
    }
    let mut add = add.spawn().unwrap();
    wait_for("the admission", LONG, || cluster.log_of("n1").contains("admitted").then_some(()));
    add.kill().unwrap();
    add.wait().unwrap();

    let mut remove = cluster.cli_at("n1");
    remove.args(["--request-id", "queued", "--timeout", "14", "node", "remove", "n2"]);
    let refused = json(&mut remove).unwrap_err();
    assert!(refused.contains("n1 is busy with an earlier command"), "{refused}");
    let entries = run(cluster.cli().args(["audit", "list", "--request-id", "queued"]));
    assert!(String::from_utf8_lossy(&entries).contains("RemoveNode"));
}

#[test]
#[ignore = "long: a further attack"]
fn a_late_attempt_of_a_refused_exclusion_leaves_a_later_dealing_alone() {
    let mut cluster = Cluster::start(3);
    let mut exclude = cluster.cli_at("n1");
    exclude.args(["--output", "json", "--request-id", "late", "node", "exclude", "n3"]);
    json(&mut exclude).unwrap_err();
    cluster.kill("n3");
    run(cluster.cli_at("n1").args(["operator", "rotate-root"]));
    let refused = json(&mut exclude).unwrap_err();
    assert!(refused.contains("already used for another request"), "{refused}");
}

#[test]
#[ignore = "long: a further attack"]
fn a_late_attempt_of_a_root_key_rotation_undoes_no_exclusion() {
    let mut cluster = Cluster::start(3);
    cluster.kill("n3");
    let rotate = ["--output", "json", "--request-id", "late", "operator", "rotate-root"];
    let epoch = json(cluster.cli_at("n1").args(rotate)).unwrap()["share_epoch"].clone();
    run(cluster.cli_at("n1").args(["node", "exclude", "n3"]));
    let late = json(cluster.cli_at("n2").args(rotate)).unwrap();
    assert_eq!((&late["share_epoch"], &late["missing"]), (&epoch, &serde_json::json!([])));
}

/// The client takes a refusal with a revision as final for all attempts.
#[test]
#[ignore = "long: a further attack"]
fn a_denial_that_is_not_remembered_has_no_revision() {
    let cluster = Cluster::start(1);
    run(cluster.cli().args(["principal", "remove", "key-user"]));
    for (principal, is_remembered) in [("auditor", true), ("key-user", false)] {
        let (own, ca) = (Certificate::load(&cluster.pki(), principal), Ca::of(&cluster.pki()));
        let denied = tokio::runtime::Runtime::new().unwrap().block_on(async {
            let channel = crate::harness::tls::channel(&cluster.node("n1").api, &own, &ca);
            KmsClient::new(channel).create_key(CreateKeyRequest::default()).await.unwrap_err()
        });
        assert_eq!(denied.metadata().contains_key("conclave-revision"), is_remembered, "{denied}");
    }
}

fn add_again(cluster: &mut Cluster, id: &str) {
    cluster.kill(id);
    std::fs::remove_dir_all(&cluster.node(id).data_dir).unwrap();
    cluster.restart(id);
    run(&mut cluster.add_command(&[id]));
}
