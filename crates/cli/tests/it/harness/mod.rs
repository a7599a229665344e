//! Starts and controls clusters of real processes, with `conclave dev`.

pub mod certificates;
pub mod faults;
pub mod files;
pub mod journal;
pub mod key_store;
pub mod keys;
pub mod load;
pub mod machine;
pub mod memory_scan;
mod node;
pub mod observer;
pub mod offline;
#[path = "../../../src/dev/ports.rs"]
pub mod ports;
mod process;
pub mod regions;
pub mod scanner;
pub mod shell;
pub mod softhsm;
pub mod steady;
pub mod tls;
pub mod traffic;
pub mod workers;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::Value;

pub use node::{NodeInfo, address, configure_spare_node, spare_node, start_code_files};
pub use process::{
    binary, conclave, conclave_in, count_from, is_soak_run, json, run, run_with_input, status_by,
    wait_for,
};

/// A generous timeout. Tests wait for conditions, so only a stuck test reaches the timeout.
pub const LONG: Duration = Duration::from_secs(60);

/// Runs a test with operator seals and with SoftHSM. Afterwards, all members must open after a cold start.
/// The short tier names a single seal in `CONCLAVE_TEST_SEAL`.
pub fn with_each_seal(nodes: usize, test: impl Fn(&mut Cluster)) {
    let only = std::env::var("CONCLAVE_TEST_SEAL").ok();
    for seal in only.as_deref().map_or(vec!["operator", "pkcs11"], |seal| vec![seal]) {
        if seal == "pkcs11" && !conclave_hsm_faults::softhsm::ready() {
            continue;
        }
        eprintln!("seal: {seal}");
        let mut cluster = Cluster::start_with(nodes, &["--seal", seal]);
        test(&mut cluster);
        let members = wait_for("the members", LONG, || cluster.nodes_at("n1"));
        let members: Vec<_> = members.iter().map(|node| node["id"].as_str().unwrap()).collect();
        for id in &members {
            cluster.kill(id);
        }
        members.iter().for_each(|id| cluster.restart(id));
        cluster.open_all(&members);
    }
}

pub struct Cluster {
    pub dir: tempfile::TempDir,
    /// A directory on a tmpfs.
    pub memory_dir: tempfile::TempDir,
    dev: Child,
    pub nodes: Vec<NodeInfo>,
    restarted: BTreeMap<String, Child>,
    env: BTreeMap<String, String>,
    /// The directory of the current operator shares.
    operator_shares: PathBuf,
    _machine: machine::Machine,
}

impl Cluster {
    pub fn start(nodes: usize) -> Self {
        Self::start_with(nodes, &[])
    }

    /// Starts with more flags for `conclave dev`.
    pub fn start_with(nodes: usize, flags: &[&str]) -> Self {
        Self::start_dev(conclave(), nodes, flags)
    }

    /// Starts with `variables` in the environment of all nodes and commands.
    pub fn start_in_env(nodes: usize, flags: &[&str], variables: &[(String, String)]) -> Self {
        let mut dev = conclave();
        dev.envs(variables.iter().cloned());
        let mut cluster = Self::start_dev(dev, nodes, flags);
        cluster.nodes.iter_mut().for_each(|node| node.env.extend(variables.iter().cloned()));
        cluster.extend_env(variables.iter().cloned());
        cluster
    }

    /// Starts the nodes with another version. Commands still use the binary under test.
    pub fn start_binary(binary: &str, nodes: usize, flags: &[&str]) -> Self {
        let mut cluster = Self::start_dev(Command::new(binary), nodes, flags);
        cluster.nodes.iter_mut().for_each(|node| node.select_binary(Some(binary)));
        cluster
    }

