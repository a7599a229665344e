//! Drills on live clusters: the measurements, the limits of a fault, and the restore drill.

use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use conclave_crypto::sha256;
use conclave_hsm_faults::softhsm;
use conclave_proto::v1::StartDrillRequest;
use serde_json::Value;
use tokio::runtime::Runtime;

use crate::harness::machine::Machine;
use crate::harness::steady::Load;
use crate::harness::{Cluster, LONG, count_from, is_soak_run, json, load, run, wait_for};
use crate::links::{Domain, link};

/// A fault that ends within half of its longest lease was ended early.
const LONGEST: [&str; 2] = ["--duration", "60s"];
const EARLY: Duration = Duration::from_secs(30);

fn drill(cluster: &Cluster, args: &[&str]) -> Command {
    let mut command = cluster.cli();
    command.args(["--output", "json", "drill"]).args(args);
    command.arg("--report-dir").arg(cluster.dir.path().join("reports"));
    if args[0] != "restore" {
        command.args(["--baseline", "1s"]);
    }
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// The report of a finished command, which must have the given verdict.
#[track_caller]
fn report(output: Output, verdict: &str) -> Value {
    let error = String::from_utf8_lossy(&output.stderr);
    let report: Value = serde_json::from_slice(&output.stdout).expect(&error);
    assert_eq!(report["verdict"], verdict, "{error}\n{}", report["events"]);
    assert_eq!(output.status.code(), Some(i32::from(verdict != "succeeded")), "{error}");
    report
}

/// Runs a drill that must be blocked, and returns the report and the names of the failed checks.
#[track_caller]
fn blocked(command: &mut Command) -> (Value, String) {
    let report = report(command.output().unwrap(), "blocked");
    let failed = report["checks"].as_array().unwrap().iter().filter(|it| it["passed"] == false);
    let failed: Vec<_> = failed.map(|check| check["name"].as_str().unwrap()).collect();
    let failed = failed.join(" ");
    (report, failed)
}

fn back_up(cluster: &Cluster) -> PathBuf {
    let dir = cluster.dir.path().join("backups");
    run(cluster.cli().args(["backup", "create", "--to"]).arg(&dir));
    dir
}

fn wait_until_ready(cluster: &Cluster) {
    wait_for("a preflight that passes", LONG, || {
        json(&mut drill(cluster, &["leader", "--check"])).ok()
    });
}

/// Starts a controller, and waits until the log of `target` has one more line with `fault`.
fn start_fault(cluster: &Cluster, target: &str, fault: &str, args: &[&str]) -> Child {
    wait_until_ready(cluster);
    let count = || cluster.log_of(target).matches(fault).count();
    let before = count();
    let controller = drill(cluster, &[&["node", target], args].concat()).spawn().unwrap();
    wait_for("the fault", LONG, || (count() > before).then_some(()));
    controller
}

fn serves(cluster: &Cluster, id: &str) -> bool {
    let mut random = cluster.cli_at(id);
    random.args(["--timeout", "1", "random", "--bytes", "1"]).output().unwrap().status.success()
}

fn wait_until_serving(cluster: &Cluster, id: &str, limit: Duration) {
    wait_for(&format!("{id} to serve"), limit, || serves(cluster, id).then_some(()));
}

fn kill(mut controller: Child) {
    controller.kill().unwrap();
    controller.wait().unwrap();
}

/// Checks that the audit log has the digest of the JSON file, which has the digest of the HTML file.
fn assert_audited(cluster: &Cluster, report: &Value) {
    let read = |field: &str| std::fs::read(report[field].as_str().unwrap()).unwrap();
    let file: Value = serde_json::from_slice(&read("json_file")).unwrap();
    assert_eq!(file["html_sha256"], hex::encode(sha256(&[&read("html_file")])));
    let request_id = report["request_id"].as_str().unwrap();
    let found =
        json(cluster.cli().args(["--output", "json", "audit", "list", "--request-id", request_id]));
    let parameters = found.unwrap()["entries"][0]["parameters"].as_array().unwrap().clone();
    let parameter = |name: &str| &parameters.iter().find(|it| it["name"] == name).unwrap()["value"];
    assert_eq!(*parameter("reportSha256"), hex::encode(sha256(&[&read("json_file")])));
    assert_eq!((parameter("drill"), parameter("verdict")), (&file["id"], &file["verdict"]));
}

/// Runs drills of each kind under the load of 16 clients. Only a soak run demands the promised RTO.
fn measure(cluster: &Cluster, kinds: &[&str], fault: &str) {
    back_up(cluster);
    let load = Load::start(cluster);
    for kind in kinds {
        let limit_ms = if *kind == "zone" { 3_000 } else { 2_000 };
        let rto = format!("{}ms", if is_soak_run() { limit_ms } else { 10_000 });
        let (mut slowest_ms, mut last_id) = (0, Value::Null);
        let rounds = count_from("CONCLAVE_DRILLS", 1);
        for _ in 0..rounds {
            wait_until_ready(cluster);
            let (leader, follower) = (cluster.leader(), cluster.follower());
            // The loss of the leader's zone is the worst case. Zone c has only one node.
            let zone = if ["n3", "n4"].contains(&&*leader) { "b" } else { "a" };
            let (args, targets) = match *kind {
                "zone" => (vec!["zone", zone], 2),
                "node" => (vec!["node", &follower], 1),
                _ => (vec!["leader"], 1),
            };
            let report =
                report(drill(cluster, &args).args(["--rto", &rto]).output().unwrap(), "succeeded");
            let faults: Vec<_> =
                report["targets"].as_array().unwrap().iter().map(|it| &it["fault"]).collect();
            assert_eq!(faults, vec![if *kind == "zone" { "isolate" } else { fault }; targets]);
            assert_eq!(report["lost_writes"], 0);
            assert!(report["acknowledged_writes"].as_u64() > Some(0));
            assert_eq!(report["latency"].as_array().unwrap().len(), 3, "before, during and after");
            assert_eq!(report["previous"]["id"], last_id);
            assert_audited(cluster, &report);
            slowest_ms = slowest_ms.max(report["rto_ms"].as_u64().unwrap());
            last_id = report["id"].clone();
        }
        println!("{kind}, {fault}: the slowest RTO of {rounds} drills is {slowest_ms} ms, RPO 0");
    }
    load.stop_and_verify(cluster);
}

fn start_zones(seal: &str) -> Cluster {
    Cluster::start_with(5, &["--zones", "a,a,b,b,c", "--seal", seal])
}

#[test]
#[ignore = "long: sustained load"]
fn nodes_with_operator_seals_are_cut_off_under_load_and_lose_no_write() {
    let _alone = Machine::reserve();
    match count_from("CONCLAVE_DRILLS", 1) {
        1 => measure(&Cluster::start(3), &["leader"], "isolate"),
        _ => measure(&start_zones("operator"), &["leader", "node", "zone"], "isolate"),
    }
}

#[test]
#[ignore = "long: sustained load"]
fn nodes_with_hsms_are_stopped_under_load_and_lose_no_write() {
    if !softhsm::ready() {
        return;
    }
    let _alone = Machine::reserve();
    let kinds = ["zone", "leader", "node"];
    let count = if count_from("CONCLAVE_DRILLS", 1) == 1 { 2 } else { kinds.len() };
    measure(&start_zones("pkcs11"), &kinds[..count], "stop");
}

#[test]
#[ignore = "long: waits"]
fn the_nodes_refuse_a_drill_that_is_unsafe_or_not_allowed() {
    let _alone = Machine::reserve();
    let mut cluster = Cluster::start_with(3, &["--zones", "a,a,b"]);
    assert_eq!(blocked(&mut drill(&cluster, &["leader"])).1, "backup");
    back_up(&cluster);
    wait_until_ready(&cluster);
    let (report_of_zone, failed) = blocked(&mut drill(&cluster, &["zone", "a"]));
    assert_eq!(failed, "margin shares");
    assert_audited(&cluster, &report_of_zone);

    let runtime = Runtime::new().unwrap();
    for (principal, lease_ms, error) in
        [("key-user", 3_000, "AccessDeniedException"), ("operator", 60_001, "ValidationException")]
    {
        let (id, kind) = ("0".repeat(16), "leader".to_owned());
        let request =
            StartDrillRequest { id, kind, delay_ms: 1_000, lease_ms, ..Default::default() };
        let started = runtime.block_on(async {
            load::client_as(&cluster, principal, 0, LONG).start_drill(request).await
        });
        assert_eq!(started.unwrap_err().name(), error);
    }
    assert!(cluster.nodes.iter().all(|node| !cluster.log_of(&node.id).contains("drill:")));

    // A caller cannot get around the settings of a target by calling another node.
    cluster.kill("n3");
    assert_eq!(blocked(&mut drill(&cluster, &["node", "n2"])).1, "nodes margin shares");
    let config = std::fs::read_to_string(&cluster.node("n3").config).unwrap();
    let config = config.replace("[drill]", "[drill]\nblocked_dates = ['2000-01-01..2999-12-31']");
    std::fs::write(&cluster.node("n3").config, config).unwrap();
    cluster.restart("n3");
    cluster.unseal("n3");
    cluster.set_endpoints(&["n1"]);
    wait_until_ready(&cluster);
    let output = drill(&cluster, &["node", "n3", "--duration", "3s"]).output().unwrap();
    report(output, "failed");
    assert!(cluster.log_of("n3").contains("is in drill.blocked_dates"));
    cluster.set_endpoints(&["n3"]);
    assert_eq!(blocked(&mut drill(&cluster, &["node", "n2"])).1, "date");
}

#[test]
#[ignore = "long: waits"]
fn a_drill_fails_if_it_leaves_a_link_broken() {
    let _alone = Machine::reserve();
    let (eu, us) = (Domain::start("eu", "frankfurt", 3), Domain::start("us", "virginia", 1));
    link(&eu, &us);
    back_up(&eu);
    wait_until_ready(&eu);
    let leader = eu.leader();
    for id in eu.names().iter().filter(|id| **id != leader) {
        std::fs::remove_dir_all(eu.link_dir(id, "us")).unwrap();
    }
    let report = report(drill(&eu, &["leader", "--rto", "20s"]).output().unwrap(), "failed");
    let findings = report["findings"].as_array().unwrap();
    let is_about_link = |it: &Value| it.as_str().unwrap().contains("link that carries no keys: us");
    assert!(findings.len() == 1 && is_about_link(&findings[0]), "{findings:?}");
}

/// As outside a Kubernetes cluster, only the command's endpoints lead to the nodes.
#[test]
#[ignore = "long: a further fault"]
fn a_drill_needs_a_route_to_every_node_and_finds_it_among_the_endpoints() {
    let _alone = Machine::reserve();
    let mut cluster = Cluster::start(3);
    let dead_end = TcpListener::bind("127.0.0.1:0").unwrap();
    let [n1, n2] = ["n1", "n2"].map(|id| cluster.node(id).api.clone());
    let advertised = [n2, n1.clone(), dead_end.local_addr().unwrap().to_string()];
    std::thread::spawn(move || dead_end.incoming().for_each(drop));
    for (node, address) in cluster.nodes.iter().zip(&advertised) {
        let config = std::fs::read_to_string(&node.config).unwrap();
        let section = format!("[api]\nadvertise = '{address}'");
        std::fs::write(&node.config, config.replacen("[api]", &section, 1)).unwrap();
    }
    cluster.empty_in(&["eu"; 3]);
    cluster.init_again(&[]).unwrap();
    back_up(&cluster);
    wait_until_ready(&cluster);

    cluster.set_endpoints(&["n1"]);
    for kind in [&["leader"][..], &["node", "n2"], &["zone", "a"], &["region", "eu"]] {
        for flags in [&["--check"][..], &[]] {
            let output = drill(&cluster, kind).args(flags).output().unwrap();
            let error = String::from_utf8_lossy(&output.stderr);
            assert_eq!(output.status.code(), Some(1), "{error}");
            assert!(error.contains(&format!("- n2: https://{n1} leads to n1")), "{error}");
            assert!(error.contains("- n3: ") && error.contains(&advertised[2]), "{error}");
            assert!(!error.contains("- n1: ") && error.contains("--endpoints"), "{error}");
        }
    }
    assert!(cluster.nodes.iter().all(|node| !cluster.log_of(&node.id).contains("drill:")));

    cluster.set_endpoints(&["n3", "n1", "n2"]);
    wait_until_ready(&cluster);
    let mut command = drill(&cluster, &["node", "n2", "--rto", "10s"]);
    assert_audited(&cluster, &report(command.output().unwrap(), "succeeded"));
}

#[test]
#[ignore = "long: waits"]
fn an_isolation_ends_with_its_lease_an_abort_a_new_root_key_or_a_second_fault() {
    let _alone = Machine::reserve();
    const CUT_OFF: &str = "this node is cut off";
    let mut cluster = Cluster::start(3);
    back_up(&cluster);
    let abort =
        |cluster: &Cluster| json(cluster.cli().args(["--output", "json", "drill", "abort"]));

    kill(start_fault(&cluster, "n3", CUT_OFF, &[]));
    assert!(!serves(&cluster, "n3"));
    wait_until_serving(&cluster, "n3", LONG);
    assert!(blocked(&mut drill(&cluster, &["node", "n2"])).1.ends_with("drills"));
    assert!(abort(&cluster).unwrap()["aborted"].is_string());

    let controller = start_fault(&cluster, "n3", CUT_OFF, &LONGEST);
    assert_eq!(cluster.status_at("n1").unwrap()["drill"], abort(&cluster).unwrap()["aborted"]);
    wait_until_serving(&cluster, "n3", EARLY);
    assert_audited(&cluster, &report(controller.wait_with_output().unwrap(), "interrupted"));

    kill(start_fault(&cluster, "n3", CUT_OFF, &LONGEST));
    let began = Instant::now();
    run(cluster.cli_at("n1").args(["operator", "rotate-root"]));
    wait_until_serving(&cluster, "n3", EARLY.saturating_sub(began.elapsed()));

    // The second fault takes the quorum away, so only the target itself can end the drill.
    let controller = start_fault(&cluster, "n3", CUT_OFF, &LONGEST);
    cluster.kill("n2");
    wait_until_serving(&cluster, "n3", EARLY);
    let report = report(controller.wait_with_output().unwrap(), "interrupted");
    assert!(report["findings"][0].as_str().unwrap().contains("second fault: n2"), "{report}");
    assert_eq!(report["lost_writes"], 0);
    let listed = json(cluster.cli().args(["--output", "json", "drill", "list"])).unwrap();
    let verdicts: Vec<_> =
        listed["drills"].as_array().unwrap().iter().map(|it| &it["verdict"]).collect();
    assert_eq!(verdicts, ["interrupted"; 4]);
}

#[test]
#[ignore = "long: waits"]
fn under_the_goal_standby_a_target_takes_the_place_of_a_node_that_fails_late() {
    if !softhsm::ready() {
        return;
    }
    let _alone = Machine::reserve();
    let flags = ["--regions", "a,a,b", "--survive", "standby", "--home", "a", "--seal", "pkcs11"];
    let mut cluster = Cluster::start_with(3, &flags);
    back_up(&cluster);
    let controller = start_fault(&cluster, "n3", "this node is cut off", &LONGEST);
    std::thread::sleep(conclave_replica::FENCE_TIMEOUT + Duration::from_secs(2));
    assert!(!serves(&cluster, "n3"), "the fault has ended early");
    cluster.kill("n2");
    wait_until_serving(&cluster, "n3", LONG);
    assert!(!cluster.log_of("n3").split("cut off").last().unwrap().contains("is fenced"));
    report(controller.wait_with_output().unwrap(), "interrupted");
}

#[test]
#[ignore = "long: waits"]
fn a_stopped_node_returns_without_controller_and_without_people() {
    if !softhsm::ready() {
        return;
    }
    let _alone = Machine::reserve();
    const STAYS_DOWN: &str = "drill: this node stays down";
    let mut cluster = Cluster::start_with_hsms(3);
    back_up(&cluster);
    let target = cluster.node("n3").clone();
    let start_code = || std::fs::read(target.start_code_file()).unwrap();

    // A node that might not start again refuses to stop.
    let config = std::fs::read(&target.config).unwrap();
    let changed = target.config.metadata().unwrap().modified().unwrap();
    std::fs::write(&target.config, [&config[..], b"\n"].concat()).unwrap();
    wait_until_ready(&cluster);
    report(drill(&cluster, &["node", "n3", "--duration", "3s"]).output().unwrap(), "failed");
    assert!(cluster.log_of("n3").contains("has changed since the start"));
    std::fs::File::open(&target.config).unwrap().set_modified(changed).unwrap();

    let first_process = start_code();
    kill(start_fault(&cluster, "n3", STAYS_DOWN, &[]));
    run(Command::new("kill").args(["-HUP", &target.pid.to_string()]));
    wait_until_serving(&cluster, "n3", LONG);
    assert_ne!(start_code(), first_process);
    run(cluster.cli().args(["drill", "abort"]));

    kill(start_fault(&cluster, "n3", STAYS_DOWN, &LONGEST));
    assert!(TcpStream::connect(&target.api).is_err());
    cluster.kill("n2");
    wait_until_serving(&cluster, "n3", EARLY);
    assert!(cluster.log_of("n3").contains("second fault: n2"));
}

#[test]
#[ignore = "long: processor time"]
fn a_restore_drill_decrypts_leaves_nothing_behind_and_spares_the_live_cluster() {
    let cluster = Cluster::start(3);
    let scratch = tempfile::tempdir().unwrap();
    let files = || std::fs::read_dir(scratch.path()).unwrap().map(|entry| entry.unwrap().path());
    let restore = |backups: &Path, shares: &[usize]| {
        let mut command = drill(&cluster, &["restore", "--key", "alias/data"]);
        command.env("TMPDIR", scratch.path()).arg("--from").arg(backups);
        for number in shares {
            command.arg("--share-file").arg(cluster.share_file(*number));
        }
        command
    };
    let backups = back_up(&cluster);
    run(cluster.cli().args(["key", "create", "--alias", "alias/data"]));
    assert_eq!(blocked(&mut restore(&backups, &[1, 2, 3])).1, "key");
    back_up(&cluster);
    report(restore(&backups, &[1, 2]).output().unwrap(), "failed");
    let mut only_operator = restore(&backups, &[1, 2, 3]);
    only_operator.env("CONCLAVE_CLIENT_CERT", cluster.pki().join("operator.pem"));
    only_operator.env("CONCLAVE_CLIENT_KEY", cluster.pki().join("operator.key"));
    assert_eq!(blocked(&mut only_operator).1, "key");

    let (rounds, mut slowest_ms) = (count_from("CONCLAVE_DRILLS", 1), 0);
    for _ in 0..rounds {
        let report = report(restore(&backups, &[1, 2, 3]).output().unwrap(), "succeeded");
        assert!(report["backup_age_ms"].as_u64() > Some(0));
        assert_audited(&cluster, &report);
        slowest_ms = slowest_ms.max(report["rto_ms"].as_u64().unwrap());
    }
    println!("restore: the slowest RTO of {rounds} drills is {slowest_ms} ms");
    assert_eq!(files().count(), 0);

    for signal in ["-TERM", "-KILL"] {
        let controller = restore(&backups, &[1, 2, 3]).spawn().unwrap();
        // Polls without a pause, because the node lives for less than a second.
        let began = Instant::now();
        let sandbox = loop {
            assert!(began.elapsed() < LONG, "the restored node did not start");
            if let Some(sandbox) = files().find(|dir| dir.join("log").exists()) {
                break sandbox;
            }
        };
        run(Command::new("kill").args([signal, &controller.id().to_string()]));
        let output = controller.wait_with_output().unwrap();
        if signal == "-TERM" {
            report(output, "interrupted");
        }
        wait_for("the removal of the sandbox", LONG, || (files().count() == 0).then_some(()));
        wait_for("the end of the restored node", LONG, || (!is_in_use(&sandbox)).then_some(()));
    }

    let status = cluster.status().unwrap();
    assert_eq!((status["nodes"].as_array().unwrap().len(), &status["share_epoch"]), (3, &1.into()));
    for node in &cluster.nodes {
        assert!(serves(&cluster, &node.id));
        assert!(!cluster.log_of(&node.id).contains("restore-drill"));
    }
}

/// Whether the command line of a process mentions `dir`.
fn is_in_use(dir: &Path) -> bool {
    let processes = std::fs::read_dir("/proc").unwrap().flatten();
    let mut lines =
        processes.filter_map(|it| std::fs::read_to_string(it.path().join("cmdline")).ok());
    lines.any(|line| line.contains(dir.to_str().unwrap()))
}
