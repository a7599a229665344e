//! A false node has the TLS key of a dead member and listens at the member's address.
//!
//! In the first attack, the false node acknowledges every entry and grants every vote, but stores
//! no data. Two majorities of three nodes may overlap in a single node. If the false node were the
//! overlap, the second majority would lose a write that the first majority acknowledged.
//!
//! In the second attack, the false node refuses every call, as members do with a removed node.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes};
use conclave_input::time::unix_time;
use conclave_proto::{peer, raft};
use prost::Message;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::pki_types::{CertificateDer, pem::PemObject};

use crate::harness::tls::{Certificate, Metrics, read_proof, stolen_server_config};
use crate::harness::{Cluster, LONG, json, run, wait_for};

#[test]
fn a_false_voter_cannot_undo_a_write() {
    let mut cluster = Cluster::start(3);
    let created = json(cluster.cli().args(["--output", "json", "key", "create"])).unwrap();
    let key = created["key_id"].as_str().unwrap().to_owned();
    let leader = cluster.leader();
    let others: Vec<String> =
        cluster.nodes.iter().map(|node| node.id.clone()).filter(|id| *id != leader).collect();
    let (away, stolen) = (&others[0], &others[1]);

    let certificate = Certificate::load(&cluster.dir.path().join(stolen), "node");
    cluster.kill(stolen);
    let false_node = FalseNode::start(&cluster.node(stolen).peer, &certificate, OK);
    wait_for("the leader to call the false node", LONG, || (false_node.calls() > 0).then_some(()));
    let shown = wait_for("the status to show the false node", LONG, || {
        cluster.nodes_at(&leader)?.into_iter().find(|node| node["state"] == "unproven")
    });
    let leaf = CertificateDer::from_pem_slice(certificate.cert_pem.as_bytes()).unwrap();
    let serial = conclave_pki::Identity::from_der(&leaf).unwrap().serial().to_owned();
    assert!(shown["detail"].as_str().unwrap().ends_with(&serial), "{shown}");
    assert!(Metrics::of(&cluster, &leader).value("conclave_peer_false_proofs_total") > 0);

    // Only one honest node gets the write, so the write must not be acknowledged.
    cluster.stop_process(away);
    let mut disable = cluster.cli_at(&leader);
    let disabled = disable.args(["--timeout", "5", "key", "disable", &key]).output().unwrap();
    assert!(!disabled.status.success(), "the leader counted a false node");

    // The other honest node does not know the write, so the node must not serve alone.
    cluster.stop_process(&leader);
    cluster.continue_process(away);
    let mut encrypt = cluster.cli_at(away);
    encrypt.args(["--timeout", "5", "encrypt", "--key", &key, "--in"]).arg(cluster.share_file(1));
    assert!(!encrypt.output().unwrap().status.success(), "a false node elected a leader");

    cluster.continue_process(&leader);
    drop(false_node);
    let state = |id: &str| {
        let mut show = cluster.cli_at(id);
        let shown =
            json(show.args(["--timeout", "5", "--output", "json", "key", "describe", &key]));
        Some(shown.ok()?["state"].clone())
    };
    wait_for("the honest nodes to agree", LONG, || (state(&leader)? == state(away)?).then_some(()));
    run(cluster.cli().args(["key", "enable", &key]));
}

const FALSE_CODE: &str = "start_code=AAAAA-BBBBB-CCCCC-DDDDD-EEEEE";

/// An operator who looks for the start code in a log or an error would approve the attacker's process.
#[test]
fn no_start_code_comes_from_a_log_or_a_false_node() {
    let mut cluster = Cluster::start(1);
    cluster.add_spare_node("n2");
    let file = std::fs::read_to_string(cluster.node("n2").start_code_file()).unwrap();
    assert!(!cluster.log_of("n2").contains(file.trim().rsplit(' ').next().unwrap()));

    cluster.kill("n2");
    let certificate = Certificate::load(&cluster.dir.path().join("n2"), "n2");
    let _false_node = FalseNode::start(&cluster.node("n2").peer, &certificate, "14");
    let mut add = cluster.cli_at("n1");
    add.args(["--timeout", "10", "node", "add", &format!("n2={}", cluster.node("n2").peer)]);
    add.args([1, 2, 3].map(|it| format!("--share-file={}", cluster.share_file(it).display())));
    let stderr = String::from_utf8(add.output().unwrap().stderr).unwrap();
    assert!(
        stderr.contains("refused with Unavailable") && !stderr.contains(FALSE_CODE),
        "{stderr}"
    );
}

