//! After a restore, clients fall back on the pair from before their last renewal.

use std::fs;
use std::os::unix::net::UnixStream;
use std::process::Stdio;

use conclave_backup::{Location, Repository};
use conclave_history::open_backup;
use conclave_proto::CertificateState;
use conclave_server::recovery::{RecoveryInput, read_inventory, read_saved_keys};
use serde_json::{Value, json};
use tokio::runtime::Runtime;
use zeroize::Zeroizing;

use super::long_commands::{Process, ask_agent};
use super::{assert_fails, command_as, enable_ca, path, serial_in, succeed};
use crate::harness::observer::{doctor, problems};
use crate::harness::{Cluster, LONG, json, run, status_by, wait_for};
use crate::operations::restore::restore_into;

#[test]
fn clients_that_renewed_after_the_backup_recover_without_an_operator() {
    let mut cluster = Cluster::start(1);
    enable_ca(&cluster, "1d");
    let dirs = ["command", "timer", "watch", "agent", "passive", "leaked"];
    for dir in dirs {
        succeed(&cluster, &format!("pki issue client key-user --dir pki --days 7 --out {dir}"));
    }
    let client =
        |cluster: &Cluster, dir: &str, line| command_as(cluster, &format!("{dir}/key-user"), line);
    let serial = |cluster: &Cluster, dir: &str| serial_in(cluster, &format!("{dir}/key-user.pem"));
    // This client's previous pair is from the issuing CA too.
    json(&mut client(&cluster, "command", "certificate renew")).unwrap();
    succeed(&cluster, "principal create gone --role key-user");
    succeed(&cluster, "pki issue client gone --dir pki --days 7");
    json(&mut command_as(&cluster, "pki/gone", "random --bytes 1")).unwrap();
    succeed(&cluster, "principal remove gone");
    let made = succeed(&cluster, "backup create --to backups");
    // A restore locks no removed principal out.
    assert_eq!(
        states_in_backup(&cluster, &made, "gone"),
        [CertificateState::PrincipalRemoved.as_str()]
    );
    for dir in dirs {
        json(&mut client(&cluster, dir, "certificate renew")).unwrap();
    }
    for _ in 0..2 {
        json(&mut client(&cluster, "pki", "certificate renew")).unwrap();
    }
    let [command, _, watch, agent, passive, leaked] = dirs.map(|dir| serial(&cluster, dir));

    succeed(&cluster, "audit export --out history.jsonl");
    let line = "backup restore backups --dry-run --history history.jsonl";
    let report = json(cluster.command(line, &[1, 2, 3]).current_dir(cluster.dir.path())).unwrap();
    let token = "conclave certificate token key-user --replace";
    let listed = json!([{ "name": "key-user", "cause": "renewed-twice", "command": token }]);
    assert_eq!(report["undone"]["locked_out"], listed);
    let mut text = cluster.cli();
    text.args(["backup", "restore", "--dry-run"]).arg(path(&cluster, "backups"));
    for number in 1..=3 {
        text.arg("--share-file").arg(cluster.share_file(number));
    }
    let text = String::from_utf8(text.output().unwrap().stdout).unwrap();
    assert!(text.contains("The first of these certificates expires at"), "{text}");

    cluster.add_spare_node("n2");
    cluster.kill("n1");
    let backups = path(&cluster, "backups");
    restore_into(&mut cluster, "n2", &backups, &made);
    succeed(&cluster, &format!("certificate revoke {leaked} --principal key-user --unseen"));
    let start =
        |dir, line| Process(client(&cluster, dir, line).stdout(Stdio::null()).spawn().unwrap());
    let _running = [
        start("watch", "certificate renew --watch"),
        start("agent", "agent --socket agent.sock"),
        start("passive", "agent --socket passive.sock --renew never"),
    ];

    json(&mut client(&cluster, "command", "access-key list")).unwrap();
    assert_ne!(serial(&cluster, "command"), command);
    let renewal = json(&mut client(&cluster, "timer", "certificate renew --if-due")).unwrap();
    assert_eq!(renewal["renewed"], true);
    for socket in ["agent.sock", "passive.sock"] {
        let stream = wait_for(socket, LONG, || UnixStream::connect(path(&cluster, socket)).ok());
        let response = ask_agent(stream);
        assert!(response.starts_with("HTTP/1.1 200 "), "{socket}: {response}");
    }
    for (dir, lost) in [("watch", watch), ("agent", agent)] {
        wait_for(dir, LONG, || (serial(&cluster, dir) != lost).then_some(()));
    }
    assert_eq!(serial(&cluster, "passive"), passive);

    // The files hold a recorded pair again.
    fs::remove_file(path(&cluster, "command/key-user.key.previous")).unwrap();
    json(&mut client(&cluster, "command", "access-key list")).unwrap();

    assert_fails(client(&cluster, "pki", "access-key list"), 1, "has no record");
    assert_fails(client(&cluster, "leaked", "certificate renew"), 1, "is revoked");
    let previous = "leaked/key-user.key.previous";
    let mut attacker = client(&cluster, "leaked", "access-key list");
    attacker.env("CONCLAVE_CLIENT_CERT", previous).env("CONCLAVE_CLIENT_KEY", previous);
    assert_fails(attacker, 1, "is revoked");
}

