//! Regions in `conclave dev` and in drills, the home of the leader, and the choice of near nodes.

use std::collections::BTreeSet;
use std::process::{Command, Output};
use std::time::{Duration, Instant};

use conclave_client::Client;
use conclave_proto::v1::GenerateRandomRequest;
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;

use super::start;
use crate::harness::traffic::Traffic;
use crate::harness::{Cluster, LONG, conclave, json, load, run, wait_for};

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Checks the exit code and a part of the error.
#[track_caller]
fn assert_fails(command: &mut Command, code: i32, expected: &str) {
    let Output { status, stderr, .. } = command.output().unwrap();
    let error = String::from_utf8_lossy(&stderr);
    assert!(status.code() == Some(code) && error.contains(expected), "{status}: {error}");
}

/// Adds the arguments of a drill to `command`.
fn drill(cluster: &Cluster, mut command: Command, args: &str) -> Command {
    command.current_dir(cluster.dir.path()).args(["--output", "json", "drill"]);
    command.args(args.split(' ')).args(["--report-dir", "reports"]);
    command
}

fn back_up(cluster: &Cluster) {
    run(cluster.cli().args(["backup", "create", "--to"]).arg(cluster.dir.path().join("backups")));
}

/// The outcome and the parameters of each entry of `RunDrill` that has `parameter`.
fn audited(cluster: &Cluster, parameter: &str) -> Vec<String> {
    let list = ["--output", "json", "audit", "list", "--action", "RunDrill"];
    let listed = json(cluster.cli().args(list)).unwrap();
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let line = |entry: &Value| {
        let pairs = entry["parameters"].as_array().unwrap().iter();
        let pairs = pairs.map(|it| format!(" {}={}", text(&it["name"]), text(&it["value"])));
        text(&entry["outcome"]) + &pairs.collect::<String>()
    };
    let lines = listed["entries"].as_array().unwrap().iter().map(line);
    lines.filter(|line| line.contains(parameter)).collect()
}

#[test]
fn dev_refuses_nodes_that_contradict_each_other_or_the_goal_and_writes_nothing() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("cluster");
    for (flags, expected) in [
        ("--nodes 5 --regions a,b,c", "one region for each of the 5 nodes, but has 3"),
        ("--regions a,b,c --zones x,y", "one zone for each of the 3 nodes, but has 2"),
        ("--regions a,a,a,a,a,b,b,b,b,b", "at most 9, not 10"),
        ("--regions a,a,b --survive region", "needs nodes in at least 3 regions"),
        ("--regions a,a,b,c --survive region", "The loss of a stops the domain."),
        ("--regions a,b --survive standby", "needs three voters"),
        ("--zones x,x,y --survive zone", "The loss of the zone x of local stops the domain."),
        ("--regions a,b,c --survive region --home d", "home region d is not among"),
        ("--survive fire", "zone, region or standby"),
    ] {
        let mut dev = conclave();
        dev.args(["dev", "--exec", "true", "--dir"]).arg(&dir).args(flags.split(' '));
        assert_fails(&mut dev, 2, expected);
        assert!(!dir.exists(), "{flags}");
    }
}

