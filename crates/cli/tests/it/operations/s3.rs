//! Backups in S3, from the command line and from the node's job. The crate `conclave-backup` tests
//! the client itself.

use std::fs;
use std::path::Path;
use std::process::Command;

use conclave_s3_mock::{Response, Store, self_signed_parameters};
use serde_json::{Value, json};

use super::backup::backup;
use super::restore::with_shares;
use crate::harness::traffic::add_large_entries;
use crate::harness::{Cluster, LONG, json, keys, run, wait_for};

const GIVEN: &str = "team~zürich/";
/// Release 822d0acf writes the backups of [`GIVEN`] here.
const ENCODED: &str = "team%7Ez%C3%BCrich/";

/// Removes the `AWS_*` variables of the machine, and leads the command to `store`.
fn cli(cluster: &Cluster, store: &Store) -> Command {
    let mut cli = cluster.cli();
    for (name, _) in std::env::vars_os().filter(|it| it.0.as_encoded_bytes().starts_with(b"AWS_")) {
        cli.env_remove(name);
    }
    cli.envs(store.variables());
    cli
}

fn command(cluster: &Cluster, store: &Store, verb: &str, prefix: &str) -> Command {
    backup(cli(cluster, store), verb, Path::new(&format!("s3://bucket/{prefix}")))
}

/// The ids of the backups, oldest first. Each must be valid.
fn verified(cluster: &Cluster, store: &Store, prefix: &str) -> Vec<Value> {
    let report = json(&mut command(cluster, store, "verify", prefix)).unwrap();
    report["backups"].as_array().unwrap().iter().map(|it| it["id"].clone()).collect()
}

#[test]
fn backups_under_the_encoded_prefix_are_used_until_the_retention_deletes_them() {
    let (cluster, store) = (Cluster::start(1), Store::start());
    let create = |prefix: &str, keep: &str| {
        json(command(&cluster, &store, "create", prefix).args(["--keep", keep]))
    };
    let new_id = |prefix: &str| create(prefix, "9").unwrap()["id"].clone();
    let ids = [ENCODED, ENCODED, ENCODED, GIVEN].map(new_id);
    let listed = json(&mut command(&cluster, &store, "list", GIVEN)).unwrap();
    assert_eq!(listed["backups"].as_array().unwrap().len(), 4);
    let mut restore = with_shares(&cluster, command(&cluster, &store, "restore", GIVEN));
    run(restore.args(["--dry-run", "--backup", ids[0].as_str().unwrap()]));

    // Credentials for the given prefix alone neither fail nor touch the encoded prefix.
    let before = store.bucket().keys(ENCODED);
    store.bucket().set_rule(|request| {
        let is_manifest = request.target().starts_with(&format!("{ENCODED}backups/"));
        is_manifest.then(|| Response::error(403, "AccessDenied"))
    });
    let made = create(GIVEN, "1").unwrap();
    assert_eq!(
        (&made["deleted"], &made["bucket_keeps_versions"]),
        (&json!([ids[3]]), &json!(false))
    );
    assert_eq!(store.bucket().keys(ENCODED), before);

    // A locked manifest keeps its data, and does not stop the deletion of an older backup.
    let locked = format!("{}.manifest", ids[1].as_str().unwrap());
    store.bucket().set_rule(move |request| {
        let is_locked = request.method == "DELETE" && request.key.ends_with(&locked);
        is_locked.then(|| Response::error(403, "AccessDenied"))
    });
    let error = create(GIVEN, "3").unwrap_err();
    let words = ["was written and verified", "AccessDenied", ids[0].as_str().unwrap()];
    assert!(words.iter().all(|word| error.contains(word)), "{error}");
    assert_eq!(
        verified(&cluster, &store, GIVEN)[..3],
        [&ids[1], &ids[2], &made["id"]].map(Value::clone)
    );

    // A copy under the given prefix is the same backup, and counts once.
    store.bucket().set_rule(|_| None);
    let old_keys = store.bucket().keys(ENCODED);
    for key in old_keys {
        let object = store.bucket().objects[&key].clone();
        store.bucket().objects.insert(key.replace(ENCODED, GIVEN), object);
    }
    assert_eq!(create(GIVEN, "4").unwrap()["deleted"], json!([ids[1]]));
    assert_eq!(verified(&cluster, &store, ENCODED), [ids[2].clone()]);

    let foreign =
        ["backups//a", "audit/\u{1}", "snapshots/notes.txt"].map(|it| GIVEN.to_owned() + it);
    store.bucket().objects.extend(foreign.clone().map(|key| (key, b"foreign".to_vec())));
    store.bucket().has_object_lock = true;
    let mut last = cli(&cluster, &store);
    last.args(["backup", "create", "--keep", "1", "--to", &format!("s3://bucket/{GIVEN}")]);
    let text = String::from_utf8(run(&mut last)).unwrap();
    assert!(text.contains("The bucket keeps versions") && !text.contains("Deleted"), "{text}");
    assert_eq!(verified(&cluster, &store, GIVEN).len(), 1);
    let keys = store.bucket().keys("");
    assert!(
        keys.len() == 3 + foreign.len() && foreign.iter().all(|it| keys.contains(it)),
        "{keys:?}"
    );
}

