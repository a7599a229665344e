//! The page of the manual with the actions of the built-in roles.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::fs;

use conclave_kms::access::{BuiltInRole, built_in_role};
use serde_json::Value;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/roles.md");
const BEGIN: &str = "<!-- The test `roles_page` generates the rest of this page. -->\n";

#[test]
fn the_manual_has_the_actions_of_each_role() {
    let page = fs::read_to_string(PAGE).unwrap();
    let (introduction, _) = page.split_once(BEGIN).unwrap();
    let expected = format!("{introduction}{BEGIN}{}", render_roles());
    if std::env::var_os("CONCLAVE_UPDATE_DOCS").is_some() {
        return fs::write(PAGE, expected).unwrap();
    }
    assert!(page == expected, "roles.md is out of date; run this test with CONCLAVE_UPDATE_DOCS=1");
}

/// Reads the policies that the nodes evaluate, which come from the table of operations.
fn render_roles() -> String {
    let mut text = String::new();
    let mut roles_by_action = BTreeMap::<String, Vec<String>>::new();
    for name in BuiltInRole::ALL.map(BuiltInRole::name) {
        let role = built_in_role(name).unwrap().info();
        let policy: Value = serde_json::from_str(&role.policies["built-in"]).unwrap();
        let actions = policy["Statement"]["Action"].as_array().unwrap().iter();
        let actions: BTreeSet<_> =
            actions.map(|it| format!("`{}`", it.as_str().unwrap())).collect();
        for action in &actions {
            roles_by_action.entry(action.clone()).or_default().push(format!("[{name}](#{name})"));
        }
        let actions = Vec::from_iter(actions).join(", ");
        writeln!(text, "\n## {name}\n\n{}\n\n{actions}", role.description).unwrap();
    }
    text += "\n## Roles by action\n\n| action | built-in roles |\n|---|---|\n";
    for (action, roles) in roles_by_action {
        writeln!(text, "| {action} | {} |", roles.join(", ")).unwrap();
    }
    text
}
