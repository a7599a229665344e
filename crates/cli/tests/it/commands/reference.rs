//! The reference pages agree with the code. The pages on the API, the condition keys, the metrics
//! and the exit codes have their tests beside the code that they describe.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use crate::harness::conclave;
use crate::harness::files::read_tree;

pub fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

pub(super) fn page(name: &str) -> String {
    fs::read_to_string(repository().join("docs").join(name)).unwrap()
}

/// The text of a file, or of all Rust files in a folder. A relative path begins in `crates`.
pub(super) fn source(path: impl AsRef<Path>) -> String {
    let path = repository().join("crates").join(path);
    if path.is_file() {
        return fs::read_to_string(path).unwrap();
    }
    let mut files = read_tree(&path);
    files.retain(|path, _| path.extension() == Some("rs".as_ref()));
    files.into_values().map(|bytes| String::from_utf8(bytes).unwrap()).collect()
}

/// A node answers an unknown key with the list of all keys in the section.
#[test]
fn the_configuration_reference_has_exactly_the_keys_that_a_node_accepts() {
    let reference = page("conclave.toml");
    // `region` is accepted only to explain its replacement.
    let mut keys_by_header = BTreeMap::from([(String::new(), BTreeSet::from(["region"]))]);
    let mut header = String::new();
    for line in reference.lines().map(|line| line.trim_start_matches("# ")) {
        let is_name =
            |name: &str| name.chars().all(|c| c.is_ascii_alphanumeric() || "_.".contains(c));
        let section = line.trim_matches(['[', ']']);
        if line.starts_with('[') && is_name(section) {
            let (parent, key) = section.rsplit_once('.').unwrap_or(("", section));
            // The user names each store.
            let (parent, key) = if parent == "key_stores" { ("", parent) } else { (parent, key) };
            let parent = if parent.is_empty() { String::new() } else { format!("[{parent}]") };
            keys_by_header.entry(parent).or_default().insert(key);
            header = line.to_owned();
        } else if let Some((key, _)) = line.split_once(" = ").filter(|(key, _)| is_name(key)) {
            keys_by_header.entry(header.clone()).or_default().insert(key);
        }
    }
    let file = tempfile::NamedTempFile::new().unwrap();
    let accepted_after = |start: &str| -> BTreeSet<String> {
        fs::write(&file, format!("{start}\nunknown = 1\n")).unwrap();
        let output = conclave().args(["server", "--check", "--config"]).arg(file.path()).output();
        let error = String::from_utf8(output.unwrap().stderr).unwrap();
        let (_, expected) = error.split_once("`unknown`, expected").expect(&error);
        // `domain` is the hidden alias of `domain_id`.
        let keys = expected.split('`').skip(1).step_by(2).filter(|key| *key != "domain");
        keys.map(str::to_owned).collect()
    };
    for (header, documented) in keys_by_header {
        let accepted = if header == "[seal.kms]" {
            let of = |provider| accepted_after(&format!("{header}\nprovider = \"{provider}\""));
            of("conclave").into_iter().chain(of("aws")).chain(["provider".to_owned()]).collect()
        } else if header == "[key_stores.main]" {
            // A node reads the stores after the rest of a valid file.
            let of_token = accepted_after(&format!("{reference}{header}\nmodule = \"/m\""));
            of_token.into_iter().chain(["account".to_owned()]).collect()
        } else if header == "[key_stores.partner]" {
            let of_kms = accepted_after(&format!("{reference}{header}\nprovider = \"conclave\""));
            of_kms.into_iter().chain(["provider", "other_keys"].map(str::to_owned)).collect()
        } else {
            accepted_after(&header)
        };
        assert_eq!(documented, accepted.iter().map(String::as_str).collect(), "{header}");
    }
}

/// The guides say "share epoch" and "node share". Only the code and its comments say "dealing".
#[test]
fn no_message_speaks_of_a_dealing() {
    let crates = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/..")).unwrap();
    let mut paths: Vec<_> = crates.map(|entry| entry.unwrap().path().join("src")).collect();
    while let Some(path) = paths.pop() {
        if let Ok(entries) = fs::read_dir(&path) {
            paths.extend(entries.map(|entry| entry.unwrap().path()));
        }
        let source = fs::read_to_string(&path).unwrap_or_default();
        let lines = source.lines().take_while(|line| *line != "mod tests {");
        for line in lines.filter(|line| !line.trim_start().starts_with("//")) {
            let texts = line.split('"').skip(1).step_by(2);
            let mut words = texts.flat_map(|text| text.split([' ', ',', ';', ':', '.']));
            assert!(!words.any(|word| ["dealing", "dealt"].contains(&word)), "{path:?}: {line}");
        }
    }
}
