//! The reference pages agree with the code. The pages on the API, the condition keys, the metrics
//! and the exit codes have their tests beside the code that they describe.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use conclave_store::Kind;

use crate::harness::conclave;

fn page(name: &str) -> String {
    fs::read_to_string(format!("{}/../../docs/{name}", env!("CARGO_MANIFEST_DIR"))).unwrap()
}

#[test]
fn the_formats_name_every_kind_of_record_with_its_number() {
    let formats = page("formats.md");
    for kind in Kind::ALL {
        assert!(formats.contains(&format!("\n| {kind:?} | {} |", kind.byte())), "{kind:?}");
    }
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
            let parent = if parent.is_empty() { String::new() } else { format!("[{parent}]") };
            keys_by_header.entry(parent).or_default().insert(key);
            header = line.to_owned();
        } else if let Some((key, _)) = line.split_once(" = ").filter(|(key, _)| is_name(key)) {
            keys_by_header.entry(header.clone()).or_default().insert(key);
        }
    }
    let file = tempfile::NamedTempFile::new().unwrap();
    for (header, documented) in keys_by_header {
        fs::write(&file, format!("{header}\nunknown = 1\n")).unwrap();
        let output = conclave().args(["server", "--check", "--config"]).arg(file.path()).output();
        let error = String::from_utf8(output.unwrap().stderr).unwrap();
        let (_, expected) = error.split_once("`unknown`, expected").expect(&error);
        let accepted: BTreeSet<_> = expected.split('`').skip(1).step_by(2).collect();
        assert_eq!(documented, accepted, "{header}");
    }
}
