//! Starts nodes without `conclave dev`, so a test can run `operator init` itself.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::SystemTime;

use crate::harness::{
    LONG, NodeInfo, conclave, conclave_in, run, spare_node, start_code_files, wait_for,
};
use conclave_client::{Client, ClientConfig};
use conclave_pki::{IdentityKind, TlsFiles, TlsMaterial};
use serde_json::Value;

/// Running nodes that belong to no domain yet.
pub struct EmptyNodes {
    pub dir: tempfile::TempDir,
    nodes: Vec<NodeInfo>,
    pub running: BTreeMap<String, Child>,
    /// The `--timeout` of `operator init`.
    init_seconds: u64,
}

impl EmptyNodes {
    pub fn start(ids: &[&str]) -> Self {
        let dir = tempfile::Builder::new().prefix("conclave-test-").tempdir().unwrap();
        let pki = dir.path().join("pki");
        run(conclave().args(["pki", "init", "--cluster", "test", "--dir"]).arg(&pki));
        for client in ["ops", "auditor"] {
            run(conclave()
                .args(["pki", "issue", "client", client, "--days", "1", "--dir"])
                .arg(&pki));
        }
        let nodes = ids.iter().map(|id| spare_node(&pki, &dir.path().join(id), id)).collect();
        let mut nodes = Self { dir, nodes, running: BTreeMap::new(), init_seconds: LONG.as_secs() };
        ids.iter().for_each(|id| nodes.run(id));
        nodes
    }

    pub fn run(&mut self, id: &str) {
        let log = self.dir.path().join(id).join("log");
        let log = std::fs::OpenOptions::new().append(true).create(true).open(log).unwrap();
        let child = conclave_in(&self.node(id).env)
            .args(["server", "--die-with-parent", &std::process::id().to_string(), "--config"])
            .arg(&self.node(id).config)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .unwrap();
        self.running.insert(id.to_owned(), child);
        wait_for("the node to answer", LONG, || self.status(id));
    }

    /// `kill -9`.
    pub fn kill(&mut self, id: &str) {
        let mut child = self.running.remove(id).unwrap();
        child.kill().unwrap();
        child.wait().unwrap();
    }

    pub fn restart(&mut self, id: &str) {
        self.kill(id);
        self.run(id);
    }

    pub fn node(&self, id: &str) -> &NodeInfo {
        self.nodes.iter().find(|node| node.id == id).unwrap()
    }

    pub fn node_mut(&mut self, id: &str) -> &mut NodeInfo {
        self.nodes.iter_mut().find(|node| node.id == id).unwrap()
    }

    pub fn files(&self) -> TlsFiles {
        let file = |name| self.dir.path().join("pki").join(name);
        TlsFiles { ca: file("ca.pem"), cert: file("ops.pem"), key: file("ops.key") }
    }

    pub fn cli_at(&self, id: &str) -> Command {
        let files = self.files();
        let mut command = conclave();
        command
            .env("CONCLAVE_ENDPOINTS", format!("https://{}", self.node(id).api))
            .env("CONCLAVE_CA_CERT", files.ca)
            .env("CONCLAVE_CLIENT_CERT", files.cert)
            .env("CONCLAVE_CLIENT_KEY", files.key)
            .env("CONCLAVE_START_CODES", start_code_files(&self.nodes))
            .stdin(Stdio::null());
        command
    }

    pub fn client_at(&self, id: &str) -> Client {
        let tls =
            TlsMaterial::load(&self.files(), &[IdentityKind::Client], SystemTime::now()).unwrap();
        let endpoints = vec![self.node(id).api.parse().unwrap()];
        Client::new(ClientConfig { endpoints, domain: None, tls, timeout: LONG }).unwrap()
    }

    pub fn status(&self, id: &str) -> Option<Value> {
        crate::harness::status_by(&mut self.cli_at(id))
    }

    pub fn state(&self, id: &str) -> Option<String> {
        let status = self.status(id)?;
        let own = status["nodes"].as_array()?.iter().find(|node| node["id"] == id)?;
        own["state"].as_str().map(str::to_owned)
    }

    pub fn init(&self, at: &str, members: &[&str], shares: &str) -> (Output, PathBuf) {
        let members: Vec<String> =
            members.iter().map(|id| format!("{id}={}", self.node(id).peer)).collect();
        self.init_with(at, &members, shares)
    }

    /// Runs `operator init`. Returns the output and the directory of the operator shares.
    pub fn init_with(&self, at: &str, members: &[String], shares: &str) -> (Output, PathBuf) {
        let dir = self.dir.path().join(format!("shares-{}", uuid::Uuid::new_v4()));
        let mut command = self.cli_at(at);
        command.args([
            "--timeout",
            &self.init_seconds.to_string(),
            "--output",
            "json",
            "operator",
            "init",
        ]);
        command.args(members.iter().flat_map(|member| ["--member", member]));
        command.args(["--shares", shares, "--shares-out"]).arg(&dir);
        (command.output().unwrap(), dir)
    }

    /// Runs `init` with a short timeout, because the command keeps trying while a member is away.
    pub fn briefly<T>(&mut self, init: impl FnOnce(&Self) -> T) -> T {
        let usual = std::mem::replace(&mut self.init_seconds, 3);
        let outcome = init(self);
        self.init_seconds = usual;
        outcome
    }

    /// Initializes a domain and unseals every member with two operator shares.
    pub fn init_and_unseal(&self, at: &str, members: &[&str]) -> Value {
        let (output, shares) = self.init(at, members, "2-of-3");
        let initialized = succeeded(&output);
        members.iter().for_each(|id| self.unseal(id, &shares));
        initialized
    }

    pub fn unseal(&self, id: &str, shares: &Path) {
        wait_for(&format!("{id} to take shares"), LONG, || {
            let mut command = self.cli_at(id);
            command.args(["operator", "unseal"]);
            for number in [1, 3] {
                command.arg("--share-file").arg(shares.join(format!("operator-share-{number}")));
            }
            command.output().unwrap().status.success().then_some(())
        });
    }

    pub fn wait_open(&self, ids: &[&str]) {
        for id in ids {
            wait_for(&format!("{id} to open"), LONG, || (self.state(id)? == "open").then_some(()));
        }
    }
}

impl Drop for EmptyNodes {
    fn drop(&mut self) {
        for child in self.running.values_mut() {
            let _ = child.kill();
            let _ = child.wait();
        }
        if std::thread::panicking() {
            for node in &self.nodes {
                let log = self.dir.path().join(&node.id).join("log");
                let text = std::fs::read_to_string(log).unwrap_or_default();
                eprintln!("--- {}:", node.id);
                let ours = text.lines().filter(|line| !line.contains(" openraft::"));
                ours.for_each(|line| eprintln!("{line}"));
            }
        }
    }
}

pub fn succeeded(output: &Output) -> Value {
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).unwrap()
}
