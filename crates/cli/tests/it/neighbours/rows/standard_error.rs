//! Standard error: a pipe to a log collector, or a file on a disk that fills up.

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::net::TcpStream;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use rustix::fs::OFlags;

use crate::harness::faults::mount::{Mount, pause, resume};
use crate::harness::{Cluster, run};
use crate::neighbours::nodes::{self, ALL, eventually, require};
use crate::neighbours::row::{Cell, Failure, Fixture, Row, on_each_node};

const DROPPED: Cell = Cell::reports(&[on_each_node("log-lines-dropped", "standard error")]);

pub const ROW: Row = Row {
    name: "standard error",
    impact: "nothing; log lines are dropped and counted, but audit entries never are",
    // The fixture causes a line at each poll, so only the deadline of a write counts.
    slowest_loop_secs: 10,
    start,
    hangs: DROPPED,
    fails: DROPPED,
    full: DROPPED,
    empty: Cell::Impossible("nodes never read it"),
};

struct StandardError {
    collectors: Vec<Collector>,
    /// Present if the nodes write to files instead of pipes.
    log_disk: Option<Mount>,
    cluster: Cluster,
    /// For each node, a part of a line that it has logged during the failure.
    markers: [String; 3],
}

/// A process that copies a node's pipe to its log file.
struct Collector(Child);

fn start() -> Box<dyn Fixture> {
    let cluster = nodes::start("[log]\nlevel = 'info,openraft=error,conclave_transport=debug'");
    let markers = Default::default();
    let mut fixture = StandardError { collectors: Vec::new(), log_disk: None, cluster, markers };
    run(Command::new("mkfifo").args(ALL.map(|id| fixture.pipe(id))));
    fixture.start_collectors();
    Box::new(fixture)
}

impl StandardError {
    fn pipe(&self, id: &str) -> PathBuf {
        self.cluster.node(id).config.with_file_name("pipe")
    }

    fn log_file(&self, id: &str) -> PathBuf {
        match &self.log_disk {
            Some(disk) => disk.storage().join(id),
            None => self.cluster.node(id).config.with_file_name("log"),
        }
    }

    fn start_collectors(&mut self) {
        for id in ALL {
            // As a writer too, so that the pipe does not end with the node.
            let pipe = File::options().read(true).write(true).open(self.pipe(id)).unwrap();
            let log = open_to_append(&self.log_file(id));
            self.collectors
                .push(Collector(Command::new("cat").stdin(pipe).stdout(log).spawn().unwrap()));
        }
    }

    /// Lets a running node log a failed handshake, and returns a unique part of that line.
    fn cause_line(&self, id: &str) -> Option<String> {
        let socket = TcpStream::connect(&self.cluster.node(id).api).ok()?;
        Some(format!("handshake failed remote={}", socket.local_addr().unwrap()))
    }

    fn has_logged(&self, id: &str, marker: &str) -> bool {
        fs::read_to_string(self.log_file(id)).unwrap().contains(marker)
    }
}

impl Fixture for StandardError {
    fn cluster(&mut self) -> &mut Cluster {
        &mut self.cluster
    }

    fn prepare(&mut self, failure: Failure) {
        nodes::kill_all(&mut self.cluster);
        self.log_disk = (failure == Failure::Full).then(|| Mount::create(4));
        ALL.iter().for_each(|id| self.launch(id));
        self.cluster.open_all(&ALL);
    }

    fn inject(&mut self, failure: Failure) {
        match failure {
            Failure::Hangs => {
                self.collectors.iter().for_each(|collector| pause(&collector.0));
                ALL.iter().for_each(|id| write_until(&self.pipe(id), ErrorKind::WouldBlock));
            }
            Failure::Fails => self.collectors.clear(),
            Failure::Full => {
                self.log_disk.as_ref().unwrap().fill();
                ALL.iter().for_each(|id| write_until(&self.log_file(id), ErrorKind::StorageFull));
            }
            Failure::Empty => unreachable!(),
        }
        self.markers = ALL.map(|id| self.cause_line(id).unwrap());
    }

    fn sustain(&mut self, _: Failure) {
        for id in ALL {
            self.cause_line(id);
        }
    }

    fn assert_effect(&mut self, _: Failure) {
        for (id, marker) in ALL.iter().zip(&self.markers) {
            assert!(!self.has_logged(id, marker), "{id} still logs");
        }
    }

    fn repair(&mut self, failure: Failure) {
        match failure {
            Failure::Hangs => self.collectors.iter().for_each(|collector| resume(&collector.0)),
            Failure::Fails => self.start_collectors(),
            Failure::Full => self.log_disk.as_mut().unwrap().repair(),
            Failure::Empty => unreachable!(),
        }
    }

    fn wait_caught_up(&mut self, failure: Failure, running: &[&str]) {
        for (id, queued) in ALL.iter().zip(&self.markers).filter(|(id, _)| running.contains(id)) {
            let marker = self.cause_line(id).unwrap();
            eventually("a new log line", || require(self.has_logged(id, &marker), &marker));
            assert!(
                failure != Failure::Hangs || self.has_logged(id, queued),
                "{id} lost its queue"
            );
        }
    }

    fn launch(&mut self, id: &str) {
        let path = if self.log_disk.is_some() { self.log_file(id) } else { self.pipe(id) };
        self.cluster.launch_with_log(id, &[], open_to_append(&path));
    }
}

impl Drop for Collector {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn open_to_append(path: &Path) -> File {
    File::options().create(true).append(true).open(path).unwrap()
}

/// Takes the last byte of space in a pipe or a file, in place of earlier log lines.
fn write_until(path: &Path, expected: ErrorKind) {
    let flags = OFlags::NONBLOCK.bits().cast_signed();
    let mut file = File::options().append(true).custom_flags(flags).open(path).unwrap();
    loop {
        if let Err(error) = file.write_all(b"\n") {
            return assert_eq!(error.kind(), expected);
        }
    }
}
