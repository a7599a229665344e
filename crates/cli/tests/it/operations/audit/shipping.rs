//! Shipping to a syslog receiver and to files, through outages and a change of the leader.

use std::collections::BTreeSet;
use std::fs::{self, OpenOptions};
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tokio_rustls::rustls::{ServerConfig, ServerConnection, StreamOwned};

use super::{assert_fails, audit, auditor, create_key};
use crate::harness::tls::{Ca, Metrics, stolen_server_config};
use crate::harness::traffic::encrypt_often;
use crate::harness::{Cluster, LONG, address, count_from, run, wait_for};

/// Longer than the time between two moves of a cursor.
const REST: Duration = Duration::from_secs(7);

/// A receiver of RFC 5425 that appends each message to a file. Offline after the drop.
pub struct Siem {
    connections: Arc<AtomicUsize>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Siem {
    /// Without a file, the receiver reads each batch and then crashes.
    fn start(address: &str, ca: &Ca, file: Option<PathBuf>) -> Self {
        Self::start_with(address, ca, move |messages| {
            file.as_ref().is_some_and(|file| Self::store(file, messages))
        })
    }

    /// `take` gets the messages of each connection, and returns whether the receiver replies.
    pub fn start_with(
        address: &str,
        ca: &Ca,
        take: impl Fn(&[&str]) -> bool + Send + 'static,
    ) -> Self {
        let tls = stolen_server_config(&ca.issue("urn:siem"), &[]);
        let listener = TcpListener::bind(address).unwrap();
        listener.set_nonblocking(true).unwrap();
        let (connections, stop) = (Arc::<AtomicUsize>::default(), Arc::<AtomicBool>::default());
        let (count, stopped) = (connections.clone(), stop.clone());
        let thread = std::thread::spawn(move || {
            while !stopped.load(Ordering::Relaxed) {
                let Ok((socket, _)) = listener.accept() else {
                    std::thread::sleep(Duration::from_millis(20));
                    continue;
                };
                let _ = receive(socket, &tls, &take);
                count.fetch_add(1, Ordering::Relaxed);
            }
        });
        Self { connections, stop, thread: Some(thread) }
    }

    /// Appends a line for each message. Returns whether the write has succeeded.
    pub fn store(file: &Path, messages: &[&str]) -> bool {
        let lines: String = messages.iter().flat_map(|message| [*message, "\n"]).collect();
        let file = OpenOptions::new().append(true).create(true).open(file);
        file.and_then(|mut file| file.write_all(lines.as_bytes())).is_ok()
    }

    fn wait_for_a_connection(&self) {
        wait_for("a connection", LONG, || self.connections.load(Ordering::Relaxed).checked_sub(1));
    }
}

impl Drop for Siem {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        let _ = self.thread.take().unwrap().join();
    }
}

fn receive(
    socket: TcpStream,
    tls: &Arc<ServerConfig>,
    take: impl Fn(&[&str]) -> bool,
) -> io::Result<()> {
    let mut stream = StreamOwned::new(ServerConnection::new(tls.clone()).unwrap(), socket);
    let mut frames = String::new();
    stream.read_to_string(&mut frames)?;
    let (mut rest, mut messages) = (frames.as_str(), Vec::new());
    while let Some((length, frame)) = rest.split_once(' ') {
        let (message, later) = frame.split_at(length.parse().unwrap());
        messages.push(message);
        rest = later;
    }
    if take(&messages) {
        stream.conn.send_close_notify();
    }
    stream.flush()
}

