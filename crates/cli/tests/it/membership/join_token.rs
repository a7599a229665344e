//! A new machine with a join token gets into the domain by itself, once.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use conclave_hsm_faults::control::Faults;
use conclave_hsm_faults::softhsm;
use conclave_proto::peer::JoinRequest;
use conclave_proto::peer::members_client::MembersClient;
use tokio::runtime::Runtime;
use tokio::sync::Semaphore;

use crate::harness::tls::{Ca, Certificate, peer_channel};
use crate::harness::{Cluster, LONG, conclave, json, run, spare_node, wait_for};

/// More than the connection limit per peer.
const CONNECTIONS: u32 = 70;
const OUTDATED: &str = "is older than the last change";

/// Writes a join token and adds the token to the node's configuration. Returns the file and the
/// start code.
fn give_join_token(cluster: &Cluster, id: &str, operators: &[usize]) -> (PathBuf, String) {
    let file = cluster.memory_dir.path().join(format!("{id}-{}", uuid::Uuid::new_v4()));
    let mut token = cluster.cli();
    token.args(["--output", "json", "node", "token", id, "--out"]).arg(&file);
    for operator in operators {
        token.arg("--share-file").arg(cluster.share_file(*operator));
    }
    let created = json(&mut token).unwrap();
    let code = created["start_code"].as_str().unwrap().to_owned();
    if operators.len() < 3 {
        // The remaining operator approves on a separate machine.
        let mut approve = cluster.cli();
        approve.args(["operator", "approve", "--add-node", id, "--start-code"]);
        approve.arg(format!("{id}={code}"));
        let approval = run(approve.arg("--share-file").arg(cluster.share_file(5)));
        let approvals = [fs::read(&file).unwrap(), approval].concat();
        fs::write(&file, approvals).unwrap();
    }
    configure_token(cluster, id, &file);
    (file, code)
}

fn configure_token(cluster: &Cluster, id: &str, file: &Path) {
    let config = &cluster.node(id).config;
    let text = fs::read_to_string(config).unwrap();
    let others = text.lines().filter(|line| !line.starts_with("join_token"));
    let others: Vec<&str> = others.collect();
    fs::write(config, format!("join_token = {file:?}\n{}\n", others.join("\n"))).unwrap();
}

fn is_refused(cluster: &Cluster, id: &str, reason: &str) {
    wait_for(reason, LONG, || cluster.log_of(id).contains(reason).then_some(()));
    assert_ne!(cluster.own_status(id).unwrap()["state"], "open");
}

/// The attacker takes all connections that a node may have, and sends requests to join without approvals.
#[test]
#[ignore = "long: a further attack"]
fn a_thief_of_the_tls_key_does_not_keep_a_new_node_out() {
    let mut cluster = Cluster::start(3);
    let node = spare_node(&cluster.pki(), &cluster.dir.path().join("n4"), "n4");
    cluster.nodes.push(node);
    give_join_token(&cluster, "n4", &[1, 2, 3]);
    let certificate = Certificate::load(&cluster.dir.path().join("n4"), "n4");
    let ca = Ca::of(&cluster.pki());
    let runtime = Runtime::new().unwrap();
    let connected = Arc::new(Semaphore::new(0));
    for id in ["n1", "n2", "n3"] {
        for _ in 0..CONNECTIONS {
            let _inside = runtime.enter();
            let channel = peer_channel(&cluster.node(id).peer, &certificate, &ca);
            let (mut members, connected) = (MembersClient::new(channel), connected.clone());
            runtime.spawn(async move {
                for nth in 0..u64::MAX {
                    let _ = members.join(JoinRequest::default()).await;
                    if nth == 0 {
                        connected.add_permits(1);
                    }
                    tokio::time::sleep(Duration::from_secs(1)).await;
                }
            });
        }
    }
    let all = connected.acquire_many(3 * CONNECTIONS);
    drop(runtime.block_on(all).unwrap());
    cluster.restart("n4");
    cluster.wait_state("n4", "open");
}

/// An attacker on the network holds the join back until an operator has removed the lost node.
#[test]
fn a_removal_ends_the_join_tokens_of_its_node() {
    let mut cluster = Cluster::start(3);
    cluster.kill("n3");
    fs::remove_dir_all(&cluster.node("n3").data_dir).unwrap();
    give_join_token(&cluster, "n3", &[1, 2, 3]);
    run(cluster.cli().args(["node", "remove", "n3"]));
    cluster.restart("n3");
    is_refused(&cluster, "n3", OUTDATED);

    // The name is no member now, as after a replacement that broke off.
    cluster.kill("n3");
    give_join_token(&cluster, "n3", &[1, 2, 3]);
    run(cluster.cli().args(["node", "remove", "n3"]));
    fs::write(cluster.dir.path().join("n3/log"), "").unwrap();
    cluster.restart("n3");
    is_refused(&cluster, "n3", OUTDATED);
}

