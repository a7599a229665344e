//! The audit log tells the result of each procedure, and a region changes only on purpose.

use std::fs;

use serde_json::{Value, json};

use crate::harness::{Cluster, LONG, json, run, run_with_input, wait_for};

#[test]
#[ignore = "long: processor time"]
fn every_procedure_ends_with_its_result() {
    let mut cluster = Cluster::start(1);
    cluster.add_spare_node("n2");
    let add = format!("node add n2={}", cluster.node("n2").peer);
    let wrong_code = format!("{add} --start-code n2=K7QF2-MZD4A-K7QF2-MZD4A-K7QF2");
    let out = cluster.dir.path().join("out");
    let deal = format!("operator deal --shares-out {}", out.display());
    let backup = format!("backup create --to {}", out.display());
    for (line, shares, action, expected) in [
        (wrong_code.as_str(), &[5, 2, 4][..], "AddNodes", "dev refused end 2,4,5"),
        (&add, &[3], "AddNodes", "dev refused end 3"),
        (&deal, &[1, 4], "DealOperatorShares", "dev refused end 1,4"),
        ("operator change-seal n1 --to pkcs11", &[], "ChangeSeal", "dev refused end -"),
        ("node remove n1", &[], "RemoveNode", "dev refused end -"),
        ("node exclude n1", &[], "ExcludeNode", "dev refused end -"),
        ("node drain n1", &[], "DrainNode", "dev refused end -"),
        ("node undrain n1", &[], "UndrainNode", "dev success end -"),
        ("upgrade finalize 99", &[], "RaiseFeatureLevel", "dev refused end -"),
        ("operator prove", &[2], "ProveShare", "dev success - 2"),
        ("operator rotate-root", &[], "RotateRoot", "dev success commit -"),
        ("operator recover", &[1, 5], "Recover", "dev refused end 1,5"),
        ("operator recover", &[1, 3, 5], "Recover", "dev success end 1,3,5"),
        (&backup, &[], "CreateBackup", "dev success verified -"),
        (&add, &[1, 2, 3], "AddNodes", "dev success commit 1,2,3"),
    ] {
        let before = entries(&cluster, action).len();
        let output = cluster.command(line, shares).output().unwrap();
        assert_eq!(output.status.success(), expected.contains("success"), "{line}: {output:?}");
        wait_for(&format!("`{line}` to end with {expected}"), LONG, || {
            (entries(&cluster, action)[before..].last()? == expected).then_some(())
        });
    }

    // A removed node can write no closing entry, so the commit must tell the result.
    cluster.set_endpoints(&["n1", "n2"]);
    run(&mut cluster.command("node remove n1", &[]));
    cluster.set_endpoints(&["n2"]);
    let removal = entries(&cluster, "RemoveNode");
    assert!(removal.iter().any(|entry| entry == "dev success commit -"), "{removal:?}");
    assert!(removal.last().unwrap().starts_with("dev success"), "{removal:?}");
}

#[test]
fn an_unsealing_names_every_holder_and_share() {
    let mut cluster = Cluster::start(1);
    cluster.terminate("n1");
    cluster.restart("n1");
    // The last share arrives at a node that needs no more shares.
    for (holder, share) in [("auditor", 4), ("key-user", 1), ("operator", 5), ("dev", 2)] {
        let mut unseal = cluster.cli_as(holder);
        run(unseal.args(["operator", "unseal", "--share-file"]).arg(cluster.share_file(share)));
    }
    let mut found = wait_for("the deferred entries", LONG, || {
        Some(entries(&cluster, "Unseal")).filter(|found| found.len() >= 3)
    });
    found.retain(|entry| !entry.starts_with("dev"));
    found.sort();
    assert_eq!(found, ["auditor success - 4", "key-user success - 1", "operator success - 5"]);
}