/// The event of a line, which may begin with a syslog header.
pub fn event(line: &str) -> Value {
    serde_json::from_str(&line[line.find(r#"{"eventTime":"#).unwrap()..]).unwrap()
}

fn shipping_metric(cluster: &Cluster, id: &str, name: &str) -> u64 {
    let name = format!(r#"conclave_audit_shipping_{name}{{target="siem"}}"#);
    Metrics::of(cluster, id).value(&name)
}

#[test]
#[ignore = "long: a further fault"]
fn a_siem_that_was_offline_misses_no_entry_and_finds_a_deliberate_gap() {
    let offline = Duration::from_secs(count_from("CONCLAVE_SIEM_OFFLINE_SECS", 4) as u64);
    let (address, ca) = (address(), Ca::new("siem"));
    let targets = format!(
        "[[audit.syslog]]\nname = 'siem'\naddress = '{address}'\nca = '../siem-ca.pem'\n\
         [[audit.files]]\nname = 'disk'\ndir = 'events'\nfile_bytes = 50_000"
    );
    let sections = tempfile::NamedTempFile::new().unwrap();
    fs::write(&sections, targets).unwrap();
    let mut cluster = Cluster::start_with(3, &["--node-config", sections.path().to_str().unwrap()]);
    let dir = cluster.dir.path().to_owned();
    let received = dir.join("received.log");
    fs::write(dir.join("siem-ca.pem"), &ca.cert_pem).unwrap();
    let key = create_key(&cluster);
    let siem = Siem::start(&address, &ca, Some(received.clone()));
    let acknowledged = |cluster: &Cluster| {
        auditor(cluster, "status")["targets"][1]["acknowledged"].as_u64().unwrap()
    };
    wait_for("an acknowledgement", LONG, || acknowledged(&cluster).checked_sub(1));
    drop(siem);

    // The leader dies in the middle of the outage.
    let load = |cluster: &Cluster, ids: &[&str]| {
        let began = Instant::now();
        while began.elapsed() < offline / 2 {
            encrypt_often(cluster, &key, ids, 50, 4);
            std::thread::sleep(Duration::from_millis(500));
        }
    };
    load(&cluster, &["n1", "n2", "n3"]);
    let dead = cluster.leader();
    cluster.kill(&dead);
    let alive: Vec<_> = ["n1", "n2", "n3"].into_iter().filter(|id| *id != dead).collect();
    load(&cluster, &alive);
    wait_for("the metric of the failure", LONG, || {
        alive.iter().find(|id| shipping_metric(&cluster, id, "failing_seconds") > 0)
    });
    assert!(shipping_metric(&cluster, alive[0], "lag_entries") >= 100);

    // An impostor gets nothing, and a crash after the last byte acknowledges nothing.
    let stolen = dir.join("stolen.log");
    Siem::start(&address, &Ca::new("siem"), Some(stolen.clone())).wait_for_a_connection();
    assert!(!stolen.exists());
    Siem::start(&address, &ca, None).wait_for_a_connection();

    let _siem = Siem::start(&address, &ca, Some(received.clone()));
    let exported = auditor(&cluster, "export --out log.jsonl")["size"].as_u64().unwrap();
    wait_for("the cursor", LONG, || acknowledged(&cluster).checked_sub(exported));
    let mut changed = (0, Instant::now());
    let last = wait_for("the log to come to rest", LONG, || {
        let size = auditor(&cluster, "status")["size"].as_u64()?;
        changed = if size == changed.0 { changed } else { (size, Instant::now()) };
        std::thread::sleep(Duration::from_millis(500));
        (changed.1.elapsed() > REST).then_some(size - 1)
    });
    let report = auditor(&cluster, &format!("gaps --in received.log --to {last}"));
    println!("offline for {offline:?}: {report}");

    // The events are the entries of the verified export.
    auditor(&cluster, "verify --in log.jsonl");
    let text = fs::read_to_string(&received).unwrap();
    assert!(text.lines().all(|line| line.starts_with("<110>1 20")));
    let summary = |hash: &Value, action: &Value| format!("{hash} {action}");
    let events: BTreeSet<_> = (text.lines().map(event))
        .map(|event| summary(&event["additionalEventData"]["hash"], &event["eventName"]))
        .collect();
    for line in fs::read_to_string(dir.join("log.jsonl")).unwrap().lines() {
        let line: Value = serde_json::from_str(line).unwrap();
        let is_entry = line["index"].is_u64();
        assert!(!is_entry || events.contains(&summary(&line["hash"], &line["entry"]["action"])));
    }

    // The files of all nodes together have every entry.
    let dirs = ["n1", "n2", "n3"].map(|id| fs::read_dir(dir.join(id).join("events")));
    let files: Vec<_> = dirs.into_iter().flatten().flatten().map(|it| it.unwrap().path()).collect();
    assert!(files.len() > 2);
    assert!(files.iter().all(|it| it.metadata().unwrap().permissions().mode() & 0o137 == 0));
    run(audit(&cluster, "auditor", &format!("gaps --to {last} --in")).args(&files));

    // The SIEM loses two events.
    let is_lost =
        |line: &&str| matches!(event(line)["additionalEventData"]["index"].as_u64(), Some(50 | 51));
    let (lost, kept): (Vec<_>, Vec<_>) = text.lines().partition(is_lost);
    fs::write(dir.join("gap.log"), kept.join("\n")).unwrap();
    assert_fails(audit(&cluster, "auditor", "gaps --in gap.log"), 5, "gaps: 1,");
    let shown = audit(&cluster, "auditor", "gaps --in gap.log").output().unwrap().stdout;
    let shown: Value = serde_json::from_slice(&shown).unwrap();
    assert_eq!(shown["missing"], json!([{ "from": 50, "to": 51 }]));
    let again = run(&mut audit(&cluster, "auditor", "events --from 50 --to 51"));
    assert!(lost[0].ends_with(String::from_utf8_lossy(&again).lines().next().unwrap()));
    fs::write(dir.join("again.log"), again).unwrap();
    auditor(&cluster, &format!("gaps --in gap.log again.log --to {last}"));
}
