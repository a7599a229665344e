//! `formats.md` agrees with the code and with real files. `reference_numbers` tests the sizes.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use conclave_crypto::{Key, Secret, SystemEntropy, aead, sha256};
use conclave_kms::params::EncryptionContext;
use conclave_kms::{KeyId, ciphertext};
use conclave_proto::seal::NodeIdentity;
use conclave_store::Kind;
use crc32c::crc32c;
use hex::encode as hex;
use prost::Message;
use regex::{Regex, escape};
use serde_json::{Value, json};

use super::reference::{page, repository, source};
use crate::harness::files::read_tree;
use crate::harness::{Cluster, run};

#[test]
fn the_formats_name_exactly_the_kinds_of_record_with_their_numbers() {
    let documented: Vec<_> =
        table("formats.md", "kind | byte").iter().map(|row| row[..2].join(" ")).collect();
    assert_eq!(documented, Kind::ALL.map(|kind| format!("{kind:?} {}", kind.byte())));
}

#[test]
fn the_formats_name_exactly_the_labels_of_the_code() {
    let label = r#"["`](conclave[ /][a-z/ -]+[ /]v\d+|EXPORTER-[a-z-]+)[^/]"#;
    let (formats, mut code) = (page("formats.md"), String::new());
    for folder in fs::read_dir(repository().join("crates")).unwrap() {
        let src = folder.unwrap().path().join("src");
        if src.exists() {
            code.extend(source(&src).lines().filter(|line| !line.trim().starts_with("//")));
        }
    }
    let (documented, used) = (find_all(label, &formats), find_all(label, &code));
    let differing: Vec<_> = documented.symmetric_difference(&used).collect();
    assert!(differing.is_empty(), "only on the page, or only in the code: {differing:?}");
    for row in find_all(r"//! (\|.*)", &source("seal/src/labels.rs")) {
        assert!(formats.contains(&row), "the page lacks a row of labels.rs: {row}");
    }
}

#[test]
fn the_page_on_testing_names_exactly_the_tests_with_golden_bytes() {
    let mut unlisted = find_all(r"fn (golden_\w+)\(", &source(""));
    let link = Regex::new(r"(?:\[`(?<test>\w+)`)?\]\(\.\./(?<path>[^)]+)\)").unwrap();
    for row in table("testing.md", "format | pinned by") {
        for found in link.captures_iter(&row[1]) {
            let path = repository().join(&found["path"]);
            assert!(path.exists(), "{}", &found[0]);
            if let Some(test) = found.name("test").map(|test| test.as_str()) {
                assert!(source(path).contains(&format!("fn {test}(")), "{}", &found[0]);
                unlisted.remove(test);
            }
        }
    }
    assert!(unlisted.is_empty(), "{unlisted:?}");
}

#[test]
fn the_files_of_a_node_and_of_a_backup_have_the_names_and_layouts_in_the_formats() {
    let mut cluster = Cluster::start(1);
    let backup = cluster.dir.path().join("backup");
    run(cluster.cli().args(["backup", "create", "--to"]).arg(&backup));
    cluster.terminate("n1");
    match_files(&backup, "object | content");
    let files = match_files(&cluster.node("n1").data_dir, "path under `data_dir`");
    let file = |part: &str| &files.iter().find(|(path, _)| path.contains(part)).unwrap().1[..];
    let identity = NodeIdentity::decode(file("/identity")).unwrap();

    // The first sector of the first batch begins with a short prologue.
    let log = file("/raft/");
    let (sector, record) = (&log[4096..4608], &log[4112..4608]);
    let body = &record[9..][..usize::from(record[4])];
    let mut fields = json!({
        "domain id": hex(&identity.domain_id), "Raft id": identity.raft_id, "segment number": 1,
        "file size": log.len(), "first index": 0, "sector number": 8, "batch number": 1,
        "position": 0, "count": sector[15], "payload": hex(record),
        "sector after the checksum": hex(&sector[4..]), "kind": 6, "length": body.len(),
        "body": hex(body), "crc32c of the other fields": crc_hex(&[&record[..5], body].concat()),
    });
    fields["checksum"] = crc32c(&encode("checksummed", &fields)).into();
    assert_eq!(encode("log header", &fields), log[..512]);
    assert_eq!(encode("batch sector", &fields), sector);
    assert!(record.starts_with(&encode("log record", &fields)));

    let audit = file("/audit/").strip_prefix(&encode("audit header", &fields)[..]);
    let (snapshot, digest) = file("/snapshot/").split_last_chunk().unwrap();
    assert_eq!(sha256(&[snapshot]), *digest);
    for mut frames in [audit.expect("audit header"), snapshot] {
        while let Some(length) = frames.first_chunk().map(|length| u32::from_be_bytes(*length)) {
            let payload = &frames[8..][..length as usize];
            let fields = json!({
                "length": length, "crc32c of the payload": crc_hex(payload), "payload": hex(payload),
            });
            frames = frames.strip_prefix(&encode("frame", &fields)[..]).expect("frame");
        }
    }

    let positions = file("/peer-positions");
    let fields = json!({
        "crc32c of the message": crc_hex(&positions[4..]),
        "raft.v1.PeerPositionFile": hex(&positions[4..]),
    });
    assert_eq!(encode("peer-positions", &fields), positions);
}

