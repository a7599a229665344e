//! The commands that run for longer than a certificate lasts.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::process::{Child, Stdio};

use conclave_faults::Clock;
use conclave_input::time::unix_time;
use conclave_prerequisites::has;

use super::{command_as, enable_ca, path, serial_in, succeed};
use crate::harness::{Cluster, LONG, json, wait_for};

pub(super) struct Process(pub(super) Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Returns the HTTP response of an agent to GenerateRandom.
pub(super) fn ask_agent(mut stream: UnixStream) -> String {
    const REQUEST: &str = "POST / HTTP/1.1\r\nHost: agent\r\nConnection: close\r\n\
        X-Amz-Target: TrentService.GenerateRandom\r\nContent-Length: 19\r\n\r\n{\"NumberOfBytes\":1}";
    let mut response = String::new();
    stream.write_all(REQUEST.as_bytes()).unwrap();
    stream.read_to_string(&mut response).unwrap();
    response
}

#[test]
fn the_agent_and_a_follower_of_the_audit_log_outlive_their_certificates() {
    let cluster = Cluster::start(1);
    enable_ca(&cluster, "10s");
    let start = |stem, line, log| {
        let mut command = command_as(&cluster, stem, line);
        command.stdout(Stdio::null()).stderr(File::create(path(&cluster, log)).unwrap());
        Process(command.spawn().unwrap())
    };
    for stem in ["pki/key-user", "pki/auditor"] {
        json(&mut command_as(&cluster, stem, "certificate renew")).unwrap();
    }
    let read = |name| fs::read_to_string(path(&cluster, name)).unwrap_or_default();
    let first_end = conclave_pki::inspect(&read("pki/auditor.pem")).unwrap()[0].not_after;
    let [agent, _renewer, _follower] = [
        start("pki/key-user", "agent --socket agent.sock", "agent.log"),
        start("pki/auditor", "certificate renew --watch", "watch.log"),
        start("pki/auditor", "audit export --follow --out log.jsonl", "follow.log"),
    ];
    let connect = || UnixStream::connect(path(&cluster, "agent.sock"));
    wait_for("the agent", LONG, || connect().ok());

    wait_for("the end of the first certificates", LONG, || {
        let stream = connect().unwrap();
        let now = unix_time().as_secs();
        let response = ask_agent(stream);
        assert!(response.starts_with("HTTP/1.1 200 "), "{response}\n{}", read("agent.log"));
        (now > first_end.unsigned_abs()).then_some(())
    });
    assert!(read("agent.log").contains("renewed the certificate of key-user"));
    assert!(read("watch.log").contains("renewed the certificate of auditor"));
    succeed(&cluster, "principal create afterwards");
    wait_for("the newest entry", LONG, || read("log.jsonl").contains("afterwards").then_some(()));
    assert_eq!(read("follow.log"), "");

    drop(agent);
    let _restarted = start("pki/key-user", "agent --socket agent.sock", "agent.log");
    let response = ask_agent(wait_for("the restarted agent", LONG, || connect().ok()));
    assert!(response.starts_with("HTTP/1.1 200 "), "{response}\n{}", read("agent.log"));
}

/// A shift of the wall clock alone is what a process sees of a suspension.
#[test]
fn a_watcher_renews_after_its_machine_was_suspended() {
    const HOUR: i64 = 3_600;
    if !has("libfaketime", Clock::find_library().is_ok()) {
        return;
    }
    let cluster = Cluster::start(1);
    enable_ca(&cluster, "1d");
    json(&mut command_as(&cluster, "pki/key-user", "certificate renew")).unwrap();
    let clock = Clock::create(path(&cluster, "clock")).unwrap();
    clock.shift(13 * HOUR).unwrap();
    let mut command = command_as(&cluster, "pki/key-user", "certificate renew --watch");
    let log = path(&cluster, "watch.log");
    command.envs(clock.env()).stdout(Stdio::null()).stderr(File::create(&log).unwrap());
    let _watcher = Process(command.spawn().unwrap());
    let count = || fs::read_to_string(&log).unwrap().matches("renewed the certificate").count();
    wait_for("the first renewal", LONG, || (count() == 1).then_some(()));
    let renewed = serial_in(&cluster, "pki/key-user.pem");

    // The pause after a renewal is a quarter of the lifetime.
    clock.shift(20 * HOUR).unwrap();
    wait_for("the second renewal", LONG, || (count() == 2).then_some(()));
    assert_ne!(serial_in(&cluster, "pki/key-user.pem"), renewed);
}