#[test]
#[ignore = "long: processor time"]
fn a_join_token_is_good_for_one_membership() {
    let mut cluster = Cluster::start(3);
    let node = spare_node(&cluster.pki(), &cluster.dir.path().join("n4"), "n4");
    cluster.nodes.push(node);
    let (used, start_code) = give_join_token(&cluster, "n4", &[1, 2]);
    // A restart before the node is a member does no harm.
    let members = ["n1", "n2", "n3"];
    members.iter().for_each(|id| cluster.stop_process(id));
    cluster.restart("n4");
    cluster.kill("n4");
    members.iter().for_each(|id| cluster.continue_process(id));
    cluster.restart("n4");
    cluster.wait_state("n4", "open");
    wait_for("the node to be a member", LONG, || {
        (cluster.nodes_at("n1")?.len() == 4).then_some(())
    });
    // The join token reveals the old start code, so the node must replace the code.
    wait_for("another start code", LONG, || {
        let shown = fs::read_to_string(cluster.node("n4").start_code_file()).ok()?;
        (!shown.contains(&start_code)).then_some(())
    });
    let list = ["--output", "json", "audit", "list", "--action", "AddNodes"];
    let listed = String::from_utf8(run(cluster.cli().args(list))).unwrap();
    assert!(listed.contains("node/n4") && listed.contains("1,2,5"), "{listed}");

    // An attacker has the token and the certificate.
    cluster.kill("n4");
    fs::remove_dir_all(&cluster.node("n4").data_dir).unwrap();
    cluster.restart("n4");
    is_refused(&cluster, "n4", "was a member before");
    // The attacker could impersonate this start code, so operators must never see and approve the
    // code.
    assert!(!cluster.node("n4").start_code_file().exists());
    cluster.kill("n4");
    run(cluster.cli().args(["--timeout", "60", "node", "remove", "n4"]));
    fs::remove_file(cluster.dir.path().join("n4/log")).unwrap();
    cluster.restart("n4");
    is_refused(&cluster, "n4", "was a member before");
    cluster.kill("n4");

    fs::remove_file(used).unwrap();
    give_join_token(&cluster, "n4", &[1, 2, 3]);
    cluster.restart("n4");
    cluster.wait_state("n4", "open");
    let shown = cluster.node("n4").start_code_file();
    wait_for("a start code", LONG, || shown.exists().then_some(()));
    // A member does not need the file any more.
    cluster.kill("n4");
    fs::remove_file(shown).unwrap();
    cluster.restart("n4");
    cluster.unseal("n4");
}

/// The node joined with a start code, and an attacker later finds the unused token on its disk.
#[test]
fn an_outdated_join_token_stays_invalid_after_the_removal_of_its_node() {
    let mut cluster = Cluster::start(3);
    cluster.add_spare_node("n4");
    // The running process does not read the token.
    give_join_token(&cluster, "n4", &[1, 2, 3]);
    run(&mut cluster.add_command(&["n4"]));
    run(cluster.cli().args(["--timeout", "60", "node", "remove", "n4"]));
    cluster.kill("n4");
    fs::remove_dir_all(&cluster.node("n4").data_dir).unwrap();
    cluster.restart("n4");
    is_refused(&cluster, "n4", OUTDATED);
}

/// An addition is interrupted, the operator removes the node, and an attacker has the join token of an
/// earlier attempt.
#[test]
fn the_removal_of_a_half_added_node_ends_all_its_join_tokens() {
    if !softhsm::ready() {
        return;
    }
    let mut cluster = Cluster::start_with_hsms(1);
    cluster.add_spare_node_with_hsm("n2");
    cluster.kill("n2");
    let hsm = cluster.make_hsm_faulty("n2");
    cluster.restart("n2");
    give_join_token(&cluster, "n2", &[1, 2, 3]);
    // The slow HSM keeps the node from becoming a member.
    hsm.set(&Faults { delay_ms: 10_000, ..Faults::default() });
    let mut add = cluster.add_command(&["n2"]).spawn().unwrap();
    wait_for("the node to catch up", LONG, || {
        cluster.log_of("n1").contains("caught up").then_some(())
    });
    add.kill().unwrap();
    add.wait().unwrap();
    cluster.kill("n2");
    hsm.set(&Faults::default());
    run(cluster.cli().args(["--timeout", "60", "node", "remove", "n2"]));
    fs::remove_dir_all(&cluster.node("n2").data_dir).unwrap();
    cluster.restart("n2");
    is_refused(&cluster, "n2", OUTDATED);
}

