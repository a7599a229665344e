//! Three nodes and twenty clients run on short certificates, under load and without a person.

use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use conclave_hsm_faults::softhsm;
use serde_json::{Value, json};

use super::{certificate_problems, count_renewals, enable_ca, identity_in, served};
use crate::harness::machine::Machine;
use crate::harness::{Cluster, LONG, count_from, run, wait_for};

const NODES: [&str; 3] = ["n1", "n2", "n3"];
const CLIENTS: usize = 20;

#[test]
#[ignore = "long: sustained load"]
fn short_certificates_renew_under_load_and_through_restarts() {
    run_unattended(16, Duration::from_secs(17), Duration::from_millis(200));
}

#[test]
#[ignore = "takes a quarter of an hour; scripts/soak runs it"]
fn certificates_of_one_minute_renew_for_a_quarter_of_an_hour() {
    let seconds = count_from("CONCLAVE_SOAK_RENEWAL_SECONDS", 900);
    run_unattended(60, Duration::from_secs(seconds as u64), Duration::from_millis(100));
}

/// Certificates last `lifetime` seconds. Each client pauses for `pace` between its requests.
fn run_unattended(lifetime: u64, length: Duration, pace: Duration) {
    if !softhsm::ready() {
        return;
    }
    let _alone = Machine::reserve();
    let mut cluster = Cluster::start_with(3, &["--seal", "pkcs11"]);
    run(&mut cluster.command("key create --alias load", &[]));
    enable_ca(&cluster, lifetime);
    let agents: Vec<Agent> = (0..CLIENTS).map(|number| Agent::enrol(&cluster, number)).collect();
    let began = Instant::now();
    let is_over = AtomicBool::new(false);
    let requests: usize = std::thread::scope(|scope| {
        let clients: Vec<_> =
            agents.iter().map(|agent| scope.spawn(|| agent.run_load(pace, &is_over))).collect();
        let stop = SetOnDrop(&is_over);
        let wait_until = |at: Duration| {
            while began.elapsed() < at {
                assert!(!clients.iter().any(|it| it.is_finished()), "a request has failed");
                std::thread::sleep(Duration::from_millis(50));
            }
        };
        for (number, id) in (1..).zip(NODES) {
            wait_until(length * number / 5);
            // A crash, as well as the planned restarts.
            if number == 2 {
                cluster.kill(id);
            } else {
                cluster.terminate(id);
            }
            cluster.restart(id);
            cluster.wait_state(id, "open");
            assert!(served(&cluster, id).unwrap().is_from_issuing_ca(), "{id} has fallen back");
        }
        wait_until(length);
        drop(stop);
        clients.into_iter().map(|client| client.join().unwrap()).sum()
    });
    eprintln!("{requests} requests in {:?}, and none has failed", began.elapsed());

    for agent in &agents {
        assert!(agent.first.lineage().may_precede(identity_in(&agent.certificate).lineage()));
    }
    for id in NODES {
        let (renewals, log) = (count_renewals(&cluster, id, "success"), cluster.log_of(id));
        eprintln!("{id} has renewed {renewals} times");
        assert!(renewals as u64 > length.as_secs() / lifetime, "{id}");
        assert!(!log.contains("instead of the renewed"), "{log}");
    }
    // A node that was down at the time of a renewal may be late for a moment.
    wait_for("a quiet doctor", LONG, || {
        let problems = certificate_problems(&cluster);
        problems.iter().for_each(|problem| eprintln!("{problem}"));
        problems.is_empty().then_some(())
    });
}

/// Ends the load also when an assertion fails.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// A `conclave agent` with a principal of its own.
struct Agent {
    process: Child,
    socket: PathBuf,
    certificate: PathBuf,
    first: conclave_pki::Identity,
}

impl Agent {
    fn enrol(cluster: &Cluster, number: usize) -> Self {
        let dir = cluster.dir.path().join(format!("app-{number}"));
        let (token, socket) = (dir.with_extension("token"), dir.with_extension("sock"));
        let line = format!("certificate token app-{number} --role key-user --out");
        run(cluster.command(&line, &[]).arg(&token));
        run(cluster.command("certificate enrol --in", &[]).arg(&token).arg("--dir").arg(&dir));
        let certificate = dir.join("client.pem");
        let first = identity_in(&certificate);
        let mut agent = cluster.cli();
        agent.env("CONCLAVE_CLIENT_CERT", &certificate);
        agent.env("CONCLAVE_CLIENT_KEY", dir.join("client.key"));
        agent.args(["agent", "--socket"]).arg(&socket).stdout(Stdio::piped());
        let mut process = agent.spawn().unwrap();
        BufReader::new(process.stdout.as_mut().unwrap()).lines().next().unwrap().unwrap();
        Self { process, socket, certificate, first }
    }

    /// Encrypts and decrypts without any retry, and returns the number of requests.
    fn run_load(&self, pace: Duration, is_over: &AtomicBool) -> usize {
        let mut stream = BufReader::new(UnixStream::connect(&self.socket).unwrap());
        stream.get_ref().set_read_timeout(Some(LONG)).unwrap();
        let mut requests = 0;
        while requests == 0 || !is_over.load(Ordering::Relaxed) {
            let encrypt = json!({ "KeyId": "alias/load", "Plaintext": "c2VjcmV0" });
            let encrypted = call(&mut stream, "Encrypt", &encrypt);
            std::thread::sleep(pace);
            let decrypt = json!({ "CiphertextBlob": encrypted["CiphertextBlob"] });
            assert_eq!(call(&mut stream, "Decrypt", &decrypt)["Plaintext"], "c2VjcmV0");
            std::thread::sleep(pace);
            requests += 2;
        }
        requests
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Sends a request of the AWS API, which must succeed.
fn call(stream: &mut BufReader<UnixStream>, operation: &str, body: &Value) -> Value {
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
    assert!(head[0].contains(" 200 "), "{operation} has failed: {body}");
    body
}
