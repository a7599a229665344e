//! `conclave dev --domains`.

use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde_json::json;

use super::aws::Request;
use super::domains::{Domains, Process, usage_error};
use crate::harness::{self, LONG, conclave, run, wait_for};

#[test]
fn the_example_runs_in_three_domains_whatever_profile_the_user_has_set() {
    let example = "conclave key create --multi-region --alias orders >/dev/null
        conclave key replicate orders --to us >/dev/null
        conclave key replicate orders --to ap >/dev/null
        echo hello | conclave encrypt orders | conclave decrypt --profile us
        echo again | conclave encrypt orders | conclave decrypt --profile ap
        echo \"$AWS_SESSION_TOKEN$CONCLAVE_DEV_DIR\"; exit 7";
    let mut command = conclave();
    command.args(["dev", "--domains", "eu,us,ap", "--nodes", "1", "--exec", example]);
    let output = command.env("CONCLAVE_PROFILE", "real").env("AWS_SESSION_TOKEN", "t").output();
    let output = output.unwrap();
    let (stdout, stderr) =
        [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it)).into();
    assert_eq!(output.status.code(), Some(7), "{stderr}");
    let dir = stdout.strip_prefix("ready\nhello\nagain\n").expect(&stderr).trim();
    assert!(dir.starts_with('/') && !Path::new(dir).exists(), "{dir}");

    for (names, reason) in [
        ("eu", "2 or 3 different names"),
        ("eu,eu", "2 or 3 different names"),
        ("a,b,c,d", "2 or 3 different names"),
        ("eu,US", "not a valid"),
        ("eu,env", "another name"),
    ] {
        let error = usage_error(conclave().args(["dev", "--exec", "true", "--domains", names]));
        assert!(error.contains(reason), "{names}: {error}");
    }
}

#[test]
fn one_access_key_serves_both_regions_also_after_the_restart_of_a_node() {
    let domains = Domains::start();
    let call = |region: &str, operation: &str, body| {
        let request = Request::new(operation, &body);
        let request = request.sign(region, &domains.env["AWS_SECRET_ACCESS_KEY"]);
        request.send(&domains.env["AWS_ENDPOINT_URL_KMS"])
    };
    domains.signal("us", Signal::KILL);
    let key = call("eu", "CreateKey", json!({ "MultiRegion": true })).unwrap();
    let key = &key["KeyMetadata"]["KeyId"];
    let encrypted = call("eu", "Encrypt", json!({ "KeyId": key, "Plaintext": "AQ==" })).unwrap();

    let mut server = domains.cli("server --config us/n1/conclave.toml");
    let _restarted = Process(server.stderr(Stdio::null()).spawn().unwrap());
    let shares =
        [1, 2, 3].map(|it| format!("--share-file us/operator-shares/operator-share-0{it}"));
    let unseal = format!("--output json operator unseal {}", shares.join(" "));
    wait_for("the unseal", LONG, || {
        harness::json(domains.cli(&unseal).envs(domains.env_of("us"))).ok()
    });
    let replicate = json!({ "KeyId": key, "ReplicaRegion": "us" });
    wait_for("the link", LONG, || call("eu", "ReplicateKey", replicate.clone()).ok());
    let ciphertext = json!({ "CiphertextBlob": encrypted["CiphertextBlob"] });
    let decrypted =
        wait_for("the replica", LONG, || call("us", "Decrypt", ciphertext.clone()).ok());
    assert_eq!(decrypted["Plaintext"], "AQ==");
}

#[test]
#[ignore = "long: sustained load"]
fn two_domains_of_three_nodes_are_ready_within_15_seconds() {
    let began = Instant::now();
    let count = "ls -d \"$CONCLAVE_DEV_DIR\"/*/n?/data | wc -l";
    let stdout = run(conclave().args(["dev", "--domains", "eu,us", "--exec", count]));
    assert_eq!(stdout, b"ready\n6\n");
    println!("started and stopped in {:?}", began.elapsed());
    assert!(!harness::is_soak_run() || began.elapsed() < Duration::from_secs(15));
}
