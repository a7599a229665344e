//! The seal `kms`, with a second Conclave domain and with loopback servers in the place of AWS.

mod change_seal;
mod credentials;
pub mod mock_aws;
mod restart;
mod sealing_domain;
mod settings;

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use crate::harness::observer::{doctor, problems};
use crate::harness::{Cluster, LONG, conclave, json, wait_for};

/// A key, and the settings that reach the key.
#[derive(Clone)]
struct KmsKey {
    arn: String,
    /// All lines of the section except `key_arn`.
    access: String,
}

impl KmsKey {
    fn section(&self, name: &str) -> String {
        format!("[seal.{name}]\nkey_arn = {:?}\n{}\n", self.arn, self.access)
    }

    /// The sections of a node that has this key as its seal.
    fn seal(&self) -> String {
        format!("type = \"kms\"\n{}", self.section("kms"))
    }
}

/// Replaces the end of a configuration, from `[seal]` on.
pub fn write_seal(config: &Path, seal: &str) {
    let text = fs::read_to_string(config).unwrap();
    let others = text.split("\n[seal]\n").next().unwrap();
    fs::write(config, format!("{others}\n[seal]\n{seal}")).unwrap();
}

/// Sets the line `domain` at the top of a node's configuration.
fn write_domain_id(cluster: &Cluster, id: &str, domain: &str) {
    let config = &cluster.node(id).config;
    let text = fs::read_to_string(config).unwrap();
    let others = text.strip_prefix("domain").map_or(&*text, |it| it.split_once('\n').unwrap().1);
    fs::write(config, format!("domain = {domain:?}\n{others}")).unwrap();
}

pub fn pin_own_domain(cluster: &Cluster, id: &str) {
    write_domain_id(cluster, id, &cluster.env()["CONCLAVE_DOMAIN"]);
}

pub fn write_private(path: &Path, bytes: impl AsRef<[u8]>) {
    fs::write(path, bytes).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o600)).unwrap();
}

fn restart_with(cluster: &mut Cluster, id: &str, seal: &str) {
    cluster.terminate(id);
    write_seal(&cluster.node(id).config, seal);
    cluster.restart(id);
}

/// Waits until a node that never opens meanwhile gives `reason`.
fn wait_sealed(cluster: &Cluster, id: &str, reason: &str) {
    wait_for(&format!("{id} to say {reason:?}"), LONG, || {
        let status = cluster.own_status(id)?;
        assert_eq!(status["state"], "sealed", "{status}");
        status["detail"].as_str()?.contains(reason).then_some(())
    });
}

/// Waits until a node is open, with its share under `key`.
fn wait_under(cluster: &Cluster, id: &str, key: &KmsKey) {
    wait_for(&format!("{id} to be open under {}", key.arn), LONG, || {
        let status = cluster.own_status(id)?;
        (status["state"] == "open" && status["kms_seal"]["key_arn"] == key.arn).then_some(())
    });
}

fn change_to(cluster: &Cluster, id: &str, key: &KmsKey, operators: &[usize]) -> Command {
    let line = format!("operator change-seal {id} --to kms --kms-key {}", key.arn);
    cluster.command(&line, operators)
}

/// Waits until `doctor` reports exactly these problems of the seal `kms`.
fn wait_problems(cluster: &Cluster, expected: &[&str]) {
    let mut last = BTreeSet::new();
    wait_for(&format!("the problems {expected:?}"), LONG, || {
        let mut found = problems(&doctor(cluster.cli(), &[]).1);
        found.retain(|problem| problem.starts_with("kms-"));
        if found != last {
            eprintln!("doctor: {found:?}");
            last = found;
        }
        last.iter().eq(expected.iter().collect::<BTreeSet<_>>()).then_some(())
    });
}

/// The warnings of `conclave server --check`, with only the variables `env`.
fn check_warnings(config: &Path, env: &[(&str, &str)]) -> String {
    let mut check = conclave();
    check.env_clear().env("AWS_EC2_METADATA_DISABLED", "true").envs(env.iter().copied());
    let checked =
        json(check.args(["--output", "json", "server", "--check", "--config"]).arg(config));
    checked.unwrap()["warnings"].to_string()
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "no {part:?} in: {text}");
}

#[track_caller]
fn assert_refused(command: &mut Command, reason: &str) {
    assert_has(&json(command).unwrap_err(), reason);
}