#[test]
fn an_operator_opens_a_restored_node_that_has_missed_the_last_renewal() {
    let mut cluster = Cluster::start(1);
    enable_ca(&cluster, "1d");
    // Both pairs of the operator will be from the issuing CA.
    json(&mut command_as(&cluster, "pki/operator", "certificate renew")).unwrap();
    succeed(&cluster, "backup create --to backups");
    json(&mut command_as(&cluster, "pki/operator", "certificate renew")).unwrap();
    let read_files = |cluster: &Cluster| {
        ["pem", "key", "key.previous"]
            .map(|ending| fs::read(path(cluster, &format!("pki/operator.{ending}"))).unwrap())
    };
    let before = read_files(&cluster);

    cluster.add_spare_node("n2");
    cluster.kill("n1");
    cluster.kill("n2");
    let mut restore = cluster.command("backup restore --yes", &[1, 2, 3]);
    run(restore.arg(path(&cluster, "backups")).arg("--config").arg(&cluster.node("n2").config));
    cluster.restart("n2");
    cluster.set_endpoints(&["n2"]);
    let status = wait_for("the status", LONG, || status_by(&mut cluster.cli_as("operator")));
    assert_eq!(status["nodes"][0]["state"], "sealed");
    assert!(problems(&doctor(cluster.cli_as("operator"), &[]).1).contains("report-unproven"));
    assert!(read_files(&cluster) == before);

    let mut finish = cluster.cli_as("operator");
    finish.args(["recover", "finish"]);
    for number in 1..=3 {
        finish.arg("--share-file").arg(cluster.share_file(number));
    }
    run(&mut finish);
    assert!(read_files(&cluster) == before);
    json(&mut command_as(&cluster, "pki/operator", "principal list")).unwrap();
    assert!(read_files(&cluster) != before, "an open node lets the client renew");
}

/// The states of a client's certificates, as a restore reads them from the backup `made`.
fn states_in_backup(cluster: &Cluster, made: &Value, name: &str) -> Vec<String> {
    let location = Location::Folder(cluster.dir.path().join("backups"));
    let repository = Repository::open(&location).unwrap();
    let shares = [1, 2, 3]
        .map(|number| Zeroizing::new(fs::read_to_string(cluster.share_file(number)).unwrap()));
    let inventory = Runtime::new().unwrap().block_on(async {
        let signed = repository.manifest(made["id"].as_str().unwrap()).await.unwrap();
        let manifest = signed.unauthenticated();
        let backup = repository.download(manifest).await.unwrap();
        let keyring = open_backup(&signed, &backup.keys, &shares).unwrap();
        let source =
            RecoveryInput::Snapshot { file: backup.snapshot(), audit: backup.audit_dir().into() };
        let saved = read_saved_keys(&source, &[], &shares, &Default::default()).await.unwrap();
        read_inventory(&backup, &keyring, &saved).await.unwrap()
    });
    inventory.into_iter().filter(|it| it.name == name).map(|it| it.state).collect()
}
