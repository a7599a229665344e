//! Settings, flags and process limits do what they say, or cause a warning.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use serde_json::Value;

use crate::common::CliFixture;
use crate::harness::{Cluster, LONG, binary, conclave, json, run, spare_node, wait_for};

#[test]
fn a_node_under_hostile_limits_serves_and_names_each_problem() {
    let mut cluster = Cluster::start(1);
    let key = json(cluster.cli().args(["--output", "json", "key", "create"])).unwrap();
    let config = cluster.node("n1").config.clone();
    let good = fs::read_to_string(&config).unwrap();
    let ca = config.with_file_name("ca.pem");
    let one_ca = fs::read_to_string(&ca).unwrap();
    cluster.terminate("n1");
    let changed = good.replace("zone = \"n1\"", "zone = \"b\"") + "[log]\nlevel = \"none\"\n";
    fs::write(&config, changed).unwrap();
    fs::write(&ca, format!("{one_ca}  {one_ca}")).unwrap();
    let limits = "--memlock=0 --fsize=1000000000 --nofile=1000";
    restart_under(&mut cluster, limits, "");
    wait_for_findings(
        &cluster,
        &["", "LimitFSIZE", "limits.connections", "log.level", "tls.ca", "zone of the member"],
    );
    assert!(cluster.log_of("n1").contains("setting=\"log.level\""), "the level hides no warning");
    fs::write(&ca, one_ca).unwrap();
    wait_for_findings(
        &cluster,
        &["", "LimitFSIZE", "limits.connections", "log.level", "zone of the member"],
    );

    // A log that cannot be written, and signals of other programs, end no node.
    cluster.terminate("n1");
    fs::write(&config, good).unwrap();
    restart_under(&mut cluster, "--memlock=65536", "2>/dev/full");
    let pid = cluster.pid("n1").to_string();
    run(Command::new("kill").args(["-USR1", &pid]));
    run(cluster.cli().args(["data-key", key["key_id"].as_str().unwrap()]));
}

#[test]
fn a_node_at_the_limit_of_file_sizes_names_the_cause() {
    let fixture = CliFixture::without_node();
    let node = spare_node(&fixture.path("pki"), &fixture.path("n2"), "n2");
    let mut server = Command::new("prlimit");
    server.arg("--fsize=10").arg(binary()).args(["server", "--config"]).arg(&node.config);
    let output = server.output().unwrap();
    let log = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(1) && log.contains("File too large"), "{log}");
}

#[test]
fn the_check_finds_what_a_start_would_refuse_beside_a_running_node() {
    let cluster = Cluster::start(1);
    let node = cluster.node("n1");
    let (good, copy) =
        (fs::read_to_string(&node.config).unwrap(), node.config.with_extension("new"));
    let check = |text: &str, flags: &[&str]| {
        fs::write(&copy, text).unwrap();
        let mut check = conclave();
        check.env_clear().args(["--output", "json", "server", "--check", "--config"]).arg(&copy);
        json(check.args(flags))
    };
    // A member ignores its join token.
    let clean = check(&format!("join_token = 'ca.pem'\n{good}"), &["--strict"]).unwrap();
    assert_eq!(clean["warnings"], Value::Array(Vec::new()));

    let empty = good.replace("\"data\"", "\"empty\"");
    for (text, reason) in [
        (format!("domain = '{}'\n{good}", "0".repeat(32)), "this is domain"),
        (good.replace("\"data\"", "\"ca.pem/data\""), "is not a directory"),
        (good.replace("\"cache\"", "\"ca.pem\""), "cache_dir"),
        (good.replace("\"start-code\"", "\"cache\""), "is a directory"),
        (format!("join_token = 'ca.pem'\n{empty}"), "join_token"),
    ] {
        let error = check(&text, &[]).unwrap_err();
        assert!(error.contains(reason), "{error}");
    }
    let syslog = format!("{good}[[audit.syslog]]\nname = 's'\naddress = '127.0.0.1:1'\n");
    for (text, setting) in [
        (format!("{good}[log]\nlevel = 'inof'"), "log.level"),
        (format!("join_token = 'absent'\n{empty}"), "join_token"),
        (format!("{good}[sigv4]\nlisten = '192.0.2.1:7443'"), "sigv4.listen"),
        (format!("{good}[backup]\nto = 'ca.pem/backups'"), "backup.to"),
        (format!("{good}[backup]\nto = 's3://bucket'"), "backup.to"),
        (format!("{syslog}ca = 'node.key'"), "audit.syslog"),
        (format!("{syslog}ca = 'ca.pem'\ncert = 'ca.pem'\nkey = 'node.key'"), "audit.syslog"),
    ] {
        let checked = check(&text, &[]).unwrap();
        assert_eq!(checked["warnings"][0]["setting"], setting, "{checked}");
        assert!(check(&text, &["--strict"]).unwrap_err().contains(setting));
    }
    assert!(!node.config.with_file_name("empty").exists(), "the check creates nothing");

    let domain = fs::read_dir(node.data_dir.join("domains")).unwrap().next().unwrap().unwrap();
    fs::write(domain.path().join("shares/999"), "damaged").unwrap();
    assert!(check(&good, &[]).unwrap_err().contains("damaged"));
}

