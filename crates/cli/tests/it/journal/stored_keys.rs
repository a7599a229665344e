//! Stored keys leave no value in any file, and come back after the loss of all disks.

use std::fs;

use conclave_crypto::{Entropy, SystemEntropy};
use conclave_proto::record::{StoredKeyAttribute, StoredKeyKind, StoredKeyType};
use conclave_proto::v1;
use serde_json::json;

use crate::harness::journal::{Site, group_size};
use crate::harness::run;
use crate::harness::scanner::{Marker, Scanner};

struct StoredValue {
    parent: &'static str,
    id: String,
    value: Vec<u8>,
}

#[test]
fn no_file_has_a_value_and_a_restore_brings_the_stored_keys_back() {
    let mut site = Site::with_folder(1, &[]);
    allow_stored_keys(&site);
    site.call("key create --alias old");
    let mut all = vec![generate(&site, "alias/old", "disk")];
    let replaced = all[0].id.clone();
    let backup = site.turn_on("require");

    // Only the journal has the second version of one parent, and all of the other.
    site.call("key rotate old");
    site.call("key create --alias new");
    let attribute = random_bytes();
    for parent in ["alias/old", "alias/new"] {
        all.extend(register(&site, parent, &attribute));
    }
    let mut destroy = site.cluster.command("stored-key destroy old --name disk", &[]);
    let refused = destroy.output().unwrap();
    assert!(String::from_utf8_lossy(&refused.stderr).contains("is active"), "{refused:?}");
    site.call("stored-key destroy old --name disk --deactivate");
    all.push(generate(&site, "alias/old", "disk"));
    site.wait_until_saved();

    let mut markers: Vec<_> =
        all.iter().map(|it| Marker { what: "a value", bytes: it.value.clone() }).collect();
    markers.push(Marker { what: "an attribute", bytes: attribute });
    let scanner = Scanner::new(&markers);
    assert_no_file_has(&site, &scanner, "before.jsonl");

    site.destroy();
    let report = site.restore(&["--backup", &backup]);
    let expected = json!({
        "new": all.len() - 1, "changed": 1, "lost_names": [], "maybe_deleted": [], "orphaned": [],
        "unreadable": [], "unchecked": 0,
    });
    assert_eq!(report["journal"]["stored_keys"], expected, "{report}");
    let successor = site.call("stored-key describe old --name disk");
    assert_eq!(successor["stored_key_id"], all.last().unwrap().id);
    let listed = |flag| site.call(&format!("stored-key list old{flag}"))["stored_keys"].clone();
    assert_eq!(listed("").as_array().unwrap().len(), group_size() + 1);
    assert_eq!(listed(" --destroyed")[0]["stored_key_id"], replaced);
    site.call(&format!("stored-key undelete old --id {replaced} --new-name earlier"));
    let values = site.for_each(&all, async |client, it| read(client, it.parent, &it.id).await);
    assert!(values.iter().eq(all.iter().map(|it| &it.value)), "a value has changed");
    assert_no_file_has(&site, &scanner, "after.jsonl");
}

/// Gives the site's own principal the actions that no built-in role has.
pub(super) fn allow_stored_keys(site: &Site) {
    let statement = json!({ "Effect": "Allow", "Action": "kms:*StoredKey", "Resource": "*" });
    let policy = site.path("role.json");
    fs::write(&policy, json!({ "Version": "2012-10-17", "Statement": statement }).to_string())
        .unwrap();
    site.call(&format!("role create keeper --policy {}", policy.display()));
    let roles = ["operator", "key-administrator", "key-user", "key-importer", "auditor", "keeper"];
    let mut set_roles = site.cluster.cli_as("operator");
    set_roles.args(["principal", "set-roles", "dev"]);
    run(set_roles.args(roles.iter().flat_map(|role| ["--role", *role])));
}

fn random_bytes() -> Vec<u8> {
    let mut bytes = vec![0; 32];
    SystemEntropy.fill(&mut bytes);
    bytes
}

fn generate(site: &Site, parent: &'static str, name: &str) -> StoredValue {
    let created = site.call(&format!("stored-key create {parent} --name {name}"));
    assert_eq!(created["unsaved"], false);
    let id = created["stored_key_id"].as_str().unwrap().to_owned();
    let value = site.for_each([&id], async |client, id| read(client, parent, id).await).remove(0);
    StoredValue { parent, id, value }
}

/// Stores a group of given values. Each is readable as soon as its creation returns.
fn register(site: &Site, parent: &'static str, attribute: &[u8]) -> Vec<StoredValue> {
    site.for_each(0..group_size(), async |client, _| {
        let value = random_bytes();
        let kind = StoredKeyKind::SecretData.into();
        let attribute =
            StoredKeyAttribute { name: "x-note".to_owned(), index: 0, value: attribute.to_vec() };
        let request = v1::CreateStoredKeyRequest {
            key_id: parent.to_owned(),
            r#type: Some(StoredKeyType { kind, ..Default::default() }),
            value: value.clone(),
            attributes: vec![attribute],
            ..Default::default()
        };
        let id = client.create_stored_key(request).await.unwrap().value.stored_key_id;
        assert!(read(client, parent, &id).await == value);
        StoredValue { parent, id, value }
    })
}

async fn read(client: &conclave_client::Client, parent: &str, id: &str) -> Vec<u8> {
    let request = v1::GetStoredKeyRequest { key_id: parent.into(), stored_key_id: id.into() };
    client.get_stored_key(request).await.unwrap().value.value
}

/// Scans the node's directory with its log, the repository, and a new export of the audit log.
fn assert_no_file_has(site: &Site, scanner: &Scanner, export: &str) {
    let export = site.path(export);
    run(site.cluster.cli().args(["audit", "export", "--out"]).arg(&export));
    let mut files = Vec::new();
    for dir in [site.cluster.dir.path().join("n1"), site.path("")] {
        let (scanned, found) = scanner.scan_dir(&dir);
        assert!(found.is_empty(), "{found:#?}");
        files.extend(scanned);
    }
    assert!(fs::read_to_string(&export).unwrap().contains("GetStoredKey"));
    for name in ["raft", "log", "audit", "keys"] {
        assert!(files.iter().any(|file| file.iter().any(|part| part == name)), "{name}: {files:?}");
    }
}