#[test]
fn the_formats_give_the_hashes_of_the_golden_export() {
    let export = source("audit/tests/golden/export.jsonl");
    let mut lines = export.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let mut hash = sha256(&[&encode("genesis", &lines.next().unwrap())]);
    for mut line in lines.filter(|line| line.get("checkpoint").is_none()) {
        line["previous hash"] = hex(hash).into();
        for name in ["log_index", "position"] {
            line[name] = line["revision"][name].clone();
        }
        hash = sha256(&[&encode("step", &line)]);
        assert_eq!(line["hash"], hex(hash));
    }
}

#[test]
fn the_formats_suffice_to_decrypt_a_ciphertext() {
    let (key, plaintext) = (Key::generate(&mut SystemEntropy), Secret::copy_from(b"text"));
    let header = ciphertext::Header { key: KeyId::new([7; 16]), version: 2 };
    let context = EncryptionContext::parse([("a".into(), "bc".into())]).unwrap();
    let real = ciphertext::encrypt(header, &key, &context, &plaintext, &mut SystemEntropy);
    let mut fields = json!({
        "key id": hex([7; 16]), "version": 2, "AEAD message": hex(&real[24..]), "number of pairs": 1,
        "name length": 1, "name": hex("a"), "value length": 2, "value": hex("bc"),
    });
    fields["header"] = hex(encode("header", &fields)).into();
    fields["pairs"] = hex(encode("pair", &fields)).into();
    assert_eq!(encode("ciphertext", &fields), real);
    assert!(aead::decrypt(&key, &encode("AAD", &fields), &real[24..]).is_ok());
}

/// The cells of a page's table whose header begins with `header`.
fn table(name: &str, header: &str) -> Vec<Vec<String>> {
    let text = page(name);
    let (_, rest) = text.split_once(&format!("\n| {header}")).expect(header);
    let rows = rest.lines().skip(2).take_while(|line| line.starts_with('|'));
    rows.map(|row| row.split('|').skip(1).map(|cell| cell.trim().to_owned()).collect()).collect()
}

/// The first group of every match.
fn find_all(pattern: &str, text: &str) -> BTreeSet<String> {
    Regex::new(pattern).unwrap().captures_iter(text).map(|found| found[1].to_owned()).collect()
}

/// Checks that each file under `dir` has a row in a table, and that each row has a file, unless the
/// row begins with "only". Returns the files by relative path.
fn match_files(dir: &Path, header: &str) -> BTreeMap<String, Vec<u8>> {
    let mut files = BTreeMap::new();
    for (path, bytes) in read_tree(dir) {
        files.insert(path.strip_prefix(dir).unwrap().to_str().unwrap().to_owned(), bytes);
    }
    files.retain(|path, _| !path.ends_with(".tmp"));
    let mut unlisted: BTreeSet<_> = files.keys().collect();
    for row in table("formats.md", header) {
        let mut pattern = escape(row[0].trim_matches('`')).replace('…', "domains/[^/]+");
        for (placeholder, characters) in [
            (r"<(\d+) hex:[^>]*>", "[0-9a-f]{$1}"),
            (r"<(\d+) digits:[^>]*>", "[0-9]{$1}"),
            (r"<digits:[^>]*>", "[0-9]+"),
        ] {
            pattern = Regex::new(placeholder).unwrap().replace_all(&pattern, characters).into();
        }
        let pattern = Regex::new(&format!("^{pattern}$")).unwrap();
        let found: Vec<_> = files.keys().filter(|path| pattern.is_match(path)).collect();
        let is_optional = row.iter().any(|cell| cell.starts_with("only "));
        assert!(is_optional || !found.is_empty(), "no {} in {:?}", row[0], files.keys());
        for path in found {
            unlisted.remove(path);
            if let Ok(mode) = u32::from_str_radix(&row[1], 8) {
                let actual = dir.join(path).metadata().unwrap().permissions().mode();
                assert_eq!(actual & 0o777, mode, "mode of {path}");
            }
        }
    }
    assert!(unlisted.is_empty(), "not on the page: {unlisted:?}");
    files
}

/// Builds bytes from the page's line `NAME  FIELD ‖ FIELD …`. `values` has a number or hex digits
/// for each field that the page leaves open.
fn encode(name: &str, values: &Value) -> Vec<u8> {
    let formats = page("formats.md");
    let line = formats.lines().find_map(|line| line.strip_prefix(&format!("{name}  ")));
    let syntax = Regex::new(r"^(.+?)(?: u(\d+)(?: = (\d+))?| \[(\d+)\])?$").unwrap();
    let mut bytes = Vec::new();
    for field in line.expect(name).trim().split(" ‖ ") {
        let parts = syntax.captures(field).unwrap();
        let [bits, constant, length] =
            [2, 3, 4].map(|group| parts.get(group).map(|it| it.as_str().parse::<u64>().unwrap()));
        let value = match (&parts[1], bits) {
            (field, Some(bits)) => {
                let number = constant.or(values[field].as_u64()).expect(field);
                hex(&number.to_be_bytes()[8 - bits as usize / 8..])
            }
            ("zeros", _) => "00".repeat(length.unwrap() as usize),
            ("crc32c of the bytes before", _) => crc_hex(&bytes),
            (text, _) if text.starts_with('"') => hex(text.trim_matches('"')),
            (field, _) => values[field].as_str().map_or(field.replace(' ', ""), str::to_owned),
        };
        let value = hex::decode(value).expect(field);
        assert!(length.is_none_or(|length| length == value.len() as u64), "{name}: {field}");
        bytes.extend(value);
    }
    bytes
}

fn crc_hex(bytes: &[u8]) -> String {
    format!("{:08x}", crc32c(bytes))
}
