//! Gives each node a clock that the test can shift.

use std::fs;
use std::process::Command;

use conclave_faults::Clock;

use super::super::{Cluster, LONG, conclave, run, wait_for};

impl Cluster {
    /// Restarts and opens these nodes in turn, because an open node does not follow a clock that
    /// jumps ahead. Once a majority has accepted its clocks, the other nodes follow.
    pub fn accept_clocks(&mut self, ids: &[impl AsRef<str>]) {
        for id in ids.iter().map(AsRef::as_ref) {
            self.terminate(id);
            self.restart(id);
            self.open_all(&[id]);
        }
    }

    /// Lets only `id` accept its clock, and then makes it the leader if it `leads`, and otherwise
    /// a follower.
    pub fn accept_clock_as(&mut self, id: &str, leads: bool) {
        self.accept_clocks(&[id]);
        let mut drained = self.names();
        drained.retain(|name| (name == id) != leads);
        for verb in ["drain", "undrain"] {
            for name in &drained {
                run(self.cli().args(["node", verb, name]));
            }
        }
        assert_eq!(self.leader() == id, leads);
    }

    /// Waits until the node's log timestamps show a clock offset of `seconds`, to the hour. An
    /// empty connection provokes a debug log line.
    pub fn wait_clock_offset(&self, id: &str, seconds: i64) {
        wait_for(&format!("the clock of {id} to be {seconds:+} s off"), LONG, || {
            let _ = std::net::TcpStream::connect(&self.node(id).api);
            let mut date = Command::new("date");
            date.args(["--utc", "+%Y-%m-%dT%H:", "--date", &format!("{seconds:+} seconds")]);
            let expected = String::from_utf8(run(&mut date)).unwrap();
            self.log_of(id)
                .lines()
                .last()
                .filter(|line| line.starts_with(expected.trim()))
                .map(drop)
        });
    }
}

/// Reissues all certificates for ten years, and restarts every node with a separate fake clock.
pub fn restart_with_fake_clocks(cluster: &mut Cluster) -> Vec<Clock> {
    let regions = vec!["local"; cluster.nodes.len()];
    restart_with_fake_clocks_in(cluster, &regions)
}

/// Like [`restart_with_fake_clocks`], for nodes that are each in their item of `regions`.
pub fn restart_with_fake_clocks_in(cluster: &mut Cluster, regions: &[&str]) -> Vec<Clock> {
    let (pki, names) = (cluster.pki(), cluster.names());
    let ids: Vec<&str> = names.iter().map(String::as_str).collect();
    ids.iter().for_each(|id| cluster.terminate(id));
    let fresh = cluster.dir.path().join("fresh");
    let clocks: Vec<Clock> = ids
        .iter()
        .map(|id| Clock::create(cluster.dir.path().join(id).join("clock")).unwrap())
        .collect();
    // Backdate the certificates by a day, for nodes with a clock that is hours behind.
    clocks[0].shift(-86_400).unwrap();
    let conclave = || {
        let mut command = conclave();
        command.envs(clocks[0].env());
        command
    };
    let days = ["--days", "3640"];
    let mut ca = conclave();
    ca.args(["pki", "init", "--cluster", "dev", "--days", "3650", "--dir"]).arg(&fresh);
    run(&mut ca);
    for client in ["dev", "operator", "key-administrator", "key-user", "auditor"] {
        let mut issue = conclave();
        issue.args(["pki", "issue", "client", client, "--dir"]).arg(&fresh).args(days);
        run(&mut issue);
    }
    for (id, region) in ids.iter().zip(regions) {
        let dir = cluster.dir.path().join(id);
        let mut issue = conclave();
        issue.args(["pki", "issue", "node", id, "--host", "127.0.0.1", "--region", region]);
        issue.arg("--dir").arg(&fresh);
        run(issue.args(days));
        for (from, to) in [("ca.pem", "ca.pem"), (".pem", "node.pem"), (".key", "node.key")] {
            let from = if from == "ca.pem" { from.to_owned() } else { format!("{id}{from}") };
            fs::copy(fresh.join(from), dir.join(to)).unwrap();
        }
        let config = &cluster.node(id).config;
        let quiet = fs::read_to_string(config).unwrap();
        let level = "\n[log]\nlevel = \"info,conclave_server=debug,conclave_transport=debug\"\n";
        fs::write(config, quiet + level).unwrap();
    }
    for file in fs::read_dir(&fresh).unwrap() {
        let from = file.unwrap().path();
        fs::copy(&from, pki.join(from.file_name().unwrap())).unwrap();
    }
    clocks[0].shift(0).unwrap();
    for (id, clock) in ids.iter().zip(&clocks) {
        cluster.node_mut(id).env.extend(clock.env());
        cluster.launch(id, &[]);
    }
    cluster.unseal_all(&ids);
    clocks
}
