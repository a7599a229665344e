//! The ways to two serving groups that the model of the fence finds, with real nodes.

use std::fs;
use std::process::Command;
use std::time::Instant;

use conclave_input::time::now_ms;
use conclave_prerequisites::has_programs;
use conclave_proto::peer::NodeStatusRequest;
use conclave_proto::peer::members_client::MembersClient;
use conclave_proto::v1::{ListFencesRequest, ResumeRequest};
use conclave_replica::DomainIdentity;
use conclave_replica::fence::verdict::QUIET_PERIOD;
use conclave_seal::DomainId;
use conclave_seal::operator::resume;
use conclave_seal::operator_share::OperatorShare;
use serde_json::Value;
use tokio::runtime::Runtime;

use super::start;
use crate::harness::keys::key;
use crate::harness::tls::{Ca, Certificate, Metrics, peer_channel};
use crate::harness::{Cluster, LONG, json, load, run, run_with_input, wait_for};

const K: &[usize] = &[1, 2, 3];

/// Stops all nodes, with equal logs.
fn start_and_stop(regions: &str) -> Cluster {
    let mut cluster = start(regions, "standby", &["--home", "a"]);
    let ids: Vec<_> = cluster.nodes.iter().map(|node| node.id.clone()).collect();
    cluster.wait_same_head(&ids.iter().map(String::as_str).collect::<Vec<_>>());
    for id in &ids {
        cluster.kill(id);
    }
    cluster
}

/// Starts a stopped node, and gives it the root key. A restart fences it at once.
fn start_fenced(cluster: &mut Cluster, id: &str) {
    cluster.restart(id);
    cluster.set_endpoints(&[id]);
    wait_for("the root key", LONG, || json(&mut cluster.command("operator recover", K)).ok());
}

fn promote_command(cluster: &Cluster, id: &str) -> Command {
    let mut command = cluster.command("standby promote", K);
    command.arg("--config").arg(&cluster.node(id).config);
    command
}

/// Promotes one of the stopped nodes of a site, while the other is fenced. Returns the promoted
/// node, which is the one with the newer log, and the output.
fn promote_site<'a>(cluster: &mut Cluster, [standby, other]: [&'a str; 2]) -> (&'a str, Value) {
    start_fenced(cluster, other);
    let result = json(&mut promote_command(cluster, standby));
    cluster.kill(other);
    match result {
        Err(error) if error.contains("has a newer log") => promote_site(cluster, [other, standby]),
        result => (standby, result.unwrap()),
    }
}

fn finish(cluster: &mut Cluster, id: &str) {
    cluster.restart(id);
    cluster.set_endpoints(&[id]);
    wait_for("the recovery", LONG, || json(&mut cluster.command("recover finish", K)).ok());
}

/// The text of `doctor` at `id`, if it fails because of a second promotion.
fn doctor_finds_second_group(cluster: &Cluster, id: &str) -> Option<String> {
    let output = cluster.cli_at(id).arg("doctor").output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    (!output.status.success() && text.contains("has found a second group")).then_some(text)
}

