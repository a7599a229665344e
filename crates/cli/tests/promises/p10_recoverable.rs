//! Promotion and failback between two sites, the client hold, and the regions of a recovery.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::harness::files::read_tree;
use crate::harness::keys::key;
use crate::harness::regions::start;
use crate::harness::tls::{Ca, Certificate, Metrics, handshake, tls};
use crate::harness::traffic::{SEGMENT_ENTRIES, Traffic, add_large_entries, encrypt_often};
use crate::harness::{Cluster, LONG, json, run, wait_for};

/// A command with JSON output and three operator shares.
fn with_shares(cluster: &Cluster, line: &str) -> Command {
    let mut command = cluster.cli();
    command.args(["--timeout", "60", "--output", "json"]).args(line.split_whitespace());
    for number in 1..=3 {
        command.arg("--share-file").arg(cluster.share_file(number));
    }
    command
}

fn promote(cluster: &Cluster, id: &str, flags: &str) -> Result<Value, String> {
    let line = format!("standby promote {flags}");
    json(with_shares(cluster, &line).arg("--config").arg(&cluster.node(id).config))
}

/// Starts the stopped node `id`, and runs `recover finish` there.
fn finish(cluster: &mut Cluster, id: &str) -> Result<Value, String> {
    cluster.restart(id);
    cluster.set_endpoints(&[id]);
    wait_for("an answer about the shares", LONG, || {
        let answer = json(&mut with_shares(cluster, "recover finish"));
        let is_early =
            |error: &String| error.contains("not known here") || error.contains("Throttling");
        (!answer.as_ref().is_err_and(is_early)).then_some(answer)
    })
}

#[track_caller]
fn assert_refused(result: Result<Value, String>, cause: &str) {
    let error = result.unwrap_err();
    assert!(error.contains(cause), "{error}");
}

fn create_key(cluster: &Cluster) -> String {
    key(cluster, &["create"]).unwrap()["key_id"].as_str().unwrap().to_owned()
}

fn audit_entries(cluster: &Cluster, action: &str) -> Vec<Value> {
    let list = ["--output", "json", "audit", "list", "--action", action];
    json(cluster.cli().args(list)).unwrap()["entries"].as_array().unwrap().clone()
}

/// Asserts the region and a parameter of the entry that made the node the only member.
#[track_caller]
fn assert_recovery_entry(cluster: &Cluster, region: &str, parameter: (&str, &str)) {
    let has = |entry: &Value, (name, value): (&str, &str)| {
        let mut parameters = entry["parameters"].as_array().unwrap().iter();
        parameters.any(|it| it["name"] == name && it["value"] == value)
    };
    let mut entries = audit_entries(cluster, "RecoverDomain").into_iter();
    let entry = entries.find(|entry| has(entry, ("step", "commit"))).unwrap();
    assert!(entry["region"] == region && has(&entry, parameter), "{entry}");
}

/// The kinds of the gaps in the residency report on `key`.
fn residency_gaps(cluster: &Cluster, key: &str) -> Vec<Value> {
    let args = ["--output", "json", "residency", "report", key];
    let output = cluster.cli_as("auditor").args(args).output().unwrap();
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    let gaps = report["domains"][0]["gaps"].as_array().unwrap();
    gaps.iter().map(|gap| gap["kind"].clone()).collect()
}

/// Calls GenerateRandom of the AWS API as a key user, and returns the HTTP response.
fn call_aws_api(cluster: &Cluster, id: &str) -> String {
    let request = "POST / HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\
        x-amz-target: TrentService.GenerateRandom\r\ncontent-length: 19\r\n\r\n{\"NumberOfBytes\":8}";
    let (own, ca) = (Certificate::load(&cluster.pki(), "key-user"), Ca::of(&cluster.pki()));
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let stream = TcpStream::connect(&cluster.node(id).api).await.unwrap();
        let mut stream = handshake(stream, tls(Some(&own), &ca, b"http/1.1")).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        response
    })
}

/// Moves the data directory of a stopped node away, and returns the new path.
fn take_disk(cluster: &Cluster, id: &str) -> PathBuf {
    let old = cluster.dir.path().join(format!("old-{id}"));
    fs::rename(&cluster.node(id).data_dir, &old).unwrap();
    old
}

/// Gives the stopped node `id` a certificate of `region`, or without a region.
fn reissue(cluster: &Cluster, id: &str, region: Option<&str>) {
    let out = tempfile::tempdir().unwrap();
    let mut issue = cluster.cli();
    issue.args(["pki", "issue", "node", id, "--host", "127.0.0.1", "--days", "1"]);
    issue.args(region.iter().flat_map(|region| ["--region", region]));
    run(issue.arg("--dir").arg(cluster.pki()).arg("--out").arg(out.path()));
    let tls = conclave_server::Config::load(&cluster.node(id).config).unwrap().tls;
    fs::copy(out.path().join(format!("{id}.pem")), tls.cert).unwrap();
    fs::copy(out.path().join(format!("{id}.key")), tls.key).unwrap();
}

