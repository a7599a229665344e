//! `conclave key list` with an order or a filter, against a scripted node.

use conclave_proto::v1;
use tonic::Code;

use crate::common::{CliFixture, ScriptedResponse};

#[test]
fn a_sorted_list_follows_its_pages_and_names_an_old_node() {
    let world = CliFixture::with_node(|call| {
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
