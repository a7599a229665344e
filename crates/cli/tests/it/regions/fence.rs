//! Under the goal `standby`, an old group stays out of service after a promotion, and clients never
//! go back to it.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use conclave_proto::v1::SetPlacementRequest;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use super::start;
use crate::harness::keys::key;
use crate::harness::tls::{Ca, Certificate, Metrics, attempt};
use crate::harness::traffic::Traffic;
use crate::harness::{Cluster, LONG, address, conclave, json, load, run, wait_for};

const ALL: [&str; 3] = ["n1", "n2", "n3"];
const HOME: [&str; 2] = ["n1", "n2"];

fn two_plus_one() -> Cluster {
    start("a,a,b", "standby", &["--home", "a"])
}

fn create_key(cluster: &Cluster) -> String {
    key(cluster, &["create"]).unwrap()["key_id"].as_str().unwrap().to_owned()
}

fn kill_all(cluster: &mut Cluster, ids: &[&str]) {
    for id in ids {
        cluster.kill(id);
    }
}

/// Starts stopped nodes and enters the operator shares, without waiting for the nodes to open.
fn restart_with_shares(cluster: &mut Cluster, ids: &[&str]) {
    for id in ids {
        cluster.restart(id);
        assert!(cluster.enter_shares(id, &[1, 2, 3]).status.success());
    }
}

/// Returns the reason of the fence.
fn wait_fenced(cluster: &Cluster, id: &str) -> String {
    wait_for(&format!("{id} to report its fence"), LONG, || {
        let own = cluster.own_status(id)?;
        let finding = own["findings"].as_array()?.iter().find(|it| it["kind"] == "fenced")?;
        Some(finding["detail"].as_str()?.to_owned())
    })
}

/// The exit code, and all that a command prints.
fn outcome(command: &mut Command) -> (i32, String) {
    let output = command.output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code().unwrap(), text)
}

fn resume_at(cluster: &Cluster, id: &str, share: PathBuf) -> (i32, String) {
    outcome(cluster.cli_at(id).args(["standby", "resume", "--share-file"]).arg(share))
}

/// Asks each node of the home region for a write. No log may grow.
fn assert_home_acknowledges_nothing(cluster: &Cluster) {
    let progress = || HOME.map(|id| cluster.own_status(id).unwrap()["applied_index"].clone());
    let before = progress();
    for id in HOME {
        let mut create = cluster.cli_at(id);
        create.env_remove("CONCLAVE_DOMAIN").args(["--timeout", "2", "key", "create"]);
        let (code, text) = outcome(&mut create);
        assert!(code == 3 && (text.contains("fenced") || text.contains("no quorum")), "{text}");
    }
    assert_eq!(progress(), before);
}

fn audit_entries(cluster: &Cluster, id: &str, action: &str) -> Vec<Value> {
    let list = ["--output", "json", "audit", "list", "--action", action];
    json(cluster.cli_at(id).args(list)).unwrap()["entries"].as_array().unwrap().clone()
}

