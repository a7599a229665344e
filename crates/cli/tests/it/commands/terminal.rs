//! Text from files, users and nodes stays text on a terminal, and data keeps its bytes.

use std::fs;

use conclave_proto::v1;
use serde_json::{Value, json};

use super::reference::repository;
use crate::common::{CliFixture, ScriptedResponse};
use crate::harness::files::read_tree;

/// Sets the window's title, clears the screen in two ways, overwrites the line, and reverses text.
const HOSTILE: &str = "a\u{1b}]0;x\u{7}\u{1b}[2J\u{9b}2J\rb\u{202e}c";
const KEY: &str = "1234abcd-12ab-34cd-56ef-1234567890ab";

fn assert_is_text(output: &str) {
    let is_control = |c: char| c.is_control() && c != '\n' || c == '\u{202e}';
    assert!(!output.contains(is_control), "{output:?}");
}

#[test]
fn errors_show_control_characters_as_escapes() {
    let world = CliFixture::without_node();
    fs::write(world.path("node.toml"), format!("{} = 1\n", json!(HOSTILE))).unwrap();
    for (code, args) in [
        (2, &["pki", "inspect", "--in", HOSTILE][..]),
        (2, &["key", "describe", HOSTILE]),
        (2, &["audit", "list", "--since", HOSTILE]),
        (2, &[HOSTILE]),
        (1, &["server", "--check", "--config", "node.toml"]),
    ] {
        let error = world.fails(code, args);
        assert_is_text(&error);
        assert!(error.contains(r"\u202e") || error.contains(r"\u{202e}"), "{args:?}: {error}");
    }
    let error = world.fails(2, &["pki", "inspect", "--in", HOSTILE, "--output", "json"]);
    assert_is_text(&error);
    let error: Value = serde_json::from_str(&error).unwrap();
    assert!(error["error"]["message"].as_str().unwrap().contains(HOSTILE), "{error}");
}

#[test]
fn sentences_are_escaped_but_json_and_documents_keep_their_bytes() {
    let policy = "{\r\n\"Id\": \"\u{202e}\u{9b}\"\r}";
    let world = CliFixture::with_node(move |call| {
        if call.path.ends_with("/GetKeyPolicy") {
            let policy = policy.to_owned();
            return ScriptedResponse::of(&v1::GetKeyPolicyResponse {
                policy,
                ..Default::default()
            });
        }
        ScriptedResponse::of(&v1::UpdateKeyDescriptionResponse::default())
    });
    assert_eq!(world.ok(&["key", "policy", "get", KEY]), format!("{policy}\n"));
    let json = world.ok(&["key", "update-description", KEY, HOSTILE, "--output", "json"]);
    assert!(json.contains(&json!(HOSTILE).to_string()), "{json:?}");

    let created = world.ok(&["pki", "init", "--cluster", "test", "--dir", HOSTILE]);
    assert_is_text(&created);
    assert!(created.contains(r"\u001b[2J"), "{created}");
}

#[test]
fn no_message_bypasses_the_writers_that_escape() {
    for (folder, writer) in [("cli", "output.rs"), ("server", "logging.rs")] {
        for (path, bytes) in read_tree(&repository().join("crates").join(folder).join("src")) {
            let is_direct = String::from_utf8_lossy(&bytes)
                .replace("io::stderr().is_terminal()", "")
                .contains("io::stderr()");
            assert!(!is_direct || path.ends_with(writer), "{path:?} must use {writer}");
        }
    }
}
