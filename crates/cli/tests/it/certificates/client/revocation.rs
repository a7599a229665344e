//! `certificate list` and `certificate revoke`.

use serde_json::json;

use super::{assert_fails, command, command_as, serial_in, succeed};
use crate::harness::{Cluster, json};

#[test]
fn a_revocation_stops_one_certificate_and_a_restore_says_how_to_repeat_it() {
    let cluster = Cluster::start(1);
    let key_user = |line| command_as(&cluster, "pki/key-user", line);
    let access_key = json(&mut key_user("access-key create")).unwrap()["access_key_id"].clone();
    let serial = serial_in(&cluster, "pki/key-user.pem");
    let list = |flags: &str| {
        succeed(&cluster, &format!("certificate list --principal key-user{flags}"))["certificates"]
            .clone()
    };
    let listed = list("");
    assert_eq!((&listed[0]["serial"], &listed[0]["state"]), (&json!(serial), &json!("valid")));
    assert!(listed[0]["last_use_ms"].is_u64() && listed[1].is_null(), "{listed}");
    assert_eq!(list(" --expiring 1h"), json!([]));
    assert_eq!(list(" --expiring 3650d"), listed);
    json(&mut command_as(&cluster, "pki/auditor", "access-key list")).unwrap();

    for (arguments, code, cause) in [
        ("0123", 1, "has not seen"),
        ("0123 --principal key-user", 1, "--unseen"),
        ("0123 --unseen", 2, "--principal"),
        ("pki/key-user.pem", 2, "--file"),
        ("--file pki/ca.pem", 2, "no certificate of a client or a node"),
    ] {
        assert_fails(command(&cluster, &format!("certificate revoke {arguments}")), code, cause);
    }
    for (line, warning) in [
        ("0123 --principal nobody".to_owned(), "nothing confirms"),
        (format!("{} --principal nobody", serial_in(&cluster, "pki/auditor.pem")), "of auditor"),
    ] {
        let revoked = succeed(&cluster, &format!("certificate revoke --unseen {line}"));
        assert!(revoked["warnings"][0].as_str().unwrap().contains(warning), "{revoked}");
    }
    succeed(&cluster, "pki init --cluster dev --dir other");
    succeed(&cluster, "pki issue client key-user --dir other --days 7 --out foreign");
    let revoked = succeed(&cluster, "certificate revoke --file foreign/key-user.pem");
    assert!(revoked["warnings"][0].as_str().unwrap().contains("another CA"), "{revoked}");
    succeed(&cluster, "backup create --to backups");
    let revoked = succeed(&cluster, &format!("certificate revoke {serial} --reason leak"));
    assert_eq!(revoked["revoked_serials"], json!([serial]));
    assert_eq!(revoked["deleted_access_keys"], json!([access_key]));
    assert_eq!(revoked["other_serials"], json!([]));
    assert_fails(key_user("access-key list"), 1, "is revoked");
    for line in ["status", "doctor"] {
        assert_fails(key_user(line), 1, "refuses your client certificate");
    }
    assert_eq!(list("")[0]["state"], "revoked");

    for out in ["spare", "unused"] {
        succeed(&cluster, &format!("pki issue client key-user --dir pki --days 7 --out {out}"));
    }
    json(&mut command_as(&cluster, "spare/key-user", "access-key list")).unwrap();
    let revoked = succeed(&cluster, "certificate revoke --file unused/key-user.pem");
    assert_eq!(revoked["warnings"], json!([]));
    assert_eq!(revoked["other_serials"], json!([serial_in(&cluster, "spare/key-user.pem")]));
    assert_fails(command_as(&cluster, "unused/key-user", "access-key list"), 1, "is revoked");
    json(&mut command_as(&cluster, "spare/key-user", "access-key list")).unwrap();

    succeed(&cluster, "audit export --out history.jsonl");
    let line = "backup restore backups --dry-run --history history.jsonl";
    let report = json(cluster.command(line, &[1, 2, 3]).current_dir(cluster.dir.path())).unwrap();
    let changes = report["undone"]["changes"].as_array().unwrap();
    let commands: Vec<_> = changes.iter().map(|change| change["command"].as_str()).collect();
    let expected = [serial, serial_in(&cluster, "unused/key-user.pem")].map(|serial| {
        format!("conclave certificate revoke {serial} --principal key-user --unseen")
    });
    assert_eq!(commands, expected.each_ref().map(|line| Some(line.as_str())), "{changes:?}");
    succeed(&cluster, expected[0].strip_prefix("conclave ").unwrap());
}