#[test]
#[ignore = "long: waits"]
fn a_restart_needs_no_operator_unless_a_voter_and_the_quorum_are_both_missing() {
    let mut cluster = two_plus_one();
    let traffic = Traffic::start(&cluster, &create_key(&cluster), &ALL, 2);
    for id in ALL {
        cluster.terminate(id);
        cluster.restart(id);
        cluster.unseal(id);
        traffic.wait_for_more(5);
    }
    assert_eq!(traffic.stop().failures, Vec::<String>::new());
    let (code, text) = resume_at(&cluster, "n1", cluster.share_file(2));
    assert!(code == 0 && text.contains("No node is fenced"), "{text}");

    // The standby falls behind.
    cluster.kill("n3");
    create_key(&cluster);
    wait_for("a lag of a second", LONG, || {
        let nodes = cluster.nodes_at("n1")?;
        let of = |id: &str| nodes.iter().find(|node| node["id"] == id).unwrap();
        let has_round_trip = HOME.iter().any(|id| of(id)["round_trip_us"].is_u64());
        (of("n3")["lag_ms"].as_u64()? > 1_000 && has_round_trip).then_some(())
    });

    // The home region restarts without the standby.
    kill_all(&mut cluster, &HOME);
    restart_with_shares(&mut cluster, &["n1"]);
    let (code, text) = resume_at(&cluster, "n1", cluster.share_file(2));
    assert!(code == 1 && text.contains("lacks the root key"), "{text}");
    restart_with_shares(&mut cluster, &["n2"]);
    for id in HOME {
        wait_for("the missing voter", LONG, || {
            wait_fenced(&cluster, id).ends_with("promoted: n3").then_some(())
        });
    }
    for (command, expected) in
        [("status", "n2 is fenced: the node has"), ("doctor", "n2 is fenced")]
    {
        let (code, text) = outcome(cluster.cli().arg(command));
        assert!(code == 6 && text.contains(expected) && text.contains("standby resume"), "{text}");
        assert!(!text.contains("operator unseal"), "{text}");
    }
    assert_eq!(Metrics::of(&cluster, "n1").value("conclave_findings{kind=\"fenced\"}"), 1);

    let foreign = Cluster::start(1);
    let (code, text) = resume_at(&cluster, "n1", foreign.share_file(2));
    assert!(code == 1 && text.contains("not a current operator share"), "{text}");
    drop(foreign);
    assert_home_acknowledges_nothing(&cluster);

    // A single endpoint is enough, and each node audits the end of its own fence.
    let (code, text) = resume_at(&cluster, "n1", cluster.share_file(2));
    assert!(code == 0 && text.contains("Resumed: n1, n2."), "{text}");
    let entries = wait_for("a refusal and two resumptions in the audit log", LONG, || {
        Some(audit_entries(&cluster, "n1", "ResumeStandby")).filter(|entries| entries.len() == 3)
    });
    let resumed: Vec<_> = entries.iter().filter(|it| it["outcome"] == "success").collect();
    assert_eq!(resumed.len(), 2, "{entries:#?}");
    for parameters in resumed.iter().map(|entry| &entry["parameters"]) {
        for (name, value) in [("principal", "dev"), ("shares", "2")] {
            let pair = json!({ "name": name, "value": value });
            assert!(parameters.as_array().unwrap().contains(&pair), "{parameters}");
        }
    }

    // With all voters up, a cold start needs no statement.
    kill_all(&mut cluster, &HOME);
    restart_with_shares(&mut cluster, &ALL);
    ALL.iter().for_each(|id| cluster.wait_state(id, "open"));
}

/// Makes the stopped n3 the only member.
fn promote_standby(cluster: &mut Cluster) {
    let with_shares = |cluster: &Cluster, command: &mut Command| {
        for number in 1..=3 {
            command.arg("--share-file").arg(cluster.share_file(number));
        }
        run(command);
    };
    let (node, old) = (cluster.node("n3").clone(), cluster.dir.path().join("n3-old"));
    fs::rename(&node.data_dir, &old).unwrap();
    let mut begin = conclave();
    begin.args(["recover", "begin", "--yes", "--data-dir"]).arg(old);
    with_shares(cluster, begin.arg("--config").arg(&node.config));
    cluster.restart("n3");
    with_shares(cluster, cluster.cli_at("n3").args(["recover", "finish"]));
}

struct Agent(Child, PathBuf);

impl Agent {
    fn start(cluster: &Cluster) -> Self {
        let (mut command, socket) = (cluster.cli(), cluster.dir.path().join("agent.sock"));
        command.args(["--timeout", "3", "agent", "--socket"]).arg(&socket);
        command.env("CONCLAVE_RECOVERY_FILE", recovery_file(cluster));
        let mut process = command.stdout(Stdio::piped()).spawn().unwrap();
        BufReader::new(process.stdout.take().unwrap()).lines().next().unwrap().unwrap();
        Self(process, socket)
    }