/// A recovered disk cannot know whether the lost majority accepted the token.
#[test]
fn a_recovery_ends_all_join_tokens() {
    let mut cluster = Cluster::start(1);
    let node = spare_node(&cluster.pki(), &cluster.dir.path().join("n2"), "n2");
    cluster.nodes.push(node);
    give_join_token(&cluster, "n2", &[1, 2, 3]);
    cluster.terminate("n1");
    let (n1, copy) = (cluster.node("n1").clone(), cluster.dir.path().join("copy"));
    fs::rename(&n1.data_dir, &copy).unwrap();
    let shares = [1, 2, 3].map(|it| format!("--share-file={}", cluster.share_file(it).display()));
    let mut begin = cluster.cli();
    begin.args(["recover", "begin", "--yes", "--data-dir"]).arg(copy);
    run(begin.arg("--config").arg(n1.config).args(&shares));
    cluster.restart("n1");
    run(cluster.cli_at("n1").args(["operator", "recover"]).args(&shares));
    cluster.restart("n2");
    is_refused(&cluster, "n2", OUTDATED);
}

/// A stolen disk or backup must have no join token.
#[test]
fn a_node_refuses_a_join_token_on_a_disk() {
    let mut cluster = Cluster::start(1);
    let node = spare_node(&cluster.pki(), &cluster.dir.path().join("n2"), "n2");
    cluster.nodes.push(node);
    let (token, _) = give_join_token(&cluster, "n2", &[1, 2, 3]);
    let on_disk = tempfile::NamedTempFile::new_in("/var/tmp").unwrap();
    fs::copy(&token, &on_disk).unwrap();
    // The configured path stays on the tmpfs.
    fs::remove_file(&token).unwrap();
    std::os::unix::fs::symlink(&on_disk, &token).unwrap();
    let ended = conclave().args(["server", "--config"]).arg(&cluster.node("n2").config).output();
    let stderr = String::from_utf8(ended.unwrap().stderr).unwrap();
    assert!(stderr.contains("the file is on a disk"), "{stderr}");
}

/// An attacker stalls the join of the real node, and comes with the same token, then with an older token.
#[test]
fn a_join_token_gives_the_root_key_to_one_process() {
    if !softhsm::ready() {
        return;
    }
    let mut cluster = Cluster::start_with_hsms(1);
    cluster.add_spare_node_with_hsm("n2");
    cluster.kill("n2");
    let hsm = cluster.make_hsm_faulty("n2");
    let (older, _) = give_join_token(&cluster, "n2", &[1, 2, 3]);
    let (used, _) = give_join_token(&cluster, "n2", &[1, 2, 3]);
    hsm.set(&Faults { delay_ms: 10_000, ..Faults::default() });
    cluster.restart("n2");
    wait_for("the node to catch up", LONG, || {
        cluster.log_of("n1").contains("caught up").then_some(())
    });
    cluster.kill("n2");
    hsm.set(&Faults::default());
    for (token, reason) in [(used, "another process has used this join token"), (older, OUTDATED)] {
        fs::remove_dir_all(&cluster.node("n2").data_dir).unwrap();
        configure_token(&cluster, "n2", &token);
        cluster.restart("n2");
        is_refused(&cluster, "n2", reason);
        cluster.kill("n2");
    }
    let list = ["--output", "json", "audit", "list", "--action", "AddNodes"];
    let listed = String::from_utf8(run(cluster.cli().args(list))).unwrap();
    assert!(listed.contains("another process has used"), "{listed}");

    give_join_token(&cluster, "n2", &[1, 2, 3]);
    cluster.restart("n2");
    wait_for("the node to be a member", LONG, || {
        cluster.log_of("n2").contains("this node is a member").then_some(())
    });
}

#[test]
fn a_join_token_does_not_replace_an_open_member() {
    let mut cluster = Cluster::start(3);
    let twin = spare_node(&cluster.pki(), &cluster.dir.path().join("twin"), "n3");
    // From here on, the name leads to the second machine.
    cluster.nodes.insert(0, twin);
    give_join_token(&cluster, "n3", &[1, 2, 3]);
    cluster.restart("n3");
    is_refused(&cluster, "n3", "replaces only a lost member");
}
