//! The commands for key stores, on the token of `conclave dev --key-store`.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use conclave_hsm_faults::softhsm::{self, SoftHsm};
use serde_json::json;

use crate::harness::key_store::DevStore;
use crate::harness::shell::{Shell, assert_contains};
use crate::harness::{Cluster, spare_node, wait_for};

const LONG: Duration = Duration::from_secs(60);

fn start(flags: &[&str]) -> Shell {
    Shell::on(Cluster::start_with(1, &[&["--key-store"], flags].concat()), &[])
}

fn pin(shell: &Shell) -> String {
    fs::read_to_string(shell.0.dir.path().join("key-store/pin")).unwrap().trim().to_owned()
}

fn write_private(shell: &Shell, name: &str, content: &str) {
    shell.write(name, content);
    fs::set_permissions(shell.path(name), fs::Permissions::from_mode(0o600)).unwrap();
}

fn section(name: &str) -> String {
    format!("[key_stores.{name}]\nmodule = {:?}\ntoken_label = 'key-store'\n", softhsm::module())
}

#[test]
fn a_disconnect_shows_everywhere_and_connect_takes_a_new_secret() {
    if !softhsm::ready() {
        return;
    }
    let shell = start(&[]);
    shell.text(0, "dev", "encrypt hsm-example --in plain --out sealed");
    shell.write("access/keys.toml", "[keys.ledger]\nhsm = 'main'\nrotation_days = 90\n");
    shell.text(0, "dev", "apply --files access --yes");
    assert_eq!(shell.json(0, "dev", "key describe ledger")["key_store"], "main");

    shell.write("typo/keys.toml", "[keys.other]\nhsm = 'mian'\n");
    let refused = shell.text(1, "dev", "apply --files typo --plan");
    assert_contains(&refused, &["'mian' does not exist"]);
    let refused = shell.text(1, "dev", "hsm disconnect main --delete");
    assert_contains(&refused, &["of which it has 2"]);
    assert_eq!(shell.text(0, "dev", "decrypt --in sealed"), "secret");

    assert_contains(&shell.text(0, "dev", "hsm disconnect main"), &["that you may not disable"]);
    assert_contains(&shell.text(1, "dev", "decrypt --in sealed"), &["conclave hsm connect main"]);
    assert_contains(&shell.text(0, "dev", "key list"), &["KEY STORE", "Unavailable"]);
    assert_eq!(shell.json(0, "dev", "apply --files access --plan")["changes"], json!([]));
    wait_for("doctor to name the store", LONG, || {
        let report = shell.run("dev", "--output json doctor").stdout;
        String::from_utf8(report).unwrap().contains("key-store-disconnected").then_some(())
    });

    write_private(&shell, "wrong", "0000\n");
    let refused = shell.text(1, "dev", "hsm connect main --pin-file wrong");
    assert_contains(&refused, &["has not accepted the PIN", "do not guess"]);
    DevStore::of(&shell.0).create_secret("main.next");
    let connected = shell.json(0, "dev", "hsm connect main --hsm-key next");
    assert_eq!(connected["default_secret"]["label"], "main.next");
    assert_eq!(connected["node_problems"], json!([]));
    let fingerprint = connected["default_secret"]["fingerprint"].as_str().unwrap();
    assert_contains(&shell.text(0, "dev", "hsm connect main --hsm-key next"), &[fingerprint]);
    assert_eq!(shell.text(0, "dev", "decrypt --in sealed"), "secret");

    assert_contains(&shell.text(0, "dev", "key create --hsm main"), &["main.next", fingerprint]);
    let stores = &shell.json(0, "dev", "status")["key_stores"];
    assert_eq!((&stores[0]["state"], &stores[0]["keys"]), (&json!("connected"), &json!(3)));

    let retired = shell.json(0, "dev", "hsm connect main --retire-hsm-key default");
    assert!(!retired.to_string().contains("main.default"), "{retired}");
    assert_eq!(shell.text(0, "dev", "decrypt --in sealed"), "secret");
    shell.text(0, "dev", "report --out report.html");
    let report = fs::read_to_string(shell.path("report.html")).unwrap();
    assert_contains(&report, &["Objects in key stores", fingerprint, "needs the key store main"]);
}