    fn generate_random(&self) -> String {
        let (mut stream, mut response) = (UnixStream::connect(&self.1).unwrap(), String::new());
        stream.write_all(random_request("").as_bytes()).unwrap();
        stream.read_to_string(&mut response).unwrap();
        response
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn recovery_file(cluster: &Cluster) -> PathBuf {
    cluster.dir.path().join("recovery-file")
}

fn random_request(header: &str) -> String {
    let body = r#"{"NumberOfBytes":1}"#;
    format!(
        "POST / HTTP/1.1\r\nHost: kms\r\nConnection: close\r\n{header}\
         X-Amz-Target: TrentService.GenerateRandom\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    )
}

/// Calls the AWS API of a node directly.
fn generate_random_at(cluster: &Cluster, id: &str, header: &str) -> String {
    let (own, ca) = (Certificate::load(&cluster.pki(), "dev"), Ca::of(&cluster.pki()));
    let request = random_request(header);
    let response = attempt(&cluster.node(id).api, Some(&own), &ca, request.as_bytes());
    String::from_utf8(Runtime::new().unwrap().block_on(response).unwrap()).unwrap().to_lowercase()
}

#[test]
#[ignore = "long: a further fault"]
fn after_a_promotion_the_old_majority_is_fenced_and_clients_never_go_back() {
    let mut cluster = two_plus_one();
    let agent = Agent::start(&cluster);
    kill_all(&mut cluster, &ALL);
    // Clients will reach both groups, but the old nodes have no route to the promoted node.
    let (config, peer) = (cluster.node("n3").config.clone(), cluster.node("n3").peer.clone());
    let with_route = fs::read_to_string(&config).unwrap();
    fs::write(&config, with_route.replace(&peer, &address())).unwrap();
    promote_standby(&mut cluster);
    wait_for("the agent to follow", LONG, || {
        agent.generate_random().contains(" 200 ").then_some(())
    });

    restart_with_shares(&mut cluster, &HOME);
    HOME.iter().for_each(|id| drop(wait_fenced(&cluster, id)));
    assert_home_acknowledges_nothing(&cluster);

    // Only an operator who does not reach n3 can make a false statement. Two groups serve then.
    let mut resume = cluster.cli();
    resume.args(["standby", "resume", "--share-file"]).arg(cluster.share_file(1));
    let (code, text) = outcome(&mut resume);
    assert!(code == 1 && text.contains("was promoted, so nothing was changed"), "{text}");
    assert_eq!(resume_at(&cluster, "n2", cluster.share_file(1)).0, 0);
    HOME.iter().for_each(|id| cluster.wait_state(id, "open"));
    for _ in 0..20 {
        assert!(agent.generate_random().contains(" 200 "));
    }
    let seen = wait_for("the agent to save the recovery time", LONG, || {
        fs::read_to_string(recovery_file(&cluster)).ok().filter(|text| !text.is_empty())
    });
    let header = format!("conclave-recovery-ms: {}\r\n", seen.split_whitespace().nth(1).unwrap());
    let response = generate_random_at(&cluster, "n3", &header);
    assert!(response.contains(" 200 ") && response.contains(&header), "{response}");

    // Even without the new group, no client that has seen it goes back.
    cluster.kill("n3");
    let mut response = agent.generate_random();
    // The request may have left before the agent saw the end of its connection to n3.
    if response.contains("OutcomeUnknownException") {
        response = agent.generate_random();
    }
    assert!(response.contains(" 503 ") && response.contains("old group"), "{response}");
    let response = generate_random_at(&cluster, "n1", &header);
    assert!(response.contains(" 503 ") && response.contains("recovery-ms: 0\r\n"), "{response}");
    let mut later_run = cluster.cli();
    later_run.args(["--timeout", "1", "random", "--bytes", "8", "--recovery-file"]);
    let (code, text) = outcome(later_run.arg(recovery_file(&cluster)));
    assert!(code == 3 && text.contains("old group"), "{text}");
    assert_eq!(audit_entries(&cluster, "n1", "GenerateRandom"), Vec::<Value>::new());
    assert!(generate_random_at(&cluster, "n1", "").contains(" 200 "), "a client without memory");

    // The single voter lifts its own fence. A fenced old node that meets it wipes its keys.
    cluster.kill("n2");
    restart_with_shares(&mut cluster, &["n2"]);
    fs::write(&config, with_route).unwrap();
    cluster.restart("n3");
    let fresh = cluster.dir.path().join("fresh-recovery-file");
    let (_, text) = outcome(cluster.cli_at("n3").arg("status").arg("--recovery-file").arg(&fresh));
    assert!(text.contains("n3 is sealed"), "{text}");
    assert_eq!(fs::read_to_string(fresh).unwrap(), "", "a node without a proof was believed");
    cluster.unseal("n3");
    for id in HOME {
        wait_for(&format!("{id} to wipe its keys"), LONG, || {
            let own = cluster.own_status(id)?;
            (own["state"] == "sealed" && own["detail"].as_str()?.contains("recovered"))
                .then_some(())
        });
    }
}

/// The goal is set while the nodes run. The paused nodes wake up connected to each other.
#[test]
#[ignore = "long: waits"]
fn a_majority_that_was_paused_during_a_promotion_wakes_up_fenced() {
    let mut cluster = start("a,a,b", "zone", &["--home", "a"]);
    let request = SetPlacementRequest {
        regions: vec!["a".to_owned(), "b".to_owned()],
        survive: Some("standby".to_owned()),
        ..SetPlacementRequest::default()
    };
    let set_goal = async { load::client(&cluster, 0, LONG).set_placement(request).await };
    Runtime::new().unwrap().block_on(set_goal).unwrap();
    cluster.wait_same_head(&ALL);
    // The nodes look at the goal several times a second.
    std::thread::sleep(Duration::from_secs(2));

    HOME.iter().for_each(|id| cluster.stop_process(id));
    cluster.kill("n3");
    promote_standby(&mut cluster);
    cluster.kill("n3");
    std::thread::sleep(conclave_replica::FENCE_TIMEOUT);
    HOME.iter().for_each(|id| cluster.continue_process(id));
    assert_home_acknowledges_nothing(&cluster);
    for id in HOME {
        assert!(wait_fenced(&cluster, id).starts_with("the node had no quorum for 30 s"));
    }
}
