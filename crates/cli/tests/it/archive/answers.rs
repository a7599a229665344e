//! With the archive, a trimmed log gives the same answers as a whole one.

use std::fs;
use std::ops::Range;

use serde_json::{Value, json};

use super::site::{ALL, ArchiveSite};
use crate::harness::faults::count;
use crate::harness::{LONG, json, run, run_with_input, wait_for};
use crate::operations::audit::assert_fails;

/// Uses, denials, new policies and moves of an alias, in an order that the seed decides.
fn add_history(site: &ArchiveSite, keys: &[String], seed: &mut u64) {
    for step in 0..count("CONCLAVE_ARCHIVE_STEPS", 8) {
        *seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        let key = &keys[(*seed >> 40) as usize % keys.len()];
        match if step < 4 { step } else { (*seed >> 50) % 4 } {
            0 => drop(run_with_input(
                site.cluster.cli_as("key-user").args(["encrypt", "--key", key]),
                b"x",
            )),
            1 => assert!(
                json(site.cluster.cli_as("key-user").args(["key", "disable", key])).is_err()
            ),
            2 => drop(site.call(&format!("alias update orders {key}"))),
            _ => {
                let root = json!({ "AWS": "arn:aws:iam::000000000000:root" });
                let statement = json!({ "Sid": format!("S{seed}"), "Effect": "Allow", "Principal": root, "Action": "kms:*", "Resource": "*" });
                fs::write(
                    site.path("policy.json"),
                    json!({ "Version": "2012-10-17", "Statement": [statement] }).to_string(),
                )
                .unwrap();
                site.call(&format!("key policy put {key} --in policy.json"));
            }
        }
    }
}

/// The range in the name of an archive file.
fn entries_of(path: &str) -> Range<u64> {
    let mut numbers = path.rsplit('/').next().unwrap().split('-').map(|it| it.parse().unwrap());
    numbers.next().unwrap()..numbers.next().unwrap()
}

/// The parts of the answers that the questions themselves do not change.
fn ask_all(ask: impl Fn(&str) -> Value) -> Vec<Value> {
    let select = |line: &str, pointers: &[&str]| {
        let answer = ask(line);
        json!({ line: Vec::from_iter(pointers.iter().map(|it| answer.pointer(it).unwrap())) })
    };
    let mut uses = ask("audit usage --key load")["rows"].as_array().unwrap().clone();
    uses.retain(|row| row["action"] == "Encrypt");
    assert!(!uses.is_empty());
    vec![
        uses.into(),
        select("audit list --principal key-user", &["/entries", "/warnings"]),
        select("audit list --key orders --outcome denied", &["/entries", "/warnings"]),
        select("audit list --resource alias/orders --action UpdateAlias", &["/entries"]),
        select("audit list --request-id early", &["/entries/0"]),
        select("audit usage --principal key-user", &["/rows", "/complete"]),
        select("policy history --key orders", &["/versions", "/complete"]),
        select(
            "residency report --key orders",
            &["/verdict", "/domains/0/holders", "/domains/0/key"],
        ),
        select("report", &["/complete", "/summary/Keys", "/summary/Policy changes"]),
    ]
}

/// Each pass over a segment takes an unoptimized build seconds, so this form makes few.
#[test]
fn a_trimmed_entry_still_counts_and_gets_a_receipt() {
    let site = ArchiveSite::start(1);
    site.call("key create --alias orders --request-id early");
    run_with_input(site.cluster.cli_as("key-user").args(["encrypt", "--key", "orders"]), b"x");
    let questions =
        [("audit usage --principal key-user", "rows"), ("policy history --key orders", "versions")];
    let whole = questions.map(|(line, part)| site.call(line)[part].clone());
    let index = site.call("audit list --request-id early")["entries"][0]["index"].clone();
    site.wait_until_trimmed(site.fill_segment());
    assert_eq!(site.call("audit usage")["complete"], false);
    assert_eq!(questions.map(|(line, part)| site.read(line)[part].clone()), whole);
    assert_eq!(
        site.read(&format!("audit receipt --index {index} --out receipt"))["request_id"],
        "early"
    );
}

#[test]
#[ignore = "long: many passes over a segment"]
fn the_nodes_trim_by_themselves_and_every_answer_stays_the_same_even_after_a_theft() {
    let mut site = ArchiveSite::with_stalled_siem(3);
    let mut seed = count("CONCLAVE_FIRST_SEED", 1);
    let keys = ["key create --alias orders", "key create"]
        .map(|line| site.call(line)["key_id"].as_str().unwrap().to_owned());
    site.call("random --bytes 8 --request-id early");
    site.call("audit export --out old.jsonl");
    add_history(&site, &keys, &mut seed);
    let end = site.fill_segment();
    add_history(&site, &keys, &mut seed);
    site.wait_until_archived(end);
    let whole = ask_all(|line| site.call(line));
    let events = run(&mut site.command("audit events --from 0 --to 3", &[]));
    assert_eq!(site.call("audit status")["first"], 0, "the SIEM lacks these entries");

    site.repair_siem();
    let first = site.wait_until_trimmed(end);
    for id in ALL {
        let segment = site.cluster.domain_dir(id).join("audit/0000000000000001.seg");
        wait_for("the removal of the segment", LONG, || (!segment.exists()).then_some(()));
    }
    assert_eq!(site.call("audit usage")["complete"], false);
    for (trimmed, whole) in ask_all(|line| site.read(line)).iter().zip(&whole) {
        assert_eq!(trimmed, whole);
    }
    assert_eq!(run(&mut site.with_archive("audit events --from 0 --to 3")), events);
    let index = site.read("audit receipt --request-id early --out old-receipt")["index"].clone();

    let old_key = site.cluster.env()["CONCLAVE_AUDIT_KEY"].clone();
    site.cluster.kill("n3");
    site.cluster.set_endpoints(&["n1", "n2"]);
    site.cluster.remove_compromised("n3");
    site.wait_until_archived(
        site.call("audit list --action ReplaceAuditKey")["entries"][0]["index"].as_u64().unwrap()
            + 1,
    );
    assert_eq!(site.assert_whole()["other_histories"], json!([]));
    assert_fails(
        site.with_archive(&format!("audit verify --audit-key {old_key}")),
        5,
        "has not signed",
    );
    assert_fails(site.command("audit verify --in old.jsonl", &[]), 5, "If the key was replaced");
    site.call(&format!("audit verify-receipt --in old-receipt --audit-key {old_key}"));
    assert_eq!(
        site.read(&format!("audit receipt --index {index} --out new-receipt"))["request_id"],
        "early"
    );

    // The sums outlive the files, and the other answers name what is gone.
    // A full hour also ends a file, so the Encrypts are not always in the second one.
    let files = site.list("entries");
    let longest = (0..files.len()).max_by_key(|at| entries_of(&files[*at]).count()).unwrap();
    let gap_end = entries_of(&files[longest]).end;
    site.remove(&files[longest]);
    assert_fails(site.with_archive("audit verify --partial"), 5, "is missing");
    files[..longest].iter().for_each(|path| drop(site.remove(path)));
    assert!(gap_end <= first);
    assert_eq!(site.read("audit verify --partial")["first"], gap_end);
    assert_eq!(site.read("audit usage --principal key-user")["complete"], true);
    let warnings = site.read("audit list --action Encrypt --limit 5000")["warnings"].to_string();
    let gap = format!(" to {}, from ", gap_end - 1);
    assert!(warnings.contains(&gap) && warnings.contains("expired or missing"), "{warnings}");
}