#[test]
fn a_team_connects_lists_and_deletes_its_own_store() {
    if !softhsm::ready() {
        return;
    }
    let sections = tempfile::NamedTempFile::new().unwrap();
    fs::write(&sections, section("cards") + "account = 'pay'\n").unwrap();
    let shell = start(&["--accounts", "pay", "--node-config", sections.path().to_str().unwrap()]);
    DevStore::of(&shell.0).create_secret("cards.default");

    assert_contains(&shell.text(1, "pay.ada", "hsm connect cards"), &["--pin-file FILE"]);
    write_private(&shell, "pin", &format!("\u{feff}{}\r\n", pin(&shell)));
    assert_contains(
        &shell.text(0, "pay.ada", "hsm connect cards --pin-file pin"),
        &["cards.default"],
    );
    let status = shell.text(0, "pay.ada", "status");
    assert_contains(&status, &["DEFAULT SECRET", "cards.default"]);
    assert!(!status.contains("main.default"), "{status}");

    assert_eq!(shell.json(0, "pay.ada", "hsm disconnect cards --delete")["state"], "deleted");
    assert_eq!(shell.json(0, "pay.ada", "status")["key_stores"], json!([]));
}

#[test]
#[ignore = "long: starts three nodes, and measures for a second"]
fn the_store_of_dev_works_beside_hsm_seals_after_a_restart_and_under_bench() {
    if !softhsm::ready() {
        return;
    }
    let mut shell = Shell::on(Cluster::start_with(3, &["--key-store", "--seal", "pkcs11"]), &[]);
    shell.text(0, "dev", "encrypt hsm-example --in plain --out sealed");
    shell.0.kill("n1");
    shell.0.restart("n1");
    shell.0.wait_state("n1", "open");
    let connected = shell.json(0, "dev", "hsm connect main");
    assert_eq!(connected["node_problems"], json!([]));
    let status = shell.json(0, "dev", "status").to_string();
    assert!(!status.contains("key-store-entangled"), "{status}");
    shell.0.set_endpoints(&["n1"]);
    assert_eq!(shell.text(0, "dev", "decrypt --in sealed"), "secret");
    shell.text(0, "dev", "bench --key hsm-example --op decrypt --clients 2 --seconds 1");
}

#[test]
#[ignore = "long: adds a node"]
fn a_new_node_without_the_secret_gets_a_warning_and_clients_pass_it_over() {
    if !softhsm::ready() {
        return;
    }
    let mut shell = start(&["--seal", "file"]);
    let dir = shell.0.dir.path().join("n2");
    let mut node = spare_node(&shell.0.pki(), &dir, "n2");
    let empty = SoftHsm::create(&dir);
    empty.add_token("key-store", &pin(&shell));
    node.env.insert("SOFTHSM2_CONF".to_owned(), empty.configuration().display().to_string());
    let config = fs::read_to_string(&node.config).unwrap();
    fs::write(&node.config, config + "\n[seal]\ntype = 'file'\n" + &section("main")).unwrap();
    shell.0.nodes.push(node);
    shell.0.write_key_file("n2");
    shell.0.restart("n2");

    let added = shell.0.add_command(&["n2"]).output().unwrap();
    let warnings = String::from_utf8(added.stderr).unwrap();
    assert!(added.status.success(), "{warnings}");
    assert_contains(&warnings, &["n2 lacks the object main.default"]);
    let report = String::from_utf8(shell.run("dev", "--output json doctor").stdout).unwrap();
    assert_contains(&report, &["key-store-object-unusable", "after the loss of n1"]);

    shell.0.set_endpoints(&["n2", "n1"]);
    shell.text(0, "dev", "encrypt hsm-example --in plain --out sealed");
    shell.0.set_endpoints(&["n2"]);
    assert_contains(&shell.text(3, "dev", "decrypt --in sealed"), &["other keys still work"]);
    shell.text(0, "dev", "key create --alias ordinary");
    shell.text(0, "dev", "encrypt ordinary --in plain --out other");
}