    fn start_dev(mut conclave: Command, nodes: usize, flags: &[&str]) -> Self {
        let _machine = machine::Machine::share();
        // Tests in one process share its descriptors, and a single flood takes most of the usual 1,024.
        let maximum = getrlimit(Resource::Nofile).maximum;
        setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).unwrap();
        let dir = tempfile::Builder::new().prefix("conclave-test-").tempdir().unwrap();
        let mut dev = conclave
            .args(["dev", "--nodes", &nodes.to_string(), "--dir"])
            .arg(dir.path())
            .args(flags)
            // Like a real cluster after its init. An older version would refuse the flag.
            .env("CONCLAVE_DEV_UNPROVED_SHARES", "true")
            .stdout(Stdio::piped())
            .stderr(Stdio::inherit())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(dev.stdout.take().unwrap()).lines();
        loop {
            match lines.next() {
                Some(Ok(line)) if line == "ready" => break,
                Some(Ok(_)) => {}
                _ => panic!("conclave dev ended before it was ready: {:?}", dev.wait()),
            }
        }
        // Keep draining stdout.
        std::thread::spawn(move || lines.for_each(drop));
        let info: Value =
            serde_json::from_slice(&std::fs::read(dir.path().join("cluster.json")).unwrap())
                .unwrap();
        let text = |value: &Value| value.as_str().unwrap().to_owned();
        let nodes = info["nodes"]
            .as_array()
            .unwrap()
            .iter()
            .map(|node| NodeInfo {
                id: text(&node["id"]),
                pid: u32::try_from(node["pid"].as_u64().unwrap()).unwrap(),
                api: text(&node["api"]),
                peer: text(&node["peer"]),
                data_dir: text(&node["data_dir"]).into(),
                config: text(&node["config"]).into(),
                env: serde_json::from_value(node["env"].clone()).unwrap(),
            })
            .collect();
        let env = std::fs::read_to_string(dir.path().join("env"))
            .unwrap()
            .lines()
            .map(|line| line.strip_prefix("export ").unwrap().split_once('=').unwrap())
            .map(|(k, v)| (k.to_owned(), v.trim_matches('\'').to_owned()))
            .collect();
        let operator_shares = dir.path().join("operator-shares");
        let memory_dir = tempfile::tempdir_in("/dev/shm").unwrap();
        Self {
            dir,
            memory_dir,
            dev,
            nodes,
            restarted: BTreeMap::new(),
            env,
            operator_shares,
            _machine,
        }
    }

    pub fn node(&self, id: &str) -> &NodeInfo {
        self.nodes.iter().find(|node| node.id == id).unwrap()
    }

    pub fn node_mut(&mut self, id: &str) -> &mut NodeInfo {
        self.nodes.iter_mut().find(|node| node.id == id).unwrap()
    }

    pub fn pki(&self) -> PathBuf {
        self.dir.path().join("pki")
    }

    /// The environment of the client that holds all built-in roles.
    pub fn env(&self) -> &BTreeMap<String, String> {
        &self.env
    }

    /// Adds variables to the environment of all further commands.
    pub fn extend_env(&mut self, variables: impl IntoIterator<Item = (String, String)>) {
        self.env.extend(variables);
    }

    /// A `conclave` command for the client with all built-in roles, using every endpoint.
    pub fn cli(&self) -> Command {
        let mut command = conclave();
        let start_codes = start_code_files(&self.nodes);
        command.envs(&self.env).env("CONCLAVE_START_CODES", start_codes).stdin(Stdio::null());
        command
    }

    /// A `conclave` command for the client with the given role.
    pub fn cli_as(&self, role: &str) -> Command {
        let mut command = self.cli();
        command
            .env("CONCLAVE_CLIENT_CERT", self.pki().join(format!("{role}.pem")))
            .env("CONCLAVE_CLIENT_KEY", self.pki().join(format!("{role}.key")));
        command
    }

    /// A `conclave` command that calls only node `id`.
    pub fn cli_at(&self, id: &str) -> Command {
        let mut command = self.cli();
        command.env("CONCLAVE_ENDPOINTS", format!("https://{}", self.node(id).api));
        command
    }

    pub fn status(&self) -> Option<Value> {
        status_by(&mut self.cli())
    }

    pub fn status_at(&self, id: &str) -> Option<Value> {
        status_by(&mut self.cli_at(id))
    }

    /// The status that a node reports about itself.
    pub fn own_status(&self, id: &str) -> Option<Value> {
        let status = self.status_at(id)?;
        status["nodes"].as_array()?.iter().find(|node| node["id"] == id).cloned()
    }

    pub fn leader(&self) -> String {
        wait_for("a leader", LONG, || self.status()?["leader"].as_str().map(str::to_owned))
    }

    /// Any node except the leader.
    pub fn follower(&self) -> String {
        let leader = self.leader();
        self.nodes.iter().map(|node| &node.id).find(|id| **id != leader).unwrap().clone()
    }

    /// Sends SIGKILL and waits for the exit. Returns the time just after the signal.
    pub fn kill(&mut self, id: &str) -> Instant {
        self.signal(id, "-KILL");
        let killed = Instant::now();
        self.reap(id);
        killed
    }

    /// Sends SIGTERM and waits for the exit.
    pub fn terminate(&mut self, id: &str) {
        self.signal(id, "-TERM");
        self.reap(id);
    }

    fn reap(&mut self, id: &str) {
        let pid = self.pid(id);
        match self.restarted.remove(id) {
            Some(mut child) => drop(child.wait()),
            // A child of `dev`, which reaps it.
            None => wait_for("the process to be gone", LONG, || {
                (!Path::new(&format!("/proc/{pid}")).exists()).then_some(())
            }),
        }
    }

    /// Restarts a stopped node and waits for a response. The node starts sealed.
    pub fn restart(&mut self, id: &str) {
        self.launch(id, &[]);
        wait_for("the node to answer", LONG, || self.own_status(id));
    }

    /// Starts a stopped node with extra environment variables, without waiting.
    pub fn launch(&mut self, id: &str, env: &[(String, String)]) {
        let log = std::fs::OpenOptions::new()
            .append(true)
            .create(true)
            .open(self.dir.path().join(id).join("log"))
            .unwrap();
        self.launch_with_log(id, env, log);
    }

    /// Like [`Cluster::launch`], with `log` as standard output and standard error.
    pub fn launch_with_log(&mut self, id: &str, env: &[(String, String)], log: std::fs::File) {
        let child = conclave_in(&self.node(id).env)
            .args(["server", "--config"])
            .arg(&self.node(id).config)
            .envs(&self.node(id).env)
            .envs(env.iter().cloned())
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn()
            .unwrap();
        self.restarted.insert(id.to_owned(), child);
    }

    pub fn share_dir(&self, id: &str) -> PathBuf {
        let domains = self.node(id).data_dir.join("domains");
        std::fs::read_dir(domains).unwrap().next().unwrap().unwrap().path().join("shares")
    }

    /// The shares of the root key on a node's disk, by epoch.
    pub fn shares_of(&self, id: &str) -> BTreeSet<u64> {
        let files = std::fs::read_dir(self.share_dir(id)).unwrap();
        let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
        // Temporary files have non-numeric names.
        names.filter_map(|name| name.parse().ok()).collect()
    }

    pub fn share_file(&self, number: usize) -> PathBuf {
        let mut files: Vec<PathBuf> = std::fs::read_dir(&self.operator_shares)
            .unwrap()
            .map(|entry| entry.unwrap().path())
            .filter(|file| !file.ends_with("domain-id"))
            .collect();
        files.sort();
        files[number - 1].clone()
    }

    /// Enters the numbered operator shares at a node.
    pub fn enter_shares(&self, id: &str, numbers: &[usize]) -> Output {
        let mut command = self.cli_at(id);
        command.args(["--output", "json", "operator", "unseal"]);
        for number in numbers {
            command.arg("--share-file").arg(self.share_file(*number));
        }
        command.output().unwrap()
    }

    /// Enters enough operator shares, and waits until the node is open.
    pub fn unseal(&self, id: &str) {
        wait_for(&format!("{id} to take the shares"), LONG, || {
            let output = self.enter_shares(id, &[1, 2, 3]);
            let error = String::from_utf8_lossy(&output.stderr);
            // A node that has only just started says that it has to catch up first.
            let not_yet = ["caught up", "ThrottlingException"];
            let is_not_yet = not_yet.iter().any(|reason| error.contains(reason));
            assert!(output.status.success() || is_not_yet, "{error}");
            output.status.success().then_some(())
        });
        self.wait_state(id, "open");
    }

    pub fn wait_state(&self, id: &str, state: &str) {
        wait_for(&format!("{id} to be {state}"), LONG, || {
            (self.own_status(id)?["state"] == state).then_some(())
        });
    }

    pub fn stop_process(&self, id: &str) {
        self.signal(id, "-STOP");
    }

    pub fn continue_process(&self, id: &str) {
        self.signal(id, "-CONT");
    }

    pub fn pid(&self, id: &str) -> u32 {
        self.restarted.get(id).map_or(self.node(id).pid, Child::id)
    }

    pub fn dev_pid(&self) -> u32 {
        self.dev.id()
    }

    /// Waits until two nodes have audit logs of equal size, asserts equal heads, and returns the
    /// size.
    pub fn wait_same_audit(&self, id: &str, other: &str) -> u64 {
        wait_for(&format!("{id} to have the audit log of {other}"), LONG, || {
            let (one, two) = (self.own_status(id)?, self.own_status(other)?);
            let size = one["audit_size"].as_u64()?;
            if two["audit_size"].as_u64()? != size {
                return None;
            }
            assert_eq!(one["audit_head"], two["audit_head"], "two logs of {size} entries differ");
            Some(size)
        })
    }

    /// Sends a signal, such as `-TERM`, without waiting for its effect.
    pub fn signal(&self, id: &str, signal: &str) {
        let pid = self.pid(id);
        assert!(Command::new("kill").args([signal, &pid.to_string()]).status().unwrap().success());
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for child in self.restarted.values_mut() {
            let _ = child.kill();
            let _ = child.wait();
        }
        let _ = Command::new("kill").args(["-TERM", &self.dev.id().to_string()]).status();
        let _ = self.dev.wait();
        if std::thread::panicking() {
            for node in &self.nodes {
                let log = self.dir.path().join(&node.id).join("log");
                let text = std::fs::read_to_string(&log).unwrap_or_default();
                let tail: Vec<&str> = text.lines().rev().take(30).collect();
                eprintln!("--- last lines of {}:", node.id);
                tail.iter().rev().for_each(|line| eprintln!("{line}"));
            }
        }
    }
}

