//! The domains `eu` and `us` from `conclave dev --domains`, with one node each.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::harness::{conclave, json};

/// A child that ends with the test.
pub struct Process(pub Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

pub struct Domains {
    _dev: Process,
    dir: tempfile::TempDir,
    /// The variables of the shell, in which `eu` is the default.
    pub env: BTreeMap<String, String>,
}

impl Domains {
    pub fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut command = conclave();
        command.args(["dev", "--domains", "eu,us", "--nodes", "1", "--dir"]).arg(dir.path());
        let mut dev = Process(command.stdout(Stdio::piped()).spawn().unwrap());
        let line = BufReader::new(dev.0.stdout.take().unwrap()).lines().next();
        assert_eq!(line.expect("dev has ended").unwrap(), "ready");
        Self { env: read_env(dir.path().join("env")), _dev: dev, dir }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// The variables of a single domain.
    pub fn env_of(&self, domain: &str) -> BTreeMap<String, String> {
        read_env(self.path(domain).join("env"))
    }

    pub fn endpoint(&self, domain: &str) -> String {
        self.env_of(domain)["CONCLAVE_ENDPOINTS"].clone()
    }

    /// Replaces the node of `domain` with `urls`, in the profiles and in the variables.
    pub fn redirect(&mut self, domain: &str, urls: &[&str]) {
        let (path, old) = (self.path("profiles.toml"), self.endpoint(domain));
        let text = fs::read_to_string(&path).unwrap();
        fs::write(path, text.replace(&format!("[{old:?}]"), &format!("{urls:?}"))).unwrap();
        self.env.values_mut().filter(|it| **it == old).for_each(|it| *it = urls.join(","));
    }

    /// A command from words that are separated by spaces.
    pub fn cli(&self, words: &str) -> Command {
        let mut command = conclave();
        command.envs(&self.env).current_dir(self.dir.path()).stdin(Stdio::null());
        command.args(words.split(' '));
        command
    }

    pub fn json(&self, words: &str) -> Value {
        json(self.cli(words).args(["--output", "json"])).unwrap()
    }

    /// Signals the first process of the domain's node.
    pub fn signal(&self, domain: &str, signal: Signal) {
        let text = fs::read(self.path(domain).join("cluster.json")).unwrap();
        let pid = serde_json::from_slice::<Value>(&text).unwrap()["nodes"][0]["pid"].as_i64();
        kill_process(Pid::from_raw(pid.unwrap().try_into().unwrap()).unwrap(), signal).unwrap();
    }
}

fn read_env(path: PathBuf) -> BTreeMap<String, String> {
    let text = fs::read_to_string(path).unwrap();
    let pairs = text.lines().filter_map(|line| line.strip_prefix("export ")?.split_once('='));
    pairs.map(|(name, value)| (name.to_owned(), value.trim_matches('\'').to_owned())).collect()
}

/// The text on stderr of a command that must end with the exit code for wrong usage.
pub fn usage_error(command: &mut Command) -> String {
    let output = command.output().unwrap();
    let error = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(2), "{command:?}: {error}");
    error
}