#[test]
#[ignore = "long: waits"]
fn two_sites_that_both_promote_are_warned_and_find_each_other() {
    let mut cluster = start_and_stop("a,a,b,b");
    let (earlier, first) = promote_site(&mut cluster, ["n3", "n4"]);
    finish(&mut cluster, earlier);
    let only_here = key(&cluster, &["create"]).unwrap()["key_id"].as_str().unwrap().to_owned();
    cluster.kill(earlier);
    let (later, second) = promote_site(&mut cluster, ["n1", "n2"]);
    for output in [first, second] {
        assert_eq!(output["verdict"], "lossless-unless-promoted", "{output}");
        assert_eq!(output["may_lose_writes"], true, "{output}");
    }
    finish(&mut cluster, later);
    assert_eq!(doctor_finds_second_group(&cluster, later), None);

    // One site replaces the identity key, and the other restarts, before the line is back.
    let old_shares = cluster.deal_operator_shares();
    let new_shares = cluster.use_operator_shares(old_shares);
    cluster.restart(earlier);
    cluster.unseal(earlier);
    for (id, other, order) in [(earlier, later, "later"), (later, earlier, "earlier")] {
        let text = wait_for("doctor to fail", LONG, || doctor_finds_second_group(&cluster, id));
        let peer = &cluster.node(other).peer;
        assert!(text.contains(&format!("{peer} was promoted or recovered {order}")), "{text}");
    }
    for id in [earlier, later] {
        assert_eq!(cluster.own_status(id).unwrap()["state"], "open");
        assert_eq!(Metrics::of(&cluster, id).value("conclave_peer_false_proofs_total"), 0);
    }

    // The operators follow the guide, and keep the later group.
    let backups = cluster.dir.path().join("given-up");
    run(cluster.cli_at(earlier).args(["backup", "create", "--to"]).arg(&backups));
    cluster.kill(earlier);
    let old_files: Vec<_> = K.iter().map(|number| cluster.share_file(*number)).collect();
    cluster.use_operator_shares(new_shares);
    cluster.set_endpoints(&[later]);
    let mut import = cluster.command("backup import-keys --yes", K);
    for file in old_files {
        import.arg("--share-file").arg(file);
    }
    run(import.arg(&backups));
    key(&cluster, &["describe", &only_here]).unwrap();
    wait_for("the finding to end", 2 * LONG, || {
        doctor_finds_second_group(&cluster, later).is_none().then_some(())
    });
}

#[test]
#[ignore = "long: waits"]
fn a_recovery_that_is_no_promotion_asks_nobody() {
    let mut cluster = start_and_stop("a,a,b");
    let old_disk = cluster.dir.path().join("n1-old");
    fs::rename(&cluster.node("n1").data_dir, &old_disk).unwrap();
    let mut begin = cluster.command("recover begin --yes", K);
    run(begin.arg("--data-dir").arg(old_disk).arg("--config").arg(&cluster.node("n1").config));
    run(promote_command(&cluster, "n3").args(["--switched-off", "n1,n2"]));
    finish(&mut cluster, "n3");
    finish(&mut cluster, "n1");

    // The promoted node asks twice, which gives the recovered node the time for a round too.
    wait_for("the promoted node to ask", LONG, || doctor_finds_second_group(&cluster, "n3"));
    cluster.kill("n3");
    cluster.restart("n3");
    cluster.unseal("n3");
    wait_for("it to ask again", LONG, || doctor_finds_second_group(&cluster, "n3"));
    assert_eq!(doctor_finds_second_group(&cluster, "n1"), None);
}

/// Runs `command` in a terminal, and types `line`. Returns whether it succeeds, and the screen.
fn run_at_terminal(command: &Command, line: &str) -> (bool, String) {
    let words = [command.get_program()].into_iter().chain(command.get_args());
    let words: Vec<_> = words.map(|word| format!("'{}'", word.to_str().unwrap())).collect();
    let mut script = Command::new("script");
    script.args(["--quiet", "--return", "/dev/null", "--command"]).arg(words.join(" "));
    let output = run_with_input(script.env("SHELL", "/bin/sh"), format!("{line}\n").as_bytes());
    (output.status.success(), String::from_utf8_lossy(&output.stdout).into_owned())
}

#[test]
#[ignore = "long: waits"]
fn a_terminal_asks_whether_a_silent_member_was_promoted() {
    if !has_programs(&["script"]) {
        return;
    }
    let mut cluster = start("a,a,b", "standby", &["--home", "a"]);
    let domain = cluster.status().unwrap()["domain"].as_str().unwrap().to_owned();
    // No log is newer than the standby's.
    cluster.kill("n2");
    cluster.set_endpoints(&["n1", "n3"]);
    key(&cluster, &["create"]).unwrap();
    cluster.kill("n1");
    cluster.kill("n3");
    start_fenced(&mut cluster, "n2");

    let mut promote = promote_command(&cluster, "n3");
    let (is_done, screen) = run_at_terminal(&promote, "no");
    assert!(!is_done && screen.contains("not confirmed"), "{screen}");
    assert!(screen.contains("and nobody will. Check these above all: n1."), "{screen}");
    let (is_done, screen) = run_at_terminal(&promote, &domain);
    assert!(is_done && screen.contains("lossless-unless-promoted"), "{screen}");
    let (is_done, screen) = run_at_terminal(promote.args(["--switched-off", "n1"]), "no");
    assert!(is_done && !screen.contains("to continue"), "{screen}");

    // A quorum that was switched off at the prompt may have just answered a poll.
    cluster.kill("n2");
    let began = Instant::now();
    let (is_done, screen) = run_at_terminal(&promote_command(&cluster, "n3"), &domain);
    assert!(is_done && screen.contains("may-lose-writes"), "{screen}");
    assert!(began.elapsed() >= 2 * QUIET_PERIOD, "the command does not wait after the prompt");
}