impl Cluster {
    /// Starts an empty node with a certificate from the cluster's CA. Commands do not call the node
    /// before [`Cluster::set_endpoints`].
    pub fn add_spare_node(&mut self, id: &str) {
        let dir = self.dir.path().join(id);
        let node = spare_node(&self.pki(), &dir, id);
        self.nodes.push(node);
        self.restart(id);
    }

    /// `node add`, approved by three operators.
    pub fn add_command(&self, ids: &[&str]) -> Command {
        let shares = [1, 2, 3].map(|number| self.share_file(number));
        self.add_command_approved_by(ids, &shares)
    }

    /// `node add`, approved by the holders of these shares.
    pub fn add_command_approved_by(&self, ids: &[&str], shares: &[PathBuf]) -> Command {
        let mut command = self.approved(&["node", "add"], shares);
        command.args(ids.iter().map(|id| format!("{id}={}", self.node(id).peer)));
        command
    }

    /// `node replace`, approved by three operators.
    pub fn replace_command(&self, id: &str) -> Command {
        let shares = [1, 2, 3].map(|number| self.share_file(number));
        let mut command = self.approved(&["node", "replace"], &shares);
        command.arg(format!("{id}={}", self.node(id).peer));
        command
    }

    /// `node remove --compromised`, approved by three operators, with the directory for the new operator shares.
    pub fn remove_compromised_command(&self, id: &str, shares_out: &Path) -> Command {
        let shares = [1, 2, 3].map(|number| self.share_file(number));
        let mut command = self.approved(&["--output", "json", "node", "remove", id], &shares);
        command.args(["--compromised", "--shares-out"]).arg(shares_out);
        command
    }