/// A node wipes its keys when most members refuse it as removed. False members must not trigger the
/// wipe.
#[test]
#[ignore = "long: waits"]
fn refusals_of_false_members_do_not_seal_a_node() {
    let mut cluster = Cluster::start(3);
    let stolen = ["n2", "n3"].map(|id| {
        let certificate = Certificate::load(&cluster.dir.path().join(id), "node");
        cluster.kill(id);
        (id, certificate)
    });
    let false_nodes = stolen.map(|(id, certificate)| {
        FalseNode::start(&cluster.node(id).peer, &certificate, PERMISSION_DENIED)
    });
    // A node checks its membership every 5 s, and confirms a refusal 5 s later. Every check opens a
    // connection, and Raft opens more.
    let began = Instant::now();
    while began.elapsed() < Duration::from_secs(16) {
        assert_eq!(cluster.own_status("n1").unwrap()["state"], "open");
        std::thread::sleep(Duration::from_millis(500));
    }
    assert!(false_nodes.iter().all(|node| node.calls() > 2));
    drop(false_nodes);
    cluster.restart("n2");
    cluster.unseal("n2");
    run(cluster.cli().args(["key", "create"]));
}

/// gRPC status codes.
const OK: &str = "0";
const PERMISSION_DENIED: &str = "7";

/// A node that agrees to every call, or refuses every call.
struct FalseNode {
    calls: Arc<AtomicUsize>,
    /// Dropping the runtime stops the false node.
    _runtime: Runtime,
}

impl FalseNode {
    fn start(address: &str, certificate: &Certificate, code: &'static str) -> Self {
        let acceptor = TlsAcceptor::from(stolen_server_config(certificate, &["h2"]));
        let (runtime, calls) = (Runtime::new().unwrap(), Arc::<AtomicUsize>::default());
        let listener = runtime.block_on(TcpListener::bind(address)).unwrap();
        let counted = Arc::clone(&calls);
        runtime.spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                counted.fetch_add(1, Ordering::SeqCst);
                tokio::spawn(serve_connection(acceptor.clone(), stream, code));
            }
        });
        Self { calls, _runtime: runtime }
    }

    fn calls(&self) -> usize {
        self.calls.load(Ordering::SeqCst)
    }
}

/// Responds to every message on a connection.
async fn serve_connection(
    acceptor: TlsAcceptor,
    stream: TcpStream,
    code: &'static str,
) -> Option<()> {
    let mut stream = acceptor.accept(stream).await.ok()?;
    // The false node has no root key for a proof, so echo the peer's proof.
    let proof = read_proof(&mut stream).await.ok()?;
    stream.write_all(&proof).await.ok()?;
    let mut connection = h2::server::handshake(stream).await.ok()?;
    while let Some(Ok((request, mut respond))) = connection.accept().await {
        tokio::spawn(async move {
            let path = request.uri().path().to_owned();
            let head = http::Response::builder().header("content-type", "application/grpc");
            if code != OK {
                let refusal = head
                    .header("grpc-status", code)
                    .header("grpc-message", FALSE_CODE)
                    .body(())
                    .unwrap();
                return respond.send_response(refusal, true).ok().map(drop);
            }
            let mut responses = respond.send_response(head.body(()).unwrap(), false).ok()?;
            let mut body = request.into_body();
            while let Some(Ok(message)) = body.data().await {
                body.flow_control().release_capacity(message.len()).ok()?;
                if message.is_empty() {
                    continue; // The end of the stream may come in a frame of its own.
                }
                responses.send_data(positive_response(&path, message), false).ok()?;
            }
            let trailers = [("grpc-status".parse().unwrap(), OK.parse().unwrap())];
            responses.send_trailers(http::HeaderMap::from_iter(trailers)).ok()
        });
    }
    Some(())
}

/// Builds a positive response to `message`. Request and response both have the five-byte gRPC
/// prefix.
fn positive_response(path: &str, mut message: Bytes) -> Bytes {
    let clock_ms = unix_time().as_millis();
    let clock_ms = u64::try_from(clock_ms).unwrap();
    let response = if path.ends_with("/Vote") {
        message.advance(5);
        let vote = raft::VoteRequest::decode(message).unwrap().vote;
        raft::VoteResponse { vote, vote_granted: true, clock_ms, ..Default::default() }
            .encode_to_vec()
    } else if path.ends_with("/NodeStatus") {
        // The space is invisible in the table of `conclave status`.
        peer::NodeStatusResponse { state: "open ".to_owned(), ..Default::default() }.encode_to_vec()
    } else {
        let result = Some(raft::append_entries_response::Result::Success(true));
        raft::AppendEntriesResponse { result, clock_ms, ..Default::default() }.encode_to_vec()
    };
    let length = u32::try_from(response.len()).unwrap().to_be_bytes();
    [&[0], &length[..], &response].concat().into()
}
