//! Three real nodes from generated files, as in `docs/guides/start-by-hand.md`.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::{Child, Stdio};

use serde_json::Value;

use super::site::{Site, install, on};
use crate::harness::{LONG, json, wait_for};

const NODES: [&str; 3] = ["n1", "n2", "n3"];

/// Ends its process, also after a failed assertion.
pub(super) struct Server(pub(super) Child);

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The HTTP status of `GET /ready`.
fn readiness(probe: &str) -> Option<u16> {
    let mut stream = TcpStream::connect(probe).ok()?;
    stream.set_read_timeout(Some(LONG)).ok()?;
    stream.write_all(b"GET /ready HTTP/1.1\r\nHost: node\r\nConnection: close\r\n\r\n").ok()?;
    let mut start = [0; 12];
    stream.read_exact(&mut start).ok()?;
    std::str::from_utf8(&start[9..]).ok()?.parse().ok()
}

#[test]
fn a_described_cluster_encrypts_and_has_probes_and_backups_without_a_restart() {
    let site = Site::new(&NODES);
    site.describe("regions = ['paris']\nsurvive = 'zone'");
    site.ok("cluster configure --new-ca");
    let _servers = NODES.map(|node| {
        assert!(!site.ok(&install(node)).contains("warning"));
        let mut command = site.command(&format!("server --config {node}/etc/conclave.toml"));
        Server(command.stdout(Stdio::null()).spawn().unwrap())
    });
    let mut start_codes = String::new();
    for (node, probe) in NODES.iter().zip(&site.probes) {
        assert_eq!(wait_for("the health port", LONG, || readiness(probe)), 503);
        let file = site.path(&format!("{node}/run/start-code"));
        start_codes += &wait_for("the start code", LONG, || std::fs::read_to_string(&file).ok());
    }
    site.write("start-codes", &start_codes);

    let init = "operator init --in . --shares-out shares";
    let as_client = |name| format!("--client-cert pki/{name}.pem --client-key pki/{name}.key");
    site.fails(&format!("{init} --shares 3-of-5"), 2, "cannot be used with");
    site.fails(&format!("{init} {}", as_client("bob")), 2, "operator is alice");
    let result = |line: &str| json(&mut site.command(&format!("{line} --output json")));
    let created = result(init).unwrap();
    assert_eq!(created["share_threshold"], 2);
    assert_eq!(created["shares"].as_array().unwrap().len(), 3);
    assert_eq!(created["placement"]["survive"], "zone");
    let id = created["domain_id"].as_str().unwrap();
    assert!(site.read("setup/domain.env").contains(&format!("CONCLAVE_DOMAIN_ID='{id}'")));

    site.edit("cluster.toml", "app = [\"key-user\"]", "app = []");
    assert!(site.ok("cluster configure").contains("warning: clients.app: the edit since"));

    let key = site.ok(&format!("key create --alias alias/a {}", as_client("bob")));
    assert!(key.contains("arn:aws:kms:eu:123456789012:key/"), "{key}");
    site.write("plain", "hello");
    site.ok(&format!("encrypt --key alias/a --in plain --out sealed {}", as_client("app")));
    assert_eq!(site.ok(&format!("decrypt --in sealed {}", as_client("app"))), "hello");
    site.fails(&format!("decrypt --in sealed {}", as_client("bob")), 1, "AccessDenied");

    for (node, probe) in NODES.iter().zip(&site.probes) {
        wait_for("a ready node", LONG, || (readiness(probe)? == 200).then_some(()));
        let is_valid = |list: &Value| list["backups"][0]["signature"] == "valid";
        let list = format!("backup list {node}/backups");
        wait_for("a scheduled backup", LONG, || result(&list).ok().filter(is_valid));
    }

    assert_eq!(result("backup journal status").unwrap()["mode"], "off");

    // A member takes only the id of its own domain, and no other files without --replace.
    site.fails(&on("n1", &format!("set-domain-id {}", "1".repeat(32))), 1, id);
    site.ok(&on("n1", &format!("set-domain-id {id}")));
    assert!(site.ok(&install("n1")).contains("up to date"));
    let before = site.read("n1/etc/conclave.toml");
    site.describe("backup.keep = 3");
    site.ok("cluster configure");
    site.fails(&install("n1"), 1, "(settings: backup.keep)");
    assert_eq!(site.read("n1/etc/conclave.toml"), before);
    site.ok(&format!("{} --replace", install("n1")));
    let after = site.read("n1/etc/conclave.toml");
    assert!(after.contains("keep = 3") && after.contains(id), "{after}");
    assert_eq!(site.read("n1/etc/conclave.toml.previous"), before);
}

#[cfg(feature = "s3")]
#[test]
fn a_description_with_a_bucket_turns_the_key_journal_on() {
    let store = conclave_s3_mock::Store::start();
    let site = Site::new(&["n1"]);
    site.edit("cluster.toml", "../backups", "s3://bucket/eu");
    site.ok("cluster configure --new-ca");
    assert!(
        site.command(&install("n1")).envs(store.variables()).output().unwrap().status.success()
    );
    let mut command = site.command("server --config n1/etc/conclave.toml");
    let _server = Server(command.envs(store.variables()).stdout(Stdio::null()).spawn().unwrap());
    let file = site.path("n1/run/start-code");
    let start_code = wait_for("the start code", LONG, || std::fs::read_to_string(&file).ok());
    site.write("start-codes", &start_code);

    site.ok("operator init --in . --shares-out shares");
    assert!(site.ok("backup journal status").contains("follow"));
    wait_for("the first backup", LONG, || {
        let status = json(&mut site.command("backup journal status --output json")).unwrap();
        (status["all_saved"] == true).then_some(())
    });
    site.ok("key create --client-cert pki/bob.pem --client-key pki/bob.key");
    wait_for("a journal object", LONG, || store.bucket().keys("eu/keys/").pop());
}