#[test]
fn the_snapshot_of_an_unfinished_backup_stays_until_it_is_old() {
    let (cluster, store) = (Cluster::start(1), Store::start());
    let create = || json(command(&cluster, &store, "create", "eu").args(["--keep", "1"]));
    let snapshots = || store.bucket().keys("eu/snapshots/");
    store.bucket().set_rule(|request| {
        let is_manifest = request.method == "PUT" && request.key.ends_with(".manifest");
        is_manifest.then(|| Response::error(403, "AccessDenied"))
    });
    create().unwrap_err();
    let [unfinished] = snapshots().try_into().unwrap();

    store.bucket().set_rule(|_| None);
    create().unwrap();
    assert!(snapshots().contains(&unfinished));

    // A store that dates everything to 2020 has a slow clock, or this machine has a fast one.
    store.bucket().has_slow_clock = true;
    store.bucket().upload_times.clear();
    create().unwrap();
    assert!(snapshots().contains(&unfinished));

    store.bucket().has_slow_clock = false;
    create().unwrap();
    assert!(!snapshots().contains(&unfinished));
    assert_eq!(verified(&cluster, &store, "eu").len(), 1);
}

#[test]
#[ignore = "long: sustained load"]
fn each_prefix_keeps_its_own_copy_of_a_shared_segment() {
    let (cluster, store) = (Cluster::start(1), Store::start());
    let key = keys::key(&cluster, &["create"]).unwrap()["arn"].as_str().unwrap().to_owned();
    add_large_entries(&cluster, &key, &["n1"], 2_100);
    let create = |prefix: &str, keep: &str| {
        json(command(&cluster, &store, "create", prefix).args(["--keep", keep])).unwrap()["id"]
            .clone()
    };
    let first_segments =
        |prefix: &str| store.bucket().keys(&format!("{prefix}audit/00000001-")).len();
    let ids = [ENCODED, ENCODED, GIVEN].map(|prefix| create(prefix, "2"));
    assert_eq!([ENCODED, GIVEN].map(first_segments), [1, 1]);
    assert_eq!(verified(&cluster, &store, GIVEN), ids[1..]);
    let newest = create(GIVEN, "2");
    assert_eq!(store.bucket().keys(ENCODED), [""; 0]);
    assert_eq!(verified(&cluster, &store, GIVEN), [ids[2].clone(), newest]);
}

#[test]
fn the_job_writes_to_a_locked_bucket_with_a_private_certificate() {
    let mut cluster = Cluster::start(1);
    let key = rcgen::KeyPair::generate().unwrap();
    let certificate = self_signed_parameters("127.0.0.1").self_signed(&key).unwrap();
    let store = Store::start_with_tls(&certificate, &key);
    store.bucket().has_object_lock = true;
    let bundle = cluster.dir.path().join("store.pem");
    fs::write(&bundle, certificate.pem()).unwrap();
    run(command(&cluster, &store, "create", ENCODED).env("AWS_CA_BUNDLE", &bundle));

    let config = cluster.node("n1").config.clone();
    let schedule = format!("\n[backup]\nto = \"s3://bucket/{GIVEN}\"\nevery = \"1s\"\nkeep = 1\n");
    fs::write(&config, fs::read_to_string(&config).unwrap() + &schedule).unwrap();
    let mut variables = store.variables();
    variables.push(("AWS_CA_BUNDLE".to_owned(), bundle.display().to_string()));
    cluster.kill("n1");
    cluster.launch("n1", &variables);
    cluster.open_all(&["n1"]);
    wait_for("the retention", LONG, || {
        cluster.log_of("n1").contains("the bucket keeps versions").then_some(())
    });
    cluster.kill("n1");
    assert_eq!(store.bucket().keys(ENCODED), [""; 0]);
    run(command(&cluster, &store, "verify", GIVEN).env("AWS_CA_BUNDLE", &bundle));
}
