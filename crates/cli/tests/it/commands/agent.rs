//! `conclave agent` under faults, and against other local users. `scripts/aws-clients` runs real
//! AWS clients through the agent.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::common::mode;
use crate::harness::{self, Cluster, LONG, run, wait_for};

const CLIENTS: usize = 4;
const NOBODY: u32 = 65_534;

struct Agent {
    process: Child,
    /// The address or the path, without a scheme.
    address: String,
}

impl Agent {
    fn start(command: &mut Command) -> Self {
        let mut process = command.stdout(Stdio::piped()).spawn().unwrap();
        let line = BufReader::new(process.stdout.take().unwrap()).lines().next().unwrap().unwrap();
        Self { process, address: line.split_once("://").unwrap().1.to_owned() }
    }

    fn on_socket(cluster: &Cluster) -> Self {
        Self::start(cluster.cli().args(["agent", "--socket"]).arg(socket_path(cluster)))
    }

    fn connect(&self) -> BufReader<UnixStream> {
        BufReader::new(UnixStream::connect(&self.address).unwrap())
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn socket_path(cluster: &Cluster) -> PathBuf {
    cluster.dir.path().join("agent.sock")
}

/// Sends an unsigned request, without any retry. Returns the response or the error as JSON.
fn call(
    stream: &mut BufReader<impl Read + Write>,
    operation: &str,
    body: &Value,
) -> Result<Value, Value> {
    let body = body.to_string();
    let head = format!("POST / HTTP/1.1\r\nHost: agent\r\nX-Amz-Target: TrentService.{operation}");
    let request = format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    stream.get_mut().write_all(request.as_bytes()).unwrap();
    let head: Vec<_> =
        stream.lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
    let len = head.iter().find_map(|line| line.strip_prefix("Content-Length: ")).unwrap();
    let mut body = vec![0; len.parse().unwrap()];
    stream.read_exact(&mut body).unwrap();
    let body = serde_json::from_slice(&body).unwrap();
    if head[0].contains(" 200 ") { Ok(body) } else { Err(body) }
}

#[test]
#[ignore = "long: sustained load"]
fn no_request_fails_while_nodes_are_killed_cut_off_and_restarted() {
    let mut cluster = Cluster::start(3);
    let agent = Agent::on_socket(&cluster);
    let (is_done, rounds) = (AtomicBool::new(false), AtomicU64::new(0));
    let client = || {
        let (mut stream, mut slowest) = (agent.connect(), Duration::ZERO);
        while !is_done.load(Ordering::Relaxed) {
            let began = Instant::now();
            let key = call(&mut stream, "CreateKey", &json!({})).unwrap();
            let request = json!({ "KeyId": key["KeyMetadata"]["Arn"], "Plaintext": "AQ==" });
            let encrypted = call(&mut stream, "Encrypt", &request).unwrap();
            assert_eq!(call(&mut stream, "Decrypt", &encrypted).unwrap()["Plaintext"], "AQ==");
            slowest = slowest.max(began.elapsed());
            rounds.fetch_add(1, Ordering::Relaxed);
        }
        slowest
    };
    let serve_a_while = || {
        let before = rounds.load(Ordering::Relaxed);
        wait_for("more requests", LONG, || {
            (rounds.load(Ordering::Relaxed) > before + 20).then_some(())
        });
    };
    let slowest = std::thread::scope(|scope| {
        let clients = [(); CLIENTS].map(|()| scope.spawn(client));
        let faults = scope.spawn(|| {
            for id in ["n1", "n2", "n3"] {
                serve_a_while();
                cluster.kill(id);
                serve_a_while();
                cluster.restart(id);
                serve_a_while();
                cluster.unseal(id);
                serve_a_while();
                // A stopped process is silent to its peers and to the agent, like a node behind a
                // broken link.
                cluster.stop_process(id);
                serve_a_while();
                cluster.continue_process(id);
            }
        });
        let injected = faults.join();
        is_done.store(true, Ordering::Relaxed);
        let slowest = clients.map(|client| client.join().unwrap()).into_iter().max();
        injected.map(|()| slowest.unwrap()).unwrap()
    });
    let rounds = rounds.into_inner();
    println!("{} requests, none failed; the slowest three in a row took {slowest:?}", 3 * rounds);

    // The agent's retries have created no second key.
    let keys = harness::json(cluster.cli().args(["--output", "json", "key", "list", "--ids-only"]));
    assert_eq!(keys.unwrap()["keys"].as_array().unwrap().len() as u64, rounds);

    assert_joined_calls_get_their_own_results(&agent);
}

/// With so many clients, the agent joins their calls.
fn assert_joined_calls_get_their_own_results(agent: &Agent) {
    let key = call(&mut agent.connect(), "CreateKey", &json!({})).unwrap();
    let client = |number: usize| {
        let mut stream = agent.connect();
        // Any four digits are valid base64.
        let plaintext = format!("{number:04}");
        let request = json!({ "KeyId": key["KeyMetadata"]["Arn"], "Plaintext": plaintext });
        let encrypted = call(&mut stream, "Encrypt", &request).unwrap();
        if number.is_multiple_of(4) {
            let request = json!({ "KeyId": "alias/none", "Plaintext": plaintext });
            let refusal = call(&mut stream, "Encrypt", &request).unwrap_err();
            assert_eq!(refusal["__type"], "NotFoundException");
        }
        assert_eq!(call(&mut stream, "Decrypt", &encrypted).unwrap()["Plaintext"], plaintext);
    };
    std::thread::scope(|scope| {
        for number in 0..32 {
            scope.spawn(move || client(number));
        }
    });
}

#[test]
fn the_agent_uses_all_nodes_and_only_nodes_of_its_domain() {
    let cluster = Cluster::start(3);
    let agent = Agent::on_socket(&cluster);
    let random = json!({ "NumberOfBytes": 1 });
    wait_for("a request at each node", LONG, || {
        call(&mut agent.connect(), "GenerateRandom", &random).unwrap();
        let list = ["--output", "json", "audit", "list", "--action", "GenerateRandom"];
        let listed = harness::json(cluster.cli().args(list)).unwrap();
        let entries = listed["entries"].as_array().unwrap().iter();
        (entries.map(|entry| entry["node"].to_string()).collect::<BTreeSet<_>>().len() == 3)
            .then_some(())
    });
    drop(agent);

    // The new agent replaces the socket of the killed agent.
    let mut command = cluster.cli();
    command.args(["--timeout", "1", "agent", "--socket"]).arg(socket_path(&cluster));
    let foreign = Agent::start(command.env("CONCLAVE_DOMAIN", "0".repeat(32)));
    let refused = call(&mut foreign.connect(), "GenerateRandom", &random).unwrap_err();
    assert!(refused["message"].as_str().unwrap().contains("domain"), "{refused}");
    let unpinned = command.env_remove("CONCLAVE_DOMAIN").output().unwrap();
    assert!(String::from_utf8(unpinned.stderr).unwrap().contains("no domain id"));
}

#[test]
fn another_local_user_can_use_neither_the_socket_nor_the_port() {
    let cluster = Cluster::start(1);
    fs::set_permissions(cluster.dir.path(), Permissions::from_mode(0o755)).unwrap();
    let credentials = cluster.dir.path().join("credentials");
    let on_port = |address: &str| {
        let mut command = cluster.cli();
        command.args(["agent", "--listen", address, "--credentials-file"]).arg(&credentials);
        command
    };
    let (socket, port) = (Agent::on_socket(&cluster), Agent::start(&mut on_port("127.0.0.1:0")));
    let socket = PathBuf::from(&socket.address);
    assert_eq!((mode(&socket), mode(&credentials)), (0o600, 0o600));
    if harness::faults::ready() {
        // Connecting to a socket needs the permission to write.
        let may = |access: &str, path: &Path| {
            Command::new("test")
                .arg(access)
                .arg(path)
                .uid(NOBODY)
                .gid(NOBODY)
                .status()
                .unwrap()
                .success()
        };
        assert!(may("-S", &socket) && !may("-w", &socket) && !may("-r", &credentials));
    }
    // A crowd of idle strangers loses its oldest connection, and takes no more descriptors.
    let crowd: Vec<_> = (0..600).map(|_| TcpStream::connect(&port.address).unwrap()).collect();
    crowd[0].set_read_timeout(Some(LONG)).unwrap();
    assert_eq!((&crowd[0]).read(&mut [0]).unwrap(), 0);
    let mut stream = BufReader::new(TcpStream::connect(&port.address).unwrap());
    let refused = call(&mut stream, "CreateKey", &json!({})).unwrap_err();
    assert_eq!(refused["__type"], "MissingAuthenticationTokenException");
    assert!(
        !String::from_utf8(run(cluster.cli().args(["audit", "list"])))
            .unwrap()
            .contains("CreateKey")
    );

    let error_of =
        |mut command: Command| String::from_utf8(command.output().unwrap().stderr).unwrap();
    assert!(error_of(on_port("0.0.0.0:0")).contains("loopback"));
    fs::set_permissions(&credentials, Permissions::from_mode(0o644)).unwrap();
    let mut check = on_port("127.0.0.1:0");
    check.arg("--check");
    assert!(error_of(check).contains("open to other users"));
}
