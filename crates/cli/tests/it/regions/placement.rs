//! Only nodes of allowed regions get the root key, and the status judges the survival goal.

use std::fs;

use conclave_hsm_faults::softhsm;
use conclave_proto::peer::members_client::MembersClient;
use conclave_proto::peer::replication_client::ReplicationClient;
use conclave_proto::peer::{ReleaseShareRequest, ShareChallengeRequest, StoreShareRequest};
use conclave_proto::raft::VoteRequest;
use conclave_seal::proof::HeldRoots;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use super::start;
use crate::attacks::attacker::memory_of;
use crate::harness::tls::{Ca, Certificate, Metrics, proving_channel};
use crate::harness::{Cluster, LONG, json, run, wait_for};

const K: &[usize] = &[1, 2, 3];
/// A region outside the list, and a certificate without a region.
const FOREIGN: [(&str, &str); 2] = [("us", "has the region us"), ("", "has no region")];

fn refusal(cluster: &Cluster, line: &str, shares: &[usize]) -> String {
    json(&mut cluster.command(line, shares)).expect_err(line)
}

fn placement(cluster: &Cluster) -> Value {
    json(&mut cluster.command("domain show", &[])).unwrap()["placement"].clone()
}

fn assert_empty(cluster: &Cluster, id: &str) {
    let domains = fs::read_dir(cluster.node(id).data_dir.join("domains"));
    assert_eq!(domains.map_or(0, Iterator::count), 0, "{id} has entered a domain");
}

#[test]
fn a_foreign_node_gets_no_root_key_at_an_init_or_an_admission() {
    let mut cluster = Cluster::start(1);
    for (region, cause) in FOREIGN {
        cluster.empty_in(&[region]);
        let refused = cluster.init_again(&["--regions", "eu"]).unwrap_err();
        assert!(refused.contains(cause), "{refused}");
        assert_empty(&cluster, "n1");
    }
    cluster.empty_in(&["eu"]);
    let created = cluster.init_again(&["--regions", "eu", "--survive", "zone"]).unwrap();
    assert_eq!(created["placement"]["goal_met"], false);

    cluster.add_spare_node("n2");
    let add = format!("node add n2={}", cluster.node("n2").peer);
    for (region, cause) in FOREIGN {
        cluster.restart_in("n2", region);
        let refused = refusal(&cluster, &add, K);
        assert!(refused.contains(cause) && refused.contains("allowed regions are eu"), "{refused}");
        assert_empty(&cluster, "n2");
    }

    // A join token has all approvals, and is refused too, until its region is allowed.
    let token = cluster.memory_dir.path().join("token");
    run(cluster.command("node token n2", K).arg("--out").arg(&token));
    let config = cluster.node("n2").config.clone();
    let text = format!("join_token = {token:?}\n{}", fs::read_to_string(&config).unwrap());
    fs::write(&config, text).unwrap();
    cluster.restart_in("n2", "us");
    wait_for("the audited refusal", LONG, || {
        let listed = cluster.command("audit list --principal node/n2", &[]).output().ok()?;
        String::from_utf8_lossy(&listed.stdout).contains("has the region us").then_some(())
    });
    assert_empty(&cluster, "n2");
    run(&mut cluster.command("domain set --regions eu,us", K));
    cluster.restart_in("n2", "us");
    wait_for("n2 to vote", LONG, || (cluster.own_status("n2")?["role"] == "voter").then_some(()));
}

