//! From a released commit to this build, and back. `scripts/compatibility/build-release` builds the release.

use std::process::Command;

use conclave_store::FEATURE_LEVEL;

use super::load::Load;
use super::{replace_binaries, replace_binary};
use crate::harness::{Cluster, LONG, json, run, run_with_input, wait_for};
use crate::operations::upgrade::upgrade;

const PLAINTEXT: &[u8] = b"stored with the release";

#[test]
#[ignore = "needs a second build: run `scripts/soak upgrade`"]
fn an_upgrade_from_the_release_and_back_fails_no_request() {
    let released = std::env::var("CONCLAVE_RELEASED_BIN").expect("the output of build-release");
    // Each version must read the snapshots of the other version too.
    let mut cluster = Cluster::start_binary(&released, 3, &["--snapshot-entries", "200"]);
    let env = cluster.env().clone();
    let released_cli = |args: &[&str]| {
        let mut command = Command::new(&released);
        command.envs(&env).args(args);
        command
    };
    run(&mut released_cli(&["key", "create", "--alias", "alias/old"]));
    let encrypted =
        run_with_input(&mut released_cli(&["encrypt", "--key", "alias/old"]), PLAINTEXT);
    assert!(encrypted.status.success(), "{encrypted:?}");
    let assert_both_versions_decrypt = |cluster: &Cluster| {
        for mut command in [released_cli(&[]), cluster.cli()] {
            let decrypted = run_with_input(command.arg("decrypt"), &encrypted.stdout);
            assert_eq!(decrypted.stdout, PLAINTEXT, "{decrypted:?}");
        }
    };

    // At level 1, this Deny from AWS denies nobody.
    let is_level_1 = upgrade(&cluster, &["status"]).unwrap()["feature_level"] == 1;
    let policy = r#"{"Statement": [{"Effect": "Allow", "Principal": "*", "Action": "*", "Resource": "*"},
        {"Sid": "Mfa", "Effect": "Deny", "Principal": "*", "Action": "kms:Encrypt", "Resource": "*",
         "Condition": {"Null": {"aws:MultiFactorAuthPresent": "true"}}}]}"#;
    let put = &mut released_cli(&["key", "policy", "put", "alias/old"]);
    assert!(run_with_input(put, policy.as_bytes()).status.success());
    let may_encrypt = |cluster: &Cluster| {
        run_with_input(cluster.cli().args(["encrypt", "alias/old"]), PLAINTEXT).status.success()
    };

    let load = Load::start(&cluster);
    for binary in [None, Some(released.as_str()), None] {
        replace_binaries(&mut cluster, &load, binary);
        assert_both_versions_decrypt(&cluster);
        assert_eq!(may_encrypt(&cluster), is_level_1);
    }
    let finalized = upgrade(&cluster, &["finalize", &FEATURE_LEVEL.to_string()]).unwrap();
    let changed = finalized["policy_changes"][0]["statement"].as_str();
    assert_eq!(changed, is_level_1.then_some("Mfa"), "{finalized}");
    assert!(!may_encrypt(&cluster));
    load.rewrite_every_key(&cluster);
    load.stop_and_verify();
    assert_both_versions_decrypt(&cluster);
    cluster.assert_consistent();
}

#[test]
#[ignore = "needs a second build: run `scripts/soak upgrade`"]
fn a_rekey_stays_pending_through_an_upgrade_and_completes_with_a_node_of_the_release() {
    let released = std::env::var("CONCLAVE_RELEASED_BIN").expect("the output of build-release");
    let mut cluster = Cluster::start_binary(&released, 5, &[]);
    let running = ["n1", "n2", "n3", "n4"];
    cluster.kill("n5");
    cluster.set_endpoints(&running);
    let rotate = |cluster: &Cluster, id: &str| {
        let mut command = cluster.cli_at(id);
        command.args(["--output", "json", "--timeout", "120", "operator", "rotate-root"]);
        assert_eq!(json(&mut command).unwrap()["missing"], serde_json::json!(["n5"]));
    };
    rotate(&cluster, "n1");
    run(cluster.cli().args(["key", "create", "--alias", "alias/old"]));
    let encrypted = run_with_input(cluster.cli().args(["encrypt", "alias/old"]), PLAINTEXT);

    for id in running {
        replace_binary(&mut cluster, id, None);
        assert!(!cluster.status_at(id).unwrap()["pending_epoch"].is_null());
        if id == "n2" {
            // A dealer of each version supersedes the pending rekey.
            rotate(&cluster, "n3");
            rotate(&cluster, "n2");
        }
    }
    cluster.restart("n5");
    cluster.unseal("n5");
    wait_for("the rekey to complete", LONG, || {
        cluster.status()?["pending_epoch"].is_null().then_some(())
    });
    replace_binary(&mut cluster, "n5", None);
    upgrade(&cluster, &["finalize", &FEATURE_LEVEL.to_string()]).unwrap();
    let decrypted = run_with_input(cluster.cli_at("n5").arg("decrypt"), &encrypted.stdout);
    assert_eq!(decrypted.stdout, PLAINTEXT, "{decrypted:?}");
    cluster.assert_consistent();
}