#[test]
#[ignore = "long: processor time"]
fn a_drill_takes_a_region_away_unless_the_domain_would_stop() {
    let cluster = start("a,a,b", "standby", &["--zones", "x,y,x", "--home", "a"]);
    let drill = |args| drill(&cluster, cluster.cli(), args);
    back_up(&cluster);
    wait_for("a preflight that passes", LONG, || json(&mut drill("zone b/x --check")).ok());
    assert_fails(&mut drill("zone x --check"), 1, "`conclave drill zone a/x`");
    assert_fails(&mut drill("region c --check"), 1, "no voter; the voters are in a, b");
    assert_fails(&mut drill("region a"), 1, "`conclave drill restore` at another site");

    let report = json(&mut drill("region b --baseline 1s --duration 4s --rto 10s")).unwrap();
    assert_eq!((&report["verdict"], &report["lost_writes"]), (&"succeeded".into(), &0.into()));
    assert_eq!(report["targets"], serde_json::json!([{ "name": "n3", "fault": "isolate" }]));
    assert_eq!(cluster.status().unwrap()["restart_readiness"]["backup_lacks_key_version"], false);
    let domain_id = &cluster.env()["CONCLAVE_DOMAIN"];
    let fields = ["kind", "scope", "principal", "domain", "domain_id", "version"];
    let expected = ["region", "b", "dev", "local", domain_id, VERSION];
    assert_eq!(fields.map(|field| report[field].as_str().unwrap()), expected);
    let html = cluster.dir.path().join(report["html_file"].as_str().unwrap());
    let html = std::fs::read_to_string(html).unwrap();
    for part in [r#">run by</td><td class="short">dev</td>"#, domain_id, VERSION] {
        assert!(html.contains(part), "{part}: {html}");
    }
    let started = audited(&cluster, "step=start");
    assert!(started.len() == 1 && started[0].contains("scope=b"), "{started:?}");

    let listed = json(cluster.cli_as("auditor").args(["--output", "json", "drill", "list"]));
    let listed = listed.unwrap();
    let fields = ["kind", "principal", "version"].map(|field| &listed["drills"][0][field]);
    assert_eq!(fields, ["region", "dev", VERSION]);
    assert_eq!(listed["domain"], "local");
}

#[test]
#[ignore = "long: processor time"]
fn a_restore_drill_opens_a_backup_only_in_an_allowed_and_audited_region() {
    let cluster = start("a,b,c", "region", &[]);
    let other = Cluster::start(1);
    run(cluster.cli().args(["key", "create", "--alias", "alias/data"]));
    back_up(&cluster);
    let restore = |command, args: &str, shares: &[usize]| {
        let args = format!("restore --from backups --key alias/data {args}");
        let mut command = drill(&cluster, command, args.trim_end());
        for number in shares {
            command.arg("--share-file").arg(cluster.share_file(*number));
        }
        command
    };
    // A single share cannot open the backup, so a later refusal would have another text.
    for (command, args, code, expected) in [
        (cluster.cli(), "", 2, "the domain allows only the regions a, b, c"),
        (cluster.cli(), "--check", 2, "--region"),
        (cluster.cli(), "--region d", 1, "only in the regions a, b, c"),
        (cluster.cli_as("auditor"), "--region a", 1, "AccessDeniedException"),
        (other.cli(), "", 2, "allows only the regions a, b, c"),
        (other.cli(), "--region a", 1, "is of another domain"),
    ] {
        assert_fails(&mut restore(command, args, &[1]), code, expected);
    }
    assert_eq!(std::fs::read_dir(cluster.dir.path().join("reports")).unwrap().count(), 0);

    // The node checks the region too, because the backup may be older than the placement.
    let request = conclave_proto::v1::StartRestoreDrillRequest {
        id: "0".repeat(16),
        region: "d".to_owned(),
        backup: "20261227T000000Z-1".to_owned(),
        domain_id: hex::decode(&cluster.env()["CONCLAVE_DOMAIN"]).unwrap(),
        shares: Vec::new(),
    };
    let call = async { load::client(&cluster, 0, LONG).start_restore_drill(request).await };
    let error = Runtime::new().unwrap().block_on(call).unwrap_err().to_string();
    assert!(error.contains("does not allow its keys in the region d"), "{error}");
    assert_eq!(audited(&cluster, "step=open"), [""; 0]);

    json(&mut restore(cluster.cli(), "--region b --check", &[1, 2, 3])).unwrap();
    let report = json(&mut restore(cluster.cli(), "--region c", &[2, 3, 4])).unwrap();
    let fields = ["verdict", "region", "principal"].map(|field| &report[field]);
    assert_eq!(fields, ["succeeded", "c", "dev"]);
    let opened = audited(&cluster, "step=open");
    assert!(opened.len() == 2 && opened.iter().any(|it| it.contains("region=b")), "{opened:?}");
    let entries = audited(&cluster, &format!("drill={}", report["id"].as_str().unwrap()));
    let has = |parts: &[&str]| entries.iter().any(|it| parts.iter().all(|part| it.contains(part)));
    assert!(has(&["success", "step=open", "kind=restore", "region=c", "shares=2,3,4"]));
    assert!(has(&["success", "step=finish"]), "{entries:?}");
}

