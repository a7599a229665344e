//! A cluster whose certificates have no region gets regions and a goal, without a failed request.

use std::process::Command;

use conclave_store::FEATURE_LEVEL;
use serde_json::json;

use super::load::Load;
use super::replace_binary;
use crate::harness::{Cluster, json, run, run_with_input};
use crate::operations::upgrade::upgrade;

const REGIONS: [(&str, &str); 3] = [("n1", "a"), ("n2", "b"), ("n3", "c")];
const SET: &str = "domain set --regions a,b,c --survive region --home b";
const K: &[usize] = &[1, 2, 3];

fn without_regions(mut cluster: Cluster) -> Cluster {
    cluster.empty_in(&[""; 3]);
    cluster.init_again(&[]).unwrap();
    cluster
}

fn set_goal(cluster: &Cluster, load: Load) {
    let set = json(&mut cluster.command(SET, K)).unwrap();
    assert_eq!(set["placement"]["goal_met"], true);
    let regions: Vec<_> = set["nodes"].as_array().unwrap().iter().map(|it| &it["region"]).collect();
    assert_eq!(json!(regions), json!(["a", "b", "c"]));
    load.rewrite_every_key(cluster);
    load.stop_and_verify();
    cluster.assert_consistent();
}

/// The nodes run this version already, and so need an approval for their first region.
#[test]
#[ignore = "long: a further fault"]
fn upgraded_nodes_get_regions_one_after_the_other() {
    let mut cluster = without_regions(Cluster::start(3));
    let load = Load::start(&cluster);
    assert!(json(&mut cluster.command(SET, K)).unwrap_err().contains("n1 has no region"));
    for (id, region) in REGIONS {
        run(&mut cluster.command(&format!("node set-region {id} --region {region}"), K));
        cluster.restart_in(id, region);
        cluster.unseal(id);
    }
    set_goal(&cluster, load);
}

/// A single restart brings each node the new version and the new certificate.
#[test]
#[ignore = "needs a second build: run `scripts/soak upgrade`"]
fn a_cluster_of_the_release_gets_regions_with_its_upgrade() {
    let released = std::env::var("CONCLAVE_RELEASED_BIN").expect("the output of build-release");
    let mut cluster = without_regions(Cluster::start_binary(&released, 3, &[]));
    run(&mut cluster.command("key create --alias old", &[]));
    let ciphertext = run_with_input(cluster.cli().args(["encrypt", "old"]), b"text").stdout;
    let backups = cluster.dir.path().join("backups");
    run(Command::new(&released)
        .envs(cluster.env())
        .args(["backup", "create", "--to"])
        .arg(&backups));

    let load = Load::start(&cluster);
    for (id, region) in REGIONS {
        cluster.issue_in(id, region);
        replace_binary(&mut cluster, id, None);
        load.rewrite_every_key(&cluster);
    }
    assert!(json(&mut cluster.command(SET, K)).unwrap_err().contains("upgrade finalize"));
    upgrade(&cluster, &["finalize", &FEATURE_LEVEL.to_string()]).unwrap();
    set_goal(&cluster, load);
    assert_eq!(run_with_input(cluster.cli().arg("decrypt"), &ciphertext).stdout, b"text");
    let mut restore = cluster.command("drill restore old --region a", K);
    run(restore.arg("--from").arg(&backups).arg("--report-dir").arg(cluster.dir.path()));
}
