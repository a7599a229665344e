//! A cluster with DNS names, and the system's resolver with a silent first name server.

use std::fs;
use std::net::UdpSocket;
use std::process::Command;

use crate::harness::faults::name_server::{NameServer, Replies, named};
use crate::harness::faults::namespaces::enter_namespaces;
use crate::harness::faults::{self, tool};
use crate::harness::observer::{doctor, problems};
use crate::harness::{LONG, conclave, json, run, spare_node, wait_for};
use crate::membership::empty_nodes::{EmptyNodes, succeeded};

const THREE: [&str; 3] = ["n1", "n2", "n3"];
const SILENT_SERVER: &str = "127.0.0.53";
const WORKING_SERVER: &str = "127.0.0.54";

/// Restarts a node with its DNS name in its certificate and in its configuration.
fn give_name(nodes: &mut EmptyNodes, id: &str) {
    nodes.kill(id);
    let dir = nodes.dir.path().join(id);
    for suffix in ["pem", "key"] {
        fs::remove_file(dir.join(format!("{id}.{suffix}"))).unwrap();
    }
    let mut issue = conclave();
    issue.args(["pki", "issue", "node", id, "--region", "local", "--days", "1"]);
    issue.args(["--host", "127.0.0.1", "--host", &named(id, "127.0.0.1")]);
    run(issue.arg("--dir").arg(nodes.dir.path().join("pki")).arg("--out").arg(&dir));
    let node = nodes.node(id);
    let section = format!("[peer]\nadvertise = {:?}\n", named(id, &node.peer));
    let settings = fs::read_to_string(&node.config).unwrap();
    fs::write(&node.config, settings.replace("[peer]\n", &section)).unwrap();
    nodes.run(id);
}

fn cli_by_name(nodes: &EmptyNodes, ids: &[&str]) -> Command {
    let endpoints: Vec<_> = ids.iter().map(|id| named(id, &nodes.node(id).api)).collect();
    let mut command = nodes.cli_at("n1");
    command.env("CONCLAVE_ENDPOINTS", endpoints.join(",")).args(["--output", "json"]);
    command
}

/// The command that checks a further node, whose seal is a missing key in the cluster of `nodes`.
fn check_of_seal(nodes: &EmptyNodes, domain: &str) -> Command {
    let node = spare_node(&nodes.dir.path().join("pki"), &nodes.dir.path().join("n4"), "n4");
    let files = nodes.files();
    let settings = format!(
        "domain_id = \"{}\"\n{}\n[seal]\ntype = \"kms\"\n[seal.kms]\nprovider = \"conclave\"\n\
         key_arn = \"arn:aws:kms:local:000000000000:key/{}\"\nendpoints = [\"https://{}\"]\n\
         domain_id = {domain:?}\nca = {:?}\ncert = {:?}\nkey = {:?}\n",
        "0".repeat(32),
        fs::read_to_string(&node.config).unwrap(),
        uuid::Uuid::new_v4(),
        named("n1", &nodes.node("n1").api),
        files.ca,
        files.cert,
        files.key,
    );
    fs::write(&node.config, settings).unwrap();
    let mut check = conclave();
    check.args(["--output", "json", "server", "--check", "--config"]).arg(&node.config);
    check
}

#[test]
#[ignore = "long: waits"]
fn a_silent_name_server_only_slows_and_a_lost_name_is_reported() {
    if !faults::ready() || !enter_namespaces() {
        return;
    }
    let _silent = UdpSocket::bind((SILENT_SERVER, 53)).unwrap();
    let working = NameServer::start(WORKING_SERVER);
    let mut nodes = EmptyNodes::start(&THREE);
    let resolv_conf = nodes.dir.path().join("resolv.conf");
    fs::write(&resolv_conf, format!("nameserver {SILENT_SERVER}\nnameserver {WORKING_SERVER}\n"))
        .unwrap();
    tool("mount", &["--bind", resolv_conf.to_str().unwrap(), "/etc/resolv.conf"]);
    THREE.iter().for_each(|id| give_name(&mut nodes, id));

    // Every lookup takes 5 s.
    let shares = nodes.dir.path().join("shares");
    let mut init = cli_by_name(&nodes, &["n1"]);
    init.args(["--timeout", "60", "operator", "init", "--shares", "2-of-3"]);
    for id in THREE {
        init.args(["--member", &format!("{id}={}", named(id, &nodes.node(id).peer))]);
    }
    let initialized = succeeded(&init.arg("--shares-out").arg(&shares).output().unwrap());
    let domain = initialized["domain_id"].as_str().unwrap();
    nodes.wait_open(&THREE);

    nodes.restart("n3");
    let mut unseal = cli_by_name(&nodes, &["n3"]);
    unseal.args(["operator", "unseal"]);
    for number in [1, 2] {
        unseal.arg("--share-file").arg(shares.join(format!("operator-share-{number}")));
    }
    run(&mut unseal);
    nodes.wait_open(&THREE);
    run(cli_by_name(&nodes, &THREE).args(["--domain-id", domain, "status"]));

    // A refusal shows that the seal has reached its domain.
    let mut check = check_of_seal(&nodes, domain);
    let warnings = json(&mut check).unwrap()["warnings"].to_string();
    assert!(warnings.contains("the sealing domain refused Encrypt"), "{warnings}");

    let error = json(cli_by_name(&nodes, &THREE).args(["--timeout", "2", "principal", "list"]));
    let error = error.unwrap_err();
    assert!(error.contains("Unreachable") && error.contains("the DNS lookup of n1"), "{error}");

    // The names disappear. A status opens new connections, with the kept addresses.
    fs::write(&resolv_conf, format!("nameserver {WORKING_SERVER}\n")).unwrap();
    working.set(Replies::NoSuchName);
    let list_problems = || problems(&doctor(nodes.cli_at("n1"), &[]).1);
    wait_for("the finding of a reachable member", LONG, || {
        list_problems().take("name-unresolved n2 n3.example.test")
    });
    let status = nodes.status("n1").unwrap();
    assert!(status["nodes"].as_array().unwrap().iter().all(|it| it["state"] == "open"), "{status}");
    let warnings = json(&mut check).unwrap()["warnings"].to_string();
    assert!(warnings.contains("DNS gives no address for n1.example.test"), "{warnings}");

    working.set(Replies::Loopback);
    wait_for("the findings to end", LONG, || {
        list_problems().iter().all(|it| !it.starts_with("name-unresolved")).then_some(())
    });
}