#[test]
#[ignore = "long: sustained load"]
fn the_leader_returns_home_without_a_failed_request_and_a_drain_keeps_it_there() {
    let cluster = start("a,b,b", "standby", &["--home", "b"]);
    let node = |command: &str, id: &str| run(cluster.cli().args(["node", command, id]));
    run(cluster.cli().args(["key", "create", "--alias", "alias/data"]));
    node("drain", "n2");
    node("drain", "n3");
    wait_for("a leader outside the home region", LONG, || (cluster.leader() == "n1").then_some(()));
    let traffic = Traffic::start(&cluster, "alias/data", &["n1"], 2);
    let undrained = Instant::now();
    node("undrain", "n2");
    node("undrain", "n3");

    let leader = wait_for("a leader at home", LONG, || {
        std::thread::sleep(Duration::from_millis(250));
        Some(cluster.leader()).filter(|leader| leader != "n1")
    });
    assert!(undrained.elapsed() >= Duration::from_secs(10), "a voter must first stay healthy");
    assert!(cluster.log_of("n1").contains("leadership transferred to the home region"));
    node("drain", &leader);
    let other = if leader == "n2" { "n3" } else { "n2" };
    let next =
        wait_for("the next leader", LONG, || Some(cluster.leader()).filter(|it| *it != leader));
    assert_eq!(next, other);
    traffic.wait_for_more(10);
    assert_eq!(traffic.stop().failures, [""; 0]);
}

#[test]
fn a_balanced_client_calls_a_distant_node_only_if_no_near_node_serves() {
    let mut cluster = start("a,a,b", "standby", &[]);
    let runtime = Runtime::new().unwrap();
    let _entered = runtime.enter();
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    let distant = listener.local_addr().unwrap().to_string();
    let direct = std::mem::replace(&mut cluster.node_mut("n3").api, distant.clone());
    runtime.spawn(relay_with_delay(listener, direct.clone()));
    let client = load::client(&cluster, 0, LONG).balanced();
    cluster.node_mut("n3").api = direct;
    let checker = client.clone();
    std::thread::scope(|scope| {
        let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
        let checks = async move {
            tokio::select! {
                () = checker.check_health(|_, _| {}) => {}
                _ = stopped => {}
            }
        };
        scope.spawn(|| runtime.block_on(checks));
        let called = || runtime.block_on(find_called_nodes(&client));
        let near =
            BTreeSet::from(["n1", "n2"].map(|id| format!("https://{}", cluster.node(id).api)));
        wait_for("calls at both near nodes only", LONG, || (called() == near).then_some(()));
        for id in ["n1", "n2"] {
            run(cluster.cli().args(["node", "drain", id]));
        }
        assert_eq!(called(), [format!("https://{distant}")].into());
        drop(stop);
    });
}

/// The endpoints that answer twelve calls.
async fn find_called_nodes(client: &Client) -> BTreeSet<String> {
    let mut endpoints = BTreeSet::new();
    for _ in 0..12 {
        let request = GenerateRandomRequest { number_of_bytes: Some(1), ..Default::default() };
        endpoints.insert(client.generate_random(request).await.unwrap().endpoint.to_string());
    }
    endpoints
}

/// Forwards each connection to `target`, and delays the responses by 50 ms.
async fn relay_with_delay(listener: TcpListener, target: String) {
    while let Ok((client, _)) = listener.accept().await {
        let (mut from_client, mut to_client) = client.into_split();
        let (mut from_node, mut to_node) = TcpStream::connect(&target).await.unwrap().into_split();
        tokio::spawn(async move { tokio::io::copy(&mut from_client, &mut to_node).await });
        tokio::spawn(async move {
            let mut buffer = vec![0; 65_536];
            while let Ok(length @ 1..) = from_node.read(&mut buffer).await {
                tokio::time::sleep(Duration::from_millis(50)).await;
                if to_client.write_all(&buffer[..length]).await.is_err() {
                    break;
                }
            }
        });
    }
}