#[test]
fn key_material_as_text_is_decoded_on_request_and_otherwise_warned_of() {
    let cluster = Cluster::start(1);
    let cli = |line: &str| {
        let mut command = cluster.cli();
        command.current_dir(cluster.dir.path()).args(line.split(' ')).output().unwrap()
    };
    fs::write(cluster.dir.path().join("raw"), [0x8f; 32]).unwrap();
    fs::write(cluster.dir.path().join("hex"), "8f".repeat(32)).unwrap();
    let import = |alias: &str, flags: &str| {
        cli(&format!(
            "key create --external --alias {alias} --spec HMAC_256 --usage GENERATE_VERIFY_MAC"
        ));
        let imported = cli(&format!("key import {alias} {flags}"));
        assert!(imported.status.success(), "{imported:?}");
        let mac = cli(&format!("key mac {alias} --algorithm HMAC_SHA_256 --in raw")).stdout;
        (mac, String::from_utf8(imported.stderr).unwrap().contains("--encoding hex"))
    };
    let (mac, is_warned) = import("raw", "--in raw");
    assert!(mac.len() == 32 && !is_warned);
    assert_eq!(import("decoded", "--in hex --encoding hex"), (mac.clone(), false));
    let (other_mac, is_warned) = import("text", "--in hex");
    assert!(other_mac != mac && is_warned);

    cli("key create --external --alias aes");
    let refusal = String::from_utf8(cli("key import aes --in hex --encoding raw").stderr).unwrap();
    assert!(refusal.contains("has 64 bytes") && !refusal.contains("--context"), "{refusal}");
    assert_eq!(cli("key delete-material raw --material=").status.code(), Some(2));
}

#[test]
fn a_warning_about_a_flag_leaves_one_json_object_on_standard_error() {
    let fixture = CliFixture::without_node();
    let line = "--output json pki issue node n2 --dir pki --host 0.0.0.0";
    let issue = || {
        let output = fixture.run(&line.split(' ').collect::<Vec<_>>());
        serde_json::from_slice::<Value>(&output.stderr).unwrap()
    };
    assert!(issue()["warnings"][0].as_str().unwrap().starts_with("--host"));
    assert!(issue()["error"].is_object(), "the files exist already");
}

/// Starts and unseals the stopped node with the flags of `prlimit`, and a redirection of the shell.
fn restart_under(cluster: &mut Cluster, limits: &str, redirection: &str) {
    let is_root = rustix::process::geteuid().is_root();
    let drop_capability = if is_root { "setpriv --bounding-set -ipc_lock" } else { "" };
    let (script, program) = (cluster.dir.path().join("limited"), binary());
    let text = format!(
        "#!/bin/sh\n\
         exec prlimit {limits} {drop_capability} {program:?} \"$@\" {redirection}\n"
    );
    fs::write(&script, text).unwrap();
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).unwrap();
    cluster.node_mut("n1").select_binary(script.to_str());
    cluster.restart("n1");
    cluster.unseal("n1");
}

/// Waits until the node has exactly these subjects. Unlocked secrets have the empty subject.
fn wait_for_findings(cluster: &Cluster, subjects: &[&str]) {
    wait_for(&format!("the findings {subjects:?}"), LONG, || {
        let status = cluster.status()?;
        let findings = status["nodes"][0]["findings"].as_array()?.iter();
        let found: BTreeSet<&str> = findings.filter_map(|it| it["subject"].as_str()).collect();
        found.iter().eq(subjects).then_some(())
    });
}