#[test]
#[ignore = "long: processor time"]
fn a_member_with_a_foreign_certificate_neither_opens_nor_is_heard() {
    if !softhsm::ready() {
        return;
    }
    let mut cluster = start("a,a,b", "zone", &["--seal", "pkcs11"]);
    let keyring = memory_of(&cluster, "n1");
    for (region, cause) in FOREIGN {
        // Without this file, only the allowed regions keep the node sealed.
        cluster.terminate("n3");
        fs::remove_file(cluster.domain_dir("n3").join("region")).ok();
        cluster.issue_in("n3", region);
        cluster.restart("n3");
        let mut recover = cluster.command("operator recover", K);
        recover.arg(format!("--endpoints=https://{}", cluster.node("n3").api));
        let unsealed = String::from_utf8(cluster.enter_shares("n3", K).stderr).unwrap();
        let seen_by_n1 = cluster.nodes_at("n1").unwrap()[2].clone();
        assert_eq!(seen_by_n1["state"], "sealed");
        for text in [unsealed, json(&mut recover).unwrap_err(), seen_by_n1["detail"].to_string()] {
            assert!(text.contains(cause) && text.contains("allowed regions are a, b"), "{text}");
        }

        // A process that skips its own check, and even has the root key.
        let mut roots = HeldRoots::default();
        roots.insert(keyring.root_epoch(), keyring.root().duplicate());
        let certificate = Certificate::load(&cluster.dir.path().join("n3"), "node");
        let (ca, peer) = (Ca::of(&cluster.pki()), &cluster.node("n1").peer);
        let errors = Runtime::new().unwrap().block_on(async {
            let channel = proving_channel(peer, &certificate, &ca, ("n3", roots));
            let mut members = MembersClient::new(channel.clone());
            [
                members.share_challenge(ShareChallengeRequest::default()).await.unwrap_err(),
                members.release_share(ReleaseShareRequest::default()).await.unwrap_err(),
                members.store_share(StoreShareRequest::default()).await.unwrap_err(),
                ReplicationClient::new(channel).vote(VoteRequest::default()).await.unwrap_err(),
            ]
        });
        assert!(errors.iter().all(|error| error.message().contains(cause)), "{errors:?}");
    }
    let rotated = json(&mut cluster.command("operator rotate-root", &[])).unwrap();
    assert_eq!(rotated["missing"], json!(["n3"]));
    assert_eq!(cluster.shares_of("n3").len(), 1);

    cluster.restart_in("n3", "b");
    cluster.wait_state("n3", "open");
}

#[test]
#[ignore = "long: a further fault"]
fn bad_settings_change_nothing_and_the_goal_is_reported_everywhere() {
    let mut cluster = Cluster::start_with(3, &["--regions", "a,a,b", "--zones", "x,x,x"]);
    let doctor = |cluster: &Cluster| {
        String::from_utf8(cluster.cli().arg("doctor").output().unwrap().stdout).unwrap()
    };
    assert!(doctor(&cluster).contains("The loss of the zone x of a stops the domain"));
    for (flags, shares, cause) in [
        ("--survive zone", &[][..], "--regions"),
        ("--regions a", K, "the certificate of n3 has the region b"),
        ("--regions a,b", &[1, 2], "must approve the allowed regions a,b"),
        ("--regions a,b,a", K, "named twice"),
        ("--regions a,B", K, "not a valid region name"),
        ("--regions a,b --home c", K, "the home region c"),
        ("--regions a,b --survive region", K, "at least 3 allowed regions"),
        ("--regions a,b --survive all", K, "zone, region or standby"),
    ] {
        let refused = refusal(&cluster, &format!("domain set {flags}"), shares);
        assert!(refused.contains(cause), "{flags}: {refused}");
    }
    let mut as_user = cluster.cli_as("key-user");
    assert!(json(as_user.args(["domain", "set", "--no-home"])).unwrap_err().contains("Denied"));
    assert_eq!(placement(&cluster), Value::Null);

    // Approvals name the whole list, and do not outlive a later change.
    let mut approved = cluster.command("domain set --regions b,a,c --survive zone", &[]);
    for share in K {
        let file = cluster.dir.path().join(format!("approval-{share}"));
        let mut approve = cluster.cli();
        approve.args(["operator", "approve", "--allow-regions", "c,b,a", "--share-file"]);
        fs::write(&file, run(approve.arg(cluster.share_file(*share)))).unwrap();
        approved.arg("--approval").arg(file);
    }
    let note = String::from_utf8(approved.output().unwrap().stderr).unwrap();
    assert!(note.contains("The allowed region c has no node"), "{note}");
    let unmet = json(&mut approved).unwrap()["placement"].clone();
    run(&mut cluster.command("domain set --regions a,b", K));
    assert!(json(&mut approved).unwrap_err().contains("older than the last change"));
    let moved = refusal(&cluster, "node set-region n3 --region c", K);
    assert!(moved.contains("allows no node with the region c"), "{moved}");

    let goal_metric = |cluster: &Cluster| {
        Metrics::of(cluster, "n1").value("conclave_survival_goal_met_bool{goal=\"zone\"}")
    };
    let advice = unmet["advice"].as_str().unwrap();
    assert_eq!((unmet["goal_met"].as_bool(), goal_metric(&cluster)), (Some(false), 0));
    assert!(doctor(&cluster).contains(advice));
    assert!(String::from_utf8(run(cluster.cli().arg("status"))).unwrap().contains(advice));

    // A corrected zone needs a restart, and no approvals.
    cluster.terminate("n2");
    assert!(refusal(&cluster, "domain set", &[]).contains("n2 does not answer"));
    let config = cluster.node("n2").config.clone();
    fs::write(&config, fs::read_to_string(&config).unwrap().replace("\"x\"", "\"y\"")).unwrap();
    cluster.restart("n2");
    cluster.unseal("n2");
    let corrected = json(&mut cluster.command("domain set", &[])).unwrap();
    assert_eq!(corrected["moved"], json!(["n2"]));
    assert_eq!(corrected["placement"]["goal_met"], true);
    wait_for("the metric", LONG, || (goal_metric(&cluster) == 1).then_some(()));

    let rules = cluster.dir.path().join("rules");
    fs::create_dir(&rules).unwrap();
    let rule = "[residency.near]\nregions = [\"a\", \"b\"]\ntag = { data = \"near\" }\n";
    fs::write(rules.join("rules.toml"), rule).unwrap();
    run(cluster.command("apply --yes -f", &[]).arg(&rules));
    assert!(refusal(&cluster, "domain set --regions a,b,c", K).contains("near"));
    assert_eq!(placement(&cluster)["regions"], json!(["a", "b"]));

    // Four voters in three zones do not survive the larger zone, and two voters survive nothing.
    cluster.add_spare_node("n4");
    let config = cluster.node("n4").config.clone();
    let text = fs::read_to_string(&config).unwrap().replace("zone = \"n4\"", "zone = \"x\"");
    fs::write(&config, text).unwrap();
    cluster.restart_in("n4", "a");
    let add = format!("node add n4={}", cluster.node("n4").peer);
    let set_region = "node set-region n3 --region a";
    for (line, shares) in [(add.as_str(), K), (set_region, K), ("node remove n3", &[])] {
        assert!(refusal(&cluster, line, shares).contains("--force"), "{line}");
    }
    assert_empty(&cluster, "n4");
    run(&mut cluster.command("node remove n3 --force", &[]));
    cluster.set_endpoints(&["n1"]);
    wait_for("the unmet goal", LONG, || (placement(&cluster)["goal_met"] == false).then_some(()));
}

