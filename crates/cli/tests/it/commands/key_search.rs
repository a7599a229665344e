//! Sorted and filtered keys in `conclave key list` and the console, against a scripted node.

use conclave_proto::v1;
use serde_json::json;
use tonic::Code;

use crate::access::accounts::services::Console;
use crate::common::{CliFixture, ScriptedResponse};

#[test]
fn a_sorted_list_follows_its_pages_and_names_an_old_node() {
    let world = CliFixture::with_one_account(|call| {
        let request: v1::SearchKeysRequest = call.decode();
        if request.reverse {
            return ScriptedResponse::Error(Code::Unimplemented, "Unimplemented", "");
        }
        let key_id = format!("after:{}", request.marker);
        ScriptedResponse::of(&v1::SearchKeysResponse {
            keys: vec![v1::FoundKey { key_id, ..Default::default() }],
            next_marker: request.marker.is_empty().then(|| "more".to_owned()),
            total: 2,
            unsearched: 3,
            ..Default::default()
        })
    });
    let found = world.json(&["key", "list", "--sort", "alias"]);
    assert!(found["keys"][1]["key_id"] == "after:more" && found["unsearched"] == 3, "{found}");
    let first = world.ok(&["key", "list", "--state", "Enabled", "--limit", "1"]);
    assert!(first.contains("1 of 2 shown") && !first.contains("after:more"), "{first}");
    let error = world.fails(1, &["key", "list", "--reverse"]);
    assert!(error.contains("too old to sort"), "{error}");
}

#[test]
fn the_console_lists_the_keys_of_an_older_node_but_filters_none() {
    let world = CliFixture::with_node(|call| match call.path.rsplit('/').next().unwrap() {
        "ListKeys" => {
            let marker = call.decode::<v1::ListKeysRequest>().marker;
            let key = v1::KeyListEntry { key_id: format!("key{marker}"), ..Default::default() };
            let next_marker = marker.is_empty().then(|| "2".to_owned());
            let page = v1::ListKeysResponse { keys: vec![key], next_marker, ..Default::default() };
            ScriptedResponse::of(&page)
        }
        "DescribeKey" => {
            let description = format!("of {}", call.decode::<v1::DescribeKeyRequest>().key_id);
            let key = v1::KeyMetadata { description, ..Default::default() };
            ScriptedResponse::of(&v1::DescribeKeyResponse { key_metadata: Some(key) })
        }
        _ => ScriptedResponse::Error(Code::Unimplemented, "Unimplemented", ""),
    });
    let console = Console::start(world.command(&["console", "--output", "json"]));
    for (request, expected) in [
        (json!({}), r#""next":"plain:2""#),
        (json!({ "marker": "plain:2" }), "of key2"),
        (json!({ "search": "demo" }), "of alias/demo"),
    ] {
        let page = console.call("keys/list", &request);
        assert!(page.contains(expected) && page.contains("too old to sort"), "{page}");
    }
    let unused = console.post("/api/keys/list", &json!({ "query": { "unused_for_days": 90 } }));
    assert!(unused.contains("too old to filter") && !unused.contains("of key"), "{unused}");
}
