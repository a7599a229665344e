//! The commands that go through all keys.

use conclave_proto::v1;
use serde_json::Value;
use tonic::Code;

use crate::common::{CliFixture, ScriptedResponse};
use crate::harness::{Cluster, run};

#[test]
fn commands_over_all_keys_make_no_call_for_a_single_key() {
    let cluster = Cluster::start(1);
    let dir = tempfile::tempdir().unwrap();
    let call = |line: &str| -> Value {
        let mut command = cluster.cli();
        command.current_dir(dir.path()).args(line.split_whitespace()).args(["--output", "json"]);
        serde_json::from_slice(&run(&mut command)).unwrap()
    };
    for _ in 0..3 {
        call("key create");
    }
    for line in ["report", "key list", "key inventory", "audit unused", "policy check --stored"] {
        call(line);
    }
    let log = call("audit list --limit 1000");
    let entries = log["entries"].as_array().unwrap();
    let count = |action: &str| entries.iter().filter(|entry| entry["action"] == action).count();
    let single =
        ["DescribeKey", "GetKeyPolicy", "ListGrants", "GetKeyRotationStatus", "GetKeyLastUsage"];
    assert_eq!((count("ListKeys"), single.map(count)), (5, [0; 5]));

    assert_eq!(call("bench --all-keys --seconds 1")["errors"], 0);
    let inventory = call("key inventory");
    let keys = inventory["keys"].as_array().unwrap();
    assert!(keys.len() == 3 && keys.iter().all(|key| key["last_use_ms"].is_u64()), "{inventory}");

    call("bench --op create-key --clients 1 --seconds 1");
    assert_eq!(call("key list --state PendingDeletion")["keys"], serde_json::json!([]));
}

#[test]
fn a_long_sorted_list_is_read_by_id_unless_the_node_is_older() {
    let world = CliFixture::with_one_account(|call| {
        let request: v1::SearchKeysRequest = call.decode();
        let by_id = request.sort == "id";
        if by_id && request.alias_contains == "older" {
            return ScriptedResponse::Error(Code::InvalidArgument, "ValidationException", "");
        }
        let is_first = request.marker.is_empty();
        let names = match (by_id, is_first) {
            (false, _) => vec!["sorted"],
            (true, true) => vec!["hidden", "unnamed", "B"],
            (true, false) => vec!["c", "a"],
        };
        let keys = names.into_iter().map(|name| {
            let aliases = Vec::from_iter((name != "unnamed").then(|| format!("alias/{name}")));
            let metadata = v1::KeyMetadata { aliases, ..Default::default() };
            let key_metadata = (name != "hidden").then_some(metadata);
            v1::FoundKey { key_id: name.to_owned(), key_metadata, ..Default::default() }
        });
        ScriptedResponse::of(&v1::SearchKeysResponse {
            keys: keys.collect(),
            next_marker: is_first.then(|| "more".to_owned()),
            total: 6_000,
            ..Default::default()
        })
    });
    for (flag, expected) in [
        ("--sort=alias", "a B c unnamed hidden"),
        ("--reverse", "c B a unnamed hidden"),
        ("--alias-contains=older", "sorted sorted"),
    ] {
        let found = world.json(&["key", "list", "--ids-only", flag]);
        let ids = found["keys"].as_array().unwrap().iter().map(|it| it["key_id"].as_str().unwrap());
        assert_eq!(Vec::from_iter(ids).join(" "), expected);
    }
}