/// Sends a survey to n1 with the TLS key of n3, and without a root key.
async fn survey_without_proof(cluster: &Cluster, own: &Value) -> tonic::Status {
    let stolen = Certificate::load(cluster.node("n3").config.parent().unwrap(), "node");
    let channel = peer_channel(&cluster.node("n1").peer, &stolen, &Ca::of(&cluster.pki()));
    let domain: DomainId = cluster.env()["CONCLAVE_DOMAIN"].parse().unwrap();
    let target =
        DomainIdentity::new("dev", domain.0).addressed_to(own["raft_id"].as_u64().unwrap());
    let mut client = MembersClient::with_interceptor(channel, target.unwrap());
    let request = NodeStatusRequest { requester: u64::MAX, is_survey: true };
    client.node_status(request).await.unwrap_err()
}

#[test]
#[ignore = "long: waits"]
fn a_statement_of_resume_that_arrives_after_a_promotion_lifts_no_surveyed_fence() {
    let mut cluster = start("a,a,b", "standby", &["--home", "a"]);
    cluster.kill("n2");
    cluster.set_endpoints(&["n1", "n3"]);
    key(&cluster, &["create"]).unwrap();
    cluster.kill("n1");
    cluster.kill("n3");
    for id in ["n1", "n2"] {
        cluster.restart(id);
        assert!(cluster.enter_shares(id, K).status.success());
    }
    let runtime = Runtime::new().unwrap();
    let _entered = runtime.enter();
    let client = load::client(&cluster, 0, LONG);
    let endpoints: Vec<_> = client.endpoints().collect();
    let [n1, n2] = [0, 1].map(|nth| client.at(endpoints[nth]).unwrap());

    // The operator signs, and the command fails before its statement arrives.
    let fences = wait_for("both fences", LONG, || {
        let fences = runtime.block_on(n1.list_fences(ListFencesRequest {})).ok()?.value.fences;
        (fences.len() == 2).then_some(fences)
    });
    let share = OperatorShare::from_text(fs::read_to_string(cluster.share_file(1)).unwrap().trim());
    let challenges = fences.into_iter().map(|fence| fence.challenge).collect();
    let statement = Some(resume::sign(&share.unwrap(), "dev", challenges, now_ms()));
    let request = ResumeRequest { statement };

    let own = cluster.own_status("n1").unwrap();
    let refusal = runtime.block_on(survey_without_proof(&cluster, &own));
    assert!(refusal.message().contains("needs the proof of a root key"), "{refusal}");

    cluster.stop_process("n1");
    let promoted = json(&mut promote_command(&cluster, "n3")).unwrap();
    assert_eq!(promoted["verdict"], "lossless-unless-promoted", "{promoted}");
    cluster.continue_process("n1");

    // n1 has missed the survey, which shows that the statement has not merely expired.
    let refusal = runtime.block_on(n2.resume(request.clone())).unwrap_err();
    assert!(format!("{refusal:?}").contains("InvalidState"), "{refusal:?}");
    runtime.block_on(n1.resume(request)).unwrap();
    let fences = runtime.block_on(n2.list_fences(ListFencesRequest {})).unwrap().value.fences;
    assert_eq!(fences.iter().map(|fence| &fence.name).collect::<Vec<_>>(), ["n2"]);
    let mut create = cluster.cli_at("n1");
    create.env_remove("CONCLAVE_DOMAIN").args(["--timeout", "3", "key", "create"]);
    assert_eq!(create.output().unwrap().status.code(), Some(3));
}