#[test]
fn a_standby_is_promoted_with_a_hold_and_the_lost_region_returns() {
    let mut cluster = start("a,a,b", "standby", &["--home", "a", "--snapshot-entries", "10"]);
    let kept = create_key(&cluster);
    cluster.wait_same_head(&["n1", "n2", "n3"]);
    assert_refused(promote(&cluster, "n3", ""), "in use by another process");
    // The standby misses two changes.
    cluster.kill("n3");
    cluster.set_endpoints(&["n1", "n2"]);
    let lost = create_key(&cluster);
    key(&cluster, &["disable", &kept]).unwrap();
    cluster.wait_same_head(&["n1", "n2"]);
    cluster.kill("n1");
    cluster.kill("n2");

    let data_dir = cluster.node("n3").data_dir.clone();
    let mut domains = read_tree(&data_dir.join("domains"));
    // The old files lose only their disk reserve.
    domains.retain(|path, _| path.file_stem().is_none_or(|name| name != "reserve"));
    assert_refused(promote(&cluster, "n3", "--switched-off n9"), "n9 is no member");
    assert_refused(promote(&cluster, "n3", "--switched-off n1"), "--switched-off n1,n2");
    let promoted = promote(&cluster, "n3", "--switched-off n1,n2 --hold-clients").unwrap();
    assert_eq!(promoted["may_lose_writes"], true, "{promoted}");
    let old_files = Path::new(promoted["old_files"].as_str().unwrap());
    assert!(read_tree(&old_files.join("domains")).into_values().eq(domains.into_values()));
    assert_eq!(finish(&mut cluster, "n3").unwrap()["clients_held"], true);

    // The hold refuses a key user on both APIs, and `status` and `doctor` say why.
    let as_user = |line: &str| {
        let mut command = cluster.cli_as("key-user");
        json(command.args(["--timeout", "3", "--output", "json"]).args(line.split(' ')))
    };
    assert_refused(as_user("key list"), "Clients are held");
    let response = call_aws_api(&cluster, "n3");
    assert!(response.starts_with("HTTP/1.1 503"), "{response}");
    assert!(response.contains("KeyUnavailableException"), "{response}");
    assert_eq!(audit_entries(&cluster, "GenerateRandom")[0]["outcome"], "refused");
    assert!(cluster.status().unwrap()["clients_held_since"].is_string());
    wait_for("doctor to name the hold", LONG, || {
        let output = cluster.cli().arg("doctor").output().unwrap();
        String::from_utf8_lossy(&output.stdout).contains("recover admit-clients").then_some(())
    });
    assert_recovery_entry(&cluster, "b", ("holdClients", "true"));

    let old_disk = take_disk(&cluster, "n1");
    let before = read_tree(&old_disk);
    let list = |disk: &Path, flags: &str| {
        let line = format!("standby lost-changes {flags}");
        json(with_shares(&cluster, &line).arg("--data-dir").arg(disk)).unwrap()
    };
    let listed = list(&old_disk, "");
    let changes = listed["changes"].as_array().unwrap();
    let actions: Vec<_> = changes.iter().map(|change| &change["action"]).collect();
    assert_eq!(actions, ["CreateKey", "DisableKey"], "{listed}");
    assert!(changes[0]["details"].as_str().unwrap().contains(&lost), "{listed}");
    assert_eq!((&listed["exact"], &listed["complete"]), (&true.into(), &true.into()));
    let offline = format!("--after-index {}", promoted["recovered_from"]["last_index"]);
    assert_eq!(list(&old_disk, &offline)["changes"], listed["changes"]);
    assert_eq!(list(old_files, "")["lost_audit_entries"], 0);
    assert!(read_tree(&old_disk) == before, "the old disk was changed");

    let admit = ["--output", "json", "recover", "admit-clients"];
    assert_eq!(json(cluster.cli().args(admit)).unwrap()["was_held"], true);
    assert!(call_aws_api(&cluster, "n3").starts_with("HTTP/1.1 200"));
    assert_eq!(json(cluster.cli().args(admit)).unwrap()["was_held"], false);
    assert_eq!(audit_entries(&cluster, "AdmitClients").len(), 2);
    assert_eq!(residency_gaps(&cluster, &kept), ["recovery"]);

    // Failback.
    take_disk(&cluster, "n2");
    cluster.restart("n1");
    cluster.restart("n2");
    let traffic = Traffic::start(&cluster, &kept, &["n3"], 4);
    traffic.wait_for_more(10);
    run(&mut cluster.add_command(&["n1", "n2"]));
    traffic.add_endpoints(&cluster, &["n1", "n2"]);
    traffic.wait_for_more(30);
    assert_eq!(traffic.stop().failures, Vec::<String>::new());
    cluster.wait_same_head(&["n1", "n2", "n3"]);
    let verified = json(cluster.cli().args(["--output", "json", "audit", "verify"])).unwrap();
    assert_eq!(verified["voters_agreeing"], 3, "{verified}");
}