#[test]
fn a_region_changes_only_with_the_approvals_of_the_operators() {
    let mut cluster = cluster_with_key_denied_in_virginia();
    for region in ["", "frankfurt"] {
        cluster.restart_in("n1", region);
        let refused = String::from_utf8(cluster.enter_shares("n1", &[1, 2, 3]).stderr).unwrap();
        let status = cluster.own_status("n1").unwrap();
        assert_eq!(status["state"], "sealed");
        for text in [&refused, &status["detail"].to_string()] {
            assert!(text.contains("the member has the region virginia"), "{text}");
        }
    }
    cluster.restart_in("n1", "virginia");
    cluster.unseal("n1");
    let set_region = "node set-region n1 --region frankfurt";
    assert!(json(&mut cluster.command(set_region, &[1, 2])).unwrap_err().contains("3 must"));
    assert_eq!(cluster.own_status("n1").unwrap()["region"], "virginia");
    let changed = json(&mut cluster.command(set_region, &[1, 2, 4])).unwrap();
    assert_eq!(changed["needs_restart"], true);
    assert_eq!(
        entries(&cluster, "SetNodeLocation"),
        ["dev refused end 1,2", "dev success commit 1,2,4"]
    );
    assert!(is_denied(&cluster), "the process still has the certificate for virginia");

    cluster.restart_in("n1", "frankfurt");
    cluster.unseal("n1");
    assert_eq!(cluster.own_status("n1").unwrap()["region"], "frankfurt");
    assert!(!is_denied(&cluster));
}

/// A version without the file `region` has let the certificate and the zone change.
#[test]
fn an_older_mismatch_keeps_the_node_open_and_the_deny_in_force() {
    let mut cluster = cluster_with_key_denied_in_virginia();
    fs::remove_file(cluster.domain_dir("n1").join("region")).unwrap();
    let config = cluster.node("n1").config.clone();
    let text = fs::read_to_string(&config).unwrap();
    fs::write(&config, text.replace("zone = \"n1\"", "zone = \"b\"")).unwrap();
    for _ in 0..2 {
        cluster.restart_in("n1", "");
        cluster.unseal("n1");
        assert!(is_denied(&cluster));
    }
    let doctor = || cluster.cli().arg("doctor").output().unwrap();
    let failed = wait_for("the finding", LONG, || {
        Some(doctor()).filter(|it| String::from_utf8_lossy(&it.stdout).contains("under both"))
    });
    assert!(!failed.status.success());
    assert!(String::from_utf8_lossy(&failed.stdout).contains("zone of the member"), "{failed:?}");

    let changed = json(&mut cluster.command("node set-region n1 --no-region", &[1, 2, 3]));
    assert_eq!(changed.unwrap()["needs_restart"], false);
    assert!(!is_denied(&cluster));
    assert!(!String::from_utf8_lossy(&doctor().stdout).contains("under both"));
}

/// The principal, the outcome, the step and the shares of each entry, oldest first.
fn entries(cluster: &Cluster, action: &str) -> Vec<String> {
    let listed = json(&mut cluster.command(&format!("audit list --action {action}"), &[]));
    let mut entries = listed.unwrap()["entries"].as_array().unwrap().clone();
    entries.sort_by_key(|entry| entry["index"].as_u64());
    let describe = |entry: &Value| {
        let parameter = |name: &str| {
            let found =
                entry["parameters"].as_array().unwrap().iter().find(|it| it["name"] == name);
            found.map_or("-", |it| it["value"].as_str().unwrap())
        };
        let [principal, outcome] = ["principal", "outcome"].map(|it| entry[it].as_str().unwrap());
        [principal, outcome, parameter("step"), parameter("shares")].join(" ")
    };
    entries.iter().map(describe).collect()
}

fn cluster_with_key_denied_in_virginia() -> Cluster {
    let cluster = Cluster::start_with(1, &["--regions", "virginia"]);
    let policy = json!({"Version": "2012-10-17", "Statement": [
        {"Effect": "Allow", "Principal": "*", "Action": "kms:*", "Resource": "*"},
        {"Effect": "Deny", "Principal": "*", "Action": "kms:Encrypt", "Resource": "*",
         "Condition": {"StringEquals": {"conclave:NodeRegion": "virginia"}}},
    ]});
    let file = cluster.dir.path().join("policy.json");
    fs::write(&file, policy.to_string()).unwrap();
    run(&mut cluster.command("key create --alias local", &[]));
    run(cluster.command("key policy put local --in", &[]).arg(file));
    assert!(is_denied(&cluster));
    cluster
}

fn is_denied(cluster: &Cluster) -> bool {
    let output = run_with_input(cluster.cli().args(["encrypt", "local"]), b"x");
    let is_denied = String::from_utf8_lossy(&output.stderr).contains("AccessDenied");
    assert_ne!(is_denied, output.status.success(), "{output:?}");
    is_denied
}