    /// Removes a stolen node, and switches to the new operator shares and domain id.
    pub fn remove_compromised(&mut self, id: &str) -> Value {
        let dir = tempfile::tempdir_in(self.dir.path()).unwrap().keep();
        let removed = json(&mut self.remove_compromised_command(id, &dir)).unwrap();
        self.operator_shares = dir;
        let domain = removed["domain_id"].as_str().unwrap().to_owned();
        self.env.insert("CONCLAVE_DOMAIN".to_owned(), domain);
        let audit_key = removed["audit_verifier_key"].as_str().unwrap().to_owned();
        self.env.insert("CONCLAVE_AUDIT_KEY".to_owned(), audit_key);
        removed
    }

    fn approved(&self, args: &[&str], shares: &[PathBuf]) -> Command {
        let mut command = self.cli();
        command.args(["--timeout", "120"]).args(args);
        for share in shares {
            command.arg("--share-file").arg(share);
        }
        command
    }

    /// Sets the endpoints of [`Cluster::cli`].
    pub fn set_endpoints(&mut self, ids: &[&str]) {
        let endpoints: Vec<String> =
            ids.iter().map(|id| format!("https://{}", self.node(id).api)).collect();
        self.env.insert("CONCLAVE_ENDPOINTS".to_owned(), endpoints.join(","));
    }

    /// The status of all nodes, as seen by node `id`.
    pub fn nodes_at(&self, id: &str) -> Option<Vec<Value>> {
        self.status_at(id)?["nodes"].as_array().cloned()
    }

    /// Waits until the given nodes report equal audit heads. Returns the size and the head.
    pub fn wait_same_head(&self, ids: &[&str]) -> (u64, String) {
        wait_for("equal audit heads", LONG, || {
            let nodes = self.nodes_at(ids[0])?;
            let mut heads: Vec<(u64, String)> = nodes
                .iter()
                .filter(|node| ids.iter().any(|id| node["id"] == *id))
                .filter_map(|node| {
                    Some((node["audit_size"].as_u64()?, node["audit_head"].as_str()?.to_owned()))
                })
                .collect();
            let complete = heads.len() == ids.len();
            heads.dedup();
            (complete && heads.len() == 1).then(|| heads.remove(0))
        })
    }

    /// The log output of a node.
    pub fn log_of(&self, id: &str) -> String {
        std::fs::read_to_string(self.dir.path().join(id).join("log")).unwrap_or_default()
    }
}