/// Starts a node for each item of `regions`, and allows the regions a and b. Commands call only n1.
fn start_allowing_a_and_b(regions: &str) -> Cluster {
    let mut cluster = Cluster::start_with(regions.split(',').count(), &["--regions", regions]);
    cluster.set_endpoints(&["n1"]);
    run(&mut cluster.command("domain set --regions a,b", K));
    cluster
}

/// Asserts that the region b stays allowed for `cause`, until its node `id` is removed.
fn assert_b_stays_until_removal(cluster: &Cluster, id: &str, cause: &str) {
    let narrow = "domain set --regions a";
    let refused = refusal(cluster, narrow, K);
    assert!(refused.contains(cause), "{refused}");
    assert_eq!(placement(cluster)["regions"], json!(["a", "b"]));

    run(&mut cluster.command(&format!("--timeout 60 node remove {id}"), &[]));
    wait_for("a complete new root key", LONG, || {
        cluster.status().filter(|it| it["share_epoch"] != 1 && it["pending_epoch"].is_null())
    });
    run(&mut cluster.command(narrow, K));
    assert_eq!(placement(cluster)["regions"], json!(["a"]));
}

/// The old root key is still valid, and n3 has a share of it in the region b.
#[test]
#[ignore = "long: a further fault"]
fn the_regions_do_not_narrow_while_a_new_root_key_is_pending() {
    let mut cluster = start_allowing_a_and_b("a,a,b");
    cluster.kill("n3");
    let rotated = json(&mut cluster.command("--timeout 60 operator rotate-root", &[])).unwrap();
    assert_eq!(rotated["missing"], json!(["n3"]));
    assert_b_stays_until_removal(&cluster, "n3", "a new root key is pending");
}

/// The admission of n2 broke off, so n2 is no member, but may have the root key in the region b.
#[test]
#[ignore = "long: a further fault"]
fn the_regions_do_not_narrow_while_an_admission_is_unfinished() {
    let mut cluster = start_allowing_a_and_b("a");
    cluster.add_spare_node("n2");
    let config = cluster.node("n2").config.clone();
    let text = fs::read_to_string(&config).unwrap();
    fs::write(&config, format!("domain = \"{}\"\n{text}", "1".repeat(32))).unwrap();
    cluster.restart_in("n2", "b");
    let refused = json(&mut cluster.add_command(&["n2"])).unwrap_err();
    assert!(refused.contains("did not confirm its admission"), "{refused}");
    assert_b_stays_until_removal(&cluster, "n2", "n2 is admitted, but is no voter yet");
}
