//! Targets for the description of a cluster, and for the setup file of a node.

use conclave_pki::domain::DomainId;
use conclave_setup::{
    Description, SetupFile, differing_settings, haproxy_config, node_config, prometheus_config,
    read_domain_id, with_domain_id,
};

use crate::Target;

pub(super) const CLUSTER_DESCRIPTION: Target = Target {
    name: "cluster_description",
    run: description,
    valid: descriptions,
    smoke_cases: 2_000,
};

pub(super) const SETUP_FILE: Target =
    Target { name: "setup_file", run: setup_file, valid: setup_files, smoke_cases: 3_000 };

const DOMAIN_ID: DomainId = DomainId([7; 16]);

const DESCRIPTION: &str = r#"
cluster = "example"
domain_name = "eu"
account = "123456789012"
operator = "alice"
clients = { app = ["key-user"] }
regions = ["paris", "frankfurt"]
survive = "standby"
balancer = { name = "kms.example.test", addresses = ["192.0.2.9"] }
seal = { type = "pkcs11", pkcs11 = { module = "/m.so", token_label = "{node}", pin_file = "pin" } }
settings.audit.files = [{ name = "files", dir = "/var/log/{node}" }]
ports.sigv4 = 7443
issuing_ca = { node_lifetime = "90d", people = ["alice", "app"], tokens = ["machines"] }
accounts.pay = { id = "222222222222", operators = ["pay.ada", "pay.ben"] }
issuers.ci = { url = "https://ci.test", audience = "kms", keys = "k", trusts = "two-person", subject_prefix = "{account}:" }
nodes = [
  { name = "n1", address = "2001:db8::1", region = "paris", ports.api = 443 },
  { name = "n2", address = "n2.example.test", region = "frankfurt", seal.pkcs11.iv = "token" },
]
"#;

/// The server's parser may refuse a generated configuration, but must not panic.
fn description(input: &[u8]) -> bool {
    let Ok(description) = Description::parse(input) else { return false };
    for node in &description.nodes {
        assert!(conclave_server::fuzzing::host_port(&node.address.with_port(node.ports.peer)));
        conclave_server::fuzzing::config(&node_config(&description, node));
    }
    let lines = |text: &str, word| text.lines().filter(|line| line.contains(word)).count();
    assert_eq!(lines(&prometheus_config(&description), "- targets: "), 1);
    if let Some(balancer) = &description.balancer {
        let servers = lines(&haproxy_config(&description, balancer), "  server ");
        assert!((1..=2).contains(&servers.div_ceil(description.nodes.len())));
    }
    true
}

fn descriptions() -> Vec<Vec<u8>> {
    vec![include_bytes!("../../../../../docs/cluster.toml").to_vec(), DESCRIPTION.into()]
}

/// The checksum stops nearly every mutation, so the input also serves as the installed
/// configuration, and as the contents of a new file.
fn setup_file(input: &[u8]) -> bool {
    if let Ok(config) = std::str::from_utf8(input) {
        if let Ok(edited) = with_domain_id(config, DOMAIN_ID) {
            assert_eq!(read_domain_id(&edited), Ok(Some(DOMAIN_ID)));
            let changed = differing_settings(config, &edited).unwrap_or_default();
            assert!(changed.iter().all(|key| key.starts_with("domain")), "{changed:?}");
        }
        let file = with_config(config.to_owned());
        if let Ok(text) = file.to_text() {
            assert_eq!(SetupFile::parse(text.as_bytes()), Ok(file));
        }
    }
    SetupFile::parse(input).is_ok()
}

fn setup_files() -> Vec<Vec<u8>> {
    let description = Description::parse(DESCRIPTION.as_bytes()).expect("the seed is valid");
    let file = with_config(node_config(&description, &description.nodes[0]));
    let text = file.to_text().expect("the seed has no secret");
    vec![format!("\u{feff}{}", text.replace('\n', "\r\n")).into(), text.into()]
}

fn with_config(config: String) -> SetupFile {
    SetupFile {
        node: "n1".parse().expect("a valid name"),
        config,
        certificate: include_str!("../../certificates/n1.pem").to_owned(),
        ca: include_str!("../../certificates/ca.pem").to_owned(),
    }
}
