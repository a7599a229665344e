//! An operator's folder, with a subfolder in place of each machine.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use crate::harness::{address, conclave, run};

/// The fields before the nodes.
pub(super) const HEAD: &str = r#"
cluster = "example"
domain_name = "eu"
account = "123456789012"
shares = "2-of-3"
operator = "alice"
clients = { bob = ["key-administrator"], app = ["key-user"] }
backup.to = "../backups"
settings = { data_dir = "../data", cache_dir = "../cache", start_code_file = "../run/start-code" }
"#;

pub(super) struct Site {
    dir: tempfile::TempDir,
    /// The address of each node's health port.
    pub(super) probes: Vec<String>,
}

impl Site {
    /// A description of `nodes` on loopback ports, and the request of each node.
    pub(super) fn new(nodes: &[&str]) -> Self {
        let mut site = Self { dir: tempfile::tempdir().unwrap(), probes: Vec::new() };
        let mut description = HEAD.to_owned();
        for name in nodes {
            let addresses = [(); 3].map(|()| address());
            let [api, peer, probe] = addresses.each_ref().map(|it| it.rsplit(':').next().unwrap());
            description.push_str(&format!(
                "[[nodes]]\nname = '{name}'\naddress = '127.0.0.1'\nzone = 'zone-{name}'\nregion = 'paris'\n\
                 ports = {{ api = {api}, peer = {peer}, probe = {probe} }}\n"
            ));
            site.probes.push(addresses[2].clone());
            site.request(name);
        }
        site.write("cluster.toml", &description);
        site
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(super) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    pub(super) fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).unwrap();
    }

    /// Replaces the first `from` in a file.
    pub(super) fn edit(&self, name: &str, from: &str, to: &str) {
        let text = self.read(name);
        assert!(text.contains(from), "{name} lacks {from}");
        self.write(name, &text.replacen(from, to, 1));
    }

    /// Adds top-level fields to the description.
    pub(super) fn describe(&self, fields: &str) {
        self.write("cluster.toml", &format!("{fields}\n{}", self.read("cluster.toml")));
    }

    /// A command in the operator's folder, with the variables of all generated files.
    pub(super) fn command(&self, line: &str) -> Command {
        let mut command = conclave();
        command.args(line.split(' ')).current_dir(self.dir.path()).stdin(Stdio::null());
        for file in ["setup/client.env", "setup/domain.env"] {
            for line in fs::read_to_string(self.path(file)).unwrap_or_default().lines() {
                let (name, value) = line.strip_prefix("export ").unwrap().split_once('=').unwrap();
                command.env(name, value.trim_matches('\''));
            }
        }
        command
    }

    pub(super) fn ok(&self, line: &str) -> String {
        String::from_utf8(run(&mut self.command(line))).unwrap()
    }

    /// Asserts the exit code and a part of the error, and returns the whole error.
    #[track_caller]
    pub(super) fn fails(&self, line: &str, code: i32, expected: &str) -> String {
        let output = self.command(line).output().unwrap();
        let error = String::from_utf8(output.stderr).unwrap();
        assert!(error.contains(expected), "{line}: expected {expected:?} in {error:?}");
        assert_eq!(output.status.code(), Some(code), "{line}: {error}");
        error
    }

    pub(super) fn request(&self, node: &str) {
        self.write(&format!("{node}.csr"), &self.ok(&on(node, &format!("request {node}"))));
    }
}

/// The line of `conclave cluster COMMAND` on the machine of `node`.
pub(super) fn on(node: &str, command: &str) -> String {
    format!("cluster {command} --dir {node}/etc --user {}", rustix::process::geteuid().as_raw())
}

/// The line that installs the setup file of `node` on its machine.
pub(super) fn install(node: &str) -> String {
    on(node, &format!("install --in setup/{node}.setup"))
}