#[test]
#[ignore = "long: waits"]
fn of_two_standbys_only_the_newer_is_promoted_and_loses_nothing() {
    let mut cluster = start("a,a,b,b", "standby", &["--home", "a"]);
    cluster.kill("n3");
    assert_refused(promote(&cluster, "n3", ""), "has a quorum");
    cluster.set_endpoints(&["n1", "n2", "n4"]);
    let acknowledged = create_key(&cluster);
    cluster.kill("n1");
    cluster.kill("n2");
    assert_refused(promote(&cluster, "n3", ""), "n4 has a newer log");

    // A restart fences n3 at once. Until n3 has the root key, n3 counts as silent.
    cluster.kill("n4");
    cluster.restart("n3");
    assert_refused(promote(&cluster, "n4", ""), "--switched-off n1,n2,n3");
    cluster.set_endpoints(&["n3"]);
    json(&mut with_shares(&cluster, "operator recover")).unwrap();
    let first = promote(&cluster, "n4", "").unwrap();
    assert_eq!(first["verdict"], "lossless-unless-promoted", "{first}");
    assert_eq!(first["members"][2]["state"], "fenced", "{first}");
    // A repeated promotion starts from the same old files.
    let second = promote(&cluster, "n4", "").unwrap();
    assert_eq!(second["recovered_from"], first["recovered_from"]);
    assert_eq!(second["old_files"], first["old_files"]);
    assert_eq!(finish(&mut cluster, "n4").unwrap()["clients_held"], false);
    key(&cluster, &["describe", &acknowledged]).unwrap();
    assert_eq!(residency_gaps(&cluster, &acknowledged), [""; 0]);

    cluster.kill("n3");
    assert_refused(promote(&cluster, "n3", "--switched-off n1,n2,n4"), "n4 is already promoted");
    cluster.kill("n4");
    assert_refused(promote(&cluster, "n4", ""), "only member");
}

#[test]
fn a_node_outside_the_allowed_regions_recovers_only_with_add_region() {
    let mut cluster = start("a,b,b", "standby", &[]);
    let created = create_key(&cluster);
    let rules = cluster.dir.path().join("rules");
    fs::create_dir(&rules).unwrap();
    let rule = "[residency.border]\nregions = ['a', 'b', 'c']\ntag = { data = 'eu' }\n";
    fs::write(rules.join("rules.toml"), rule).unwrap();
    run(cluster.cli().args(["apply", "--yes", "-f"]).arg(&rules));
    let backups = cluster.dir.path().join("backups");
    run(cluster.cli().args(["backup", "create", "--to"]).arg(&backups));
    cluster.wait_same_head(&["n1", "n2", "n3"]);
    cluster.kill("n1");
    cluster.kill("n2");
    cluster.kill("n3");
    let old_disk = take_disk(&cluster, "n1");
    let (config, data_dir) =
        (cluster.node("n1").config.clone(), cluster.node("n1").data_dir.clone());
    let offline = |cluster: &Cluster, line: String| {
        json(with_shares(cluster, &line).arg("--yes").arg("--config").arg(&config))
    };
    let begin = format!("recover begin --data-dir {}", old_disk.display());
    let restore = format!("backup restore {}", backups.display());
    for (region, cause) in [(None, "has no region"), (Some("c"), "has the region c")] {
        reissue(&cluster, "n1", region);
        reissue(&cluster, "n2", region);
        for line in [&begin, &restore] {
            assert_refused(offline(&cluster, line.clone()), cause);
            assert_refused(
                offline(&cluster, format!("{line} --add-region d")),
                "not have the region d",
            );
        }
        assert!(!data_dir.exists());
        assert_refused(promote(&cluster, "n2", ""), cause);
    }
    // `operator recover` at a member with a reissued certificate.
    assert_refused(finish(&mut cluster, "n2"), "has the region c");
    assert_eq!(cluster.own_status("n2").unwrap()["state"], "sealed");
    cluster.kill("n2");

    // The operators cannot add a region beyond a residency rule.
    reissue(&cluster, "n1", Some("d"));
    for line in [&begin, &restore] {
        assert_refused(offline(&cluster, format!("{line} --add-region d")), "rule border");
    }
    assert!(!data_dir.join("domains").exists());

    // `finish` checks again, because the certificate can change after `begin`.
    reissue(&cluster, "n1", Some("a"));
    offline(&cluster, begin).unwrap();
    reissue(&cluster, "n1", Some("c"));
    assert_refused(finish(&mut cluster, "n1"), "has the region c");
    assert_eq!(cluster.own_status("n1").unwrap()["state"], "sealed");
    cluster.kill("n1");
    fs::remove_dir_all(&data_dir).unwrap();

    let restored = offline(&cluster, format!("{restore} --add-region c")).unwrap();
    assert_eq!(restored["added_region"], "c");
    finish(&mut cluster, "n1").unwrap();
    key(&cluster, &["describe", &created]).unwrap();
    assert_recovery_entry(&cluster, "c", ("addRegion", "c"));
    // The extended list lets the node open after a restart.
    cluster.kill("n1");
    let inspect = ["--output", "json", "recover", "inspect", "--data-dir"];
    let stated = json(cluster.cli().args(inspect).arg(&data_dir)).unwrap();
    assert_eq!(stated["allowed_regions"], serde_json::json!(["a", "b", "c"]));
    cluster.restart("n1");
    cluster.unseal("n1");
}

/// The backup is of version 0.1, and has feature level 1.
#[test]
fn a_hold_raises_the_feature_level_of_an_old_backup_only_on_request() {
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden-backup");
    let mut cluster = Cluster::start(1);
    cluster.kill("n1");
    take_disk(&cluster, "n1");
    let old = |cluster: &Cluster, line: &str| {
        let mut command = cluster.cli();
        command.env_remove("CONCLAVE_DOMAIN").args(["--output", "json"]).args(line.split(' '));
        for number in 1..=3 {
            command.arg("--share-file").arg(golden.join(format!("operator-share-0{number}")));
        }
        command
    };
    let restore = |cluster: &Cluster, flags: &str| {
        let mut command = old(cluster, &format!("backup restore --yes {flags}"));
        json(command.arg(&golden).arg("--config").arg(&cluster.node("n1").config))
    };
    assert_refused(restore(&cluster, "--hold-clients"), "--finalize-upgrade");
    assert_refused(restore(&cluster, "--add-region local"), "has no allowed regions");
    restore(&cluster, "--hold-clients --finalize-upgrade").unwrap();
    cluster.launch("n1", &[]);
    let finished =
        wait_for("the recovery", LONG, || json(&mut old(&cluster, "recover finish")).ok());
    assert_eq!(finished["clients_held"], true);
    let mut status = cluster.cli();
    status.env_remove("CONCLAVE_DOMAIN").args(["--output", "json", "status"]);
    assert_eq!(json(&mut status).unwrap()["feature_level"], 3);
    assert!(call_aws_api(&cluster, "n1").contains("Clients are held"));
}

#[test]
#[ignore = "long: a further fault"]
fn a_partial_standby_is_promoted_only_with_consent_to_the_loss() {
    let mut cluster = start("a,a,b", "standby", &["--home", "a", "--snapshot-entries", "20"]);
    cluster.kill("n3");
    cluster.set_endpoints(&["n1", "n2"]);
    let kept = create_key(&cluster);
    add_large_entries(&cluster, &kept, &["n1"], SEGMENT_ENTRIES);
    // The newest snapshot must end in the second segment.
    encrypt_often(&cluster, &kept, &["n1"], 40, 1);
    let config = cluster.node("n3").config.clone();
    let settings = fs::read_to_string(&config).unwrap();
    fs::write(&config, format!("{settings}\n[audit]\nfetch_kib_per_second = 16\n")).unwrap();
    // Only a new node is partial: a node that lags fetches its entries before the snapshot.
    cluster.rejoin("n3");
    run(cluster.cli_at("n3").args(["key", "describe", &kept]));
    assert!(Metrics::of(&cluster, "n3").value("conclave_audit_missing_entries") > 0);
    for id in ["n1", "n2", "n3"] {
        cluster.kill(id);
    }

    let domains = cluster.node("n3").data_dir.join("domains");
    let before = read_tree(&domains);
    let refused = promote(&cluster, "n3", "--switched-off n1,n2");
    assert_refused(refused, "this node had not fetched the whole audit history");
    assert!(read_tree(&domains) == before, "the refusal has changed the disk");

    let promoted = promote(&cluster, "n3", "--switched-off n1,n2 --accept-audit-loss").unwrap();
    let first = promoted["recovered_from"]["lost_audit"]["end"].as_u64().unwrap();
    assert!(first > SEGMENT_ENTRIES / 2);
    finish(&mut cluster, "n3").unwrap();
    key(&cluster, &["describe", &kept]).unwrap();
    let verified = json(cluster.cli().args(["--output", "json", "audit", "verify"])).unwrap();
    assert_eq!(verified["first"], first);
    assert_recovery_entry(&cluster, "b", ("lostAuditEnd", &first.to_string()));
}
