//! `conclave residency report` on the logs of real clusters.

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use conclave_prerequisites::has_programs;
use serde_json::{Value, json};

use crate::harness::keys::key;
use crate::harness::{Cluster, LONG, conclave, run, wait_for};

/// The exit code, and the only domain of the report. Without a report, the domain is `null`.
fn report(command: &mut Command, args: &[&str]) -> (i32, Value) {
    let output = command.args(["--output", "json", "residency", "report"]).args(args).output();
    let output = output.unwrap();
    let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    (output.status.code().unwrap(), report["domains"][0].clone())
}

/// Like [`report`], with neither endpoints nor certificates.
fn offline(audit_key: &str, exports: &[&Path], args: &[&str]) -> (i32, Value) {
    let exports = exports.iter().map(|path| path.to_str().unwrap());
    let args: Vec<_> =
        args.iter().copied().chain(["--offline", "--history"]).chain(exports).collect();
    report(conclave().env_clear().env("CONCLAVE_AUDIT_KEY", audit_key), &args)
}

/// The exit code, the holders as `NAME@REGION`, and the kinds of the gaps.
fn summary((code, domain): &(i32, Value)) -> String {
    let text = |value: &Value| value.as_str().unwrap_or("?").to_owned();
    let list = |name: &str| domain[name].as_array().cloned().unwrap_or_default().into_iter();
    let holders =
        list("holders").map(|it| format!("{}@{}", text(&it["name"]), text(&it["region"])));
    let gaps = list("gaps").map(|gap| text(&gap["kind"]));
    [format!("{code}:")].into_iter().chain(holders).chain(gaps).collect::<Vec<_>>().join(" ")
}

fn export(cluster: &Cluster, name: &str, after: Option<&Path>) -> PathBuf {
    let path = cluster.dir.path().join(name);
    let after = after.into_iter().flat_map(|after| [OsStr::new("--after"), after.as_os_str()]);
    run(cluster.cli_as("auditor").args(["audit", "export", "--out"]).arg(&path).args(after));
    path
}

/// Creates a key under a domain key that no former member knows.
fn create_after_rotation(cluster: &Cluster, alias: &str) {
    wait_for("a new domain key", LONG, || {
        let rotated = cluster.cli().args(["operator", "rotate-domain-key"]).output().unwrap();
        rotated.status.success().then_some(())
    });
    key(cluster, &["create", "--alias", alias]).unwrap();
}

/// Creates `alias/first`, adds n4 in the region `local`, removes n3, and creates `alias/later`.
fn add_and_remove(cluster: &mut Cluster, binary: Option<&str>) {
    key(cluster, &["create", "--alias", "alias/first"]).unwrap();
    cluster.add_spare_node("n4");
    cluster.kill("n4");
    cluster.node_mut("n4").select_binary(binary);
    cluster.restart("n4");
    run(&mut cluster.add_command(&["n4"]));
    cluster.wait_state("n4", "open");
    cluster.set_endpoints(&["n1"]);
    run(cluster.cli().args(["--timeout", "120", "node", "remove", "n3"]));
    create_after_rotation(cluster, "alias/later");
}

/// Loses all nodes, recovers n1 from its disk, and creates `alias/last`.
fn recover(cluster: &mut Cluster) {
    ["n1", "n2", "n3", "n4"].into_iter().for_each(|id| _ = cluster.kill(id));
    let (disk, n1) = (cluster.dir.path().join("surviving"), cluster.node("n1").clone());
    fs::rename(&n1.data_dir, &disk).unwrap();
    let shares = [1, 2, 3].map(|it| format!("--share-file={}", cluster.share_file(it).display()));
    let mut begin = crate::harness::conclave_in(&n1.env);
    begin.args(["recover", "begin", "--yes", "--data-dir"]).arg(&disk);
    run(begin.arg("--config").arg(&n1.config).args(&shares));
    cluster.restart("n1");
    wait_for("the recovery", LONG, || {
        let finished = cluster.cli().args(["recover", "finish"]).args(&shares).output().unwrap();
        finished.status.success().then_some(())
    });
    create_after_rotation(cluster, "alias/last");
}

/// Runs the scripted history, and checks the reports online and offline. Returns the exports from
/// before and after the recovery.
fn check_scripted_history(cluster: &mut Cluster, binary: Option<&str>) -> [PathBuf; 2] {
    let audit_key = cluster.env()["CONCLAVE_AUDIT_KEY"].clone();
    let check = |cluster: &Cluster, exports: &[&Path], args: &[&str], expected: &str| {
        assert_eq!(summary(&offline(&audit_key, exports, args)), expected, "{args:?}");
        assert_eq!(summary(&report(&mut cluster.cli_as("auditor"), args)), expected, "{args:?}");
    };
    add_and_remove(cluster, binary);
    let before = export(cluster, "before.jsonl", None);
    check(cluster, &[&before], &[], "0: n1@eu n2@eu n3@us n4@local");
    check(cluster, &[&before], &["first"], "0: n1@eu n2@eu n3@us n4@local");
    check(cluster, &[&before], &["later"], "0: n1@eu n2@eu n4@local");

    recover(cluster);
    let after = export(cluster, "after.jsonl", Some(&before));
    let both = [before.as_path(), &after];
    check(cluster, &both, &["first"], "1: n1@eu n2@eu n3@us n4@local n1@eu recovery");
    check(cluster, &both, &["later"], "1: n1@eu n2@eu n4@local n1@eu recovery");
    check(cluster, &both, &["last"], "0: n1@eu");
    [before, after]
}

#[test]
#[ignore = "long: processor time"]
fn the_report_names_every_node_of_a_scripted_history_and_fails_after_any_edit() {
    let mut cluster = Cluster::start_with(3, &["--regions", "eu,eu,us"]);
    let [before, after] = check_scripted_history(&mut cluster, None);
    let audit_key = cluster.env()["CONCLAVE_AUDIT_KEY"].clone();

    // A missing export is a gap, unless the cluster still has the entries.
    let third = export(&cluster, "third.jsonl", Some(&after));
    for exports in [&[after.as_path()][..], &[&before, &third]] {
        let found = summary(&offline(&audit_key, exports, &[]));
        assert!(found.starts_with("1:") && found.contains("missing_entries"), "{found}");
    }
    let continued = ["last", "--history", before.to_str().unwrap()];
    assert_eq!(summary(&report(&mut cluster.cli_as("auditor"), &continued)), "0: n1@eu");
    assert_eq!(summary(&report(&mut cluster.cli_as("key-user"), &[])), "1:");

    // An older export is valid, and only a checkpoint from elsewhere shows that it is old.
    let (_, newest) = offline(&audit_key, &[&before, &after], &[]);
    let expect = ["--expect", newest["checkpoint"]["expect"].as_str().unwrap()];
    assert_eq!(summary(&offline(&audit_key, &[&before], &expect)), "5:");
    cluster.kill("n1");

    let text = fs::read_to_string(&before).unwrap() + &fs::read_to_string(&after).unwrap();
    let lines: Vec<&str> = text.split_inclusive('\n').collect();
    let edited = cluster.dir.path().join("edited.jsonl");
    let check = |lines: &[&str]| {
        fs::write(&edited, lines.concat()).unwrap();
        summary(&offline(&audit_key, &[&edited], &["last"]))
    };
    assert_eq!(check(&lines), "0: n1@eu");
    for (number, line) in lines.iter().enumerate() {
        let (head, tail) = (&lines[..number], &lines[number + 1..]);
        let changed = change(line);
        assert_eq!(check(&[head, &[&changed], tail].concat()), "5:", "changed: {changed}");
        assert_eq!(check(&[head, tail].concat()), "5:", "removed: {line}");
        if let Some((next, rest)) = tail.split_first() {
            assert_eq!(check(&[head, &[*next, *line], rest].concat()), "5:", "swapped: {line}");
        }
    }
    for line in [lines[0], lines[1], lines[lines.len() - 1], "x"] {
        assert_eq!(check(&[&lines[..], &[line]].concat()), "5:", "appended: {line}");
    }
    // An editor's blank line is no content.
    assert_eq!(check(&[&lines[..], &["\n"]].concat()), "0: n1@eu");
}

/// Changes a value, so that the line stays well-formed.
fn change(line: &str) -> String {
    let fields = ["\"region\":\"", "\"domain_id\":\"", "\\ntime "];
    let at = fields.iter().find_map(|field| Some(line.find(field)? + field.len())).unwrap();
    let other = if &line[at..=at] == "2" { "3" } else { "2" };
    [&line[..at], other, &line[at + 1..]].concat()
}

#[test]
fn the_report_reads_real_rules_allowed_regions_backups_and_drills() {
    let cluster = super::start("a,b,c", "region", &[]);
    let shares = [1, 2, 3].map(|it| format!("--share-file={}", cluster.share_file(it).display()));
    let cli = |line: &str, more: &[String]| {
        run(cluster.cli().current_dir(&cluster.dir).args(line.split(' ')).args(more))
    };
    cli("key create --alias inside --tag Data=eu", &[]);
    cli("key create --alias stray --tag data=us", &[]);
    let rules = r#"
        [residency.eu]
        regions = ["a", "b", "c", "d"]
        tag = { data = "eu" }
        [residency.us]
        regions = ["a"]
        tag = { data = "us" }
        keep_out = true
    "#;
    fs::create_dir(cluster.dir.path().join("rules")).unwrap();
    fs::write(cluster.dir.path().join("rules/rules.toml"), rules).unwrap();
    cli("domain set --regions a,b,c,d", &shares);
    cli("apply -f rules --yes", &[]);
    cli("backup create --to backups", &[]);
    cli("drill restore --from backups --key inside --check --region d", &shares);

    let inside = report(&mut cluster.cli_as("auditor"), &["inside"]);
    assert_eq!(summary(&inside), "0: n1@a n2@b n3@c dev@d");
    assert_eq!(inside.1["pins"][0]["rule"], "eu");
    assert_eq!(inside.1["allowed_regions"][0]["regions"], json!(["a", "b", "c"]));
    assert_eq!(inside.1["allowed_regions"][1]["regions"], json!(["a", "b", "c", "d"]));
    assert_eq!(inside.1["backups"][0]["count"], 1);

    let (code, domain) = report(&mut cluster.cli_as("auditor"), &[]);
    assert_eq!((code, &domain["verdict"]), (1, &json!("violated")));
    let pins = domain["pins"].as_array().unwrap().iter();
    let mut pins: Vec<_> = pins.map(|pin| format!("{} {}", pin["rule"], pin["outside"])).collect();
    pins.sort();
    assert_eq!(pins, [r#""eu" []"#, r#""us" ["b","c","d"]"#]);
}

#[test]
fn the_stored_log_of_the_release_gives_a_complete_report() {
    if !has_programs(&["tar", "xz"]) {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let fixture = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/releases/822d0acf/fixture.tar.xz");
    run(Command::new("tar").args(["-xf", fixture, "-C"]).arg(dir.path()));
    let manifest = fs::read(dir.path().join("manifest.json")).unwrap();
    let manifest: Value = serde_json::from_slice(&manifest).unwrap();
    let audit_key = manifest["audit_key"].as_str().unwrap();
    let (log, html) = (dir.path().join("files/audit.jsonl"), dir.path().join("report.html"));
    let report = |args: &[&str]| offline(audit_key, &[&log], args);

    let domain = report(&[]);
    assert_eq!(summary(&domain), "0: n1@eu n2@eu n3@eu");
    assert_eq!(domain.1["checkpoint"]["expect"], manifest["audit_checkpoint"]);
    assert_eq!(domain.1["imports"].as_array().unwrap().len(), 9);

    let key = report(&["snapshot-imported-hmac_256", "--html", html.to_str().unwrap()]);
    assert_eq!((key.0, key.1["imports"].as_array().unwrap().len()), (0, 1));
    let page = fs::read_to_string(&html).unwrap();
    assert!(
        page.contains(r#">n3</td><td class="short">eu</td>"#) && page.contains("cannot prove"),
        "{page}"
    );

    assert_eq!(summary(&report(&["no-such-key"])), "1:");
    assert_eq!(summary(&report(&["--html", log.to_str().unwrap()])), "2:");
    assert_eq!(report(&[]), domain);
}

#[test]
#[ignore = "needs a second build: run `scripts/soak upgrade`"]
fn the_report_names_every_node_of_a_history_that_the_release_began() {
    let released = std::env::var("CONCLAVE_RELEASED_BIN").expect("the output of build-release");
    let mut cluster = Cluster::start_binary(&released, 3, &["--regions", "eu,eu,us"]);
    check_scripted_history(&mut cluster, Some(&released));

    // This build continues the log.
    cluster.terminate("n1");
    cluster.node_mut("n1").select_binary(None);
    cluster.restart("n1");
    cluster.unseal("n1");
    cluster.add_spare_node("n5");
    run(&mut cluster.add_command(&["n5"]));
    let found = |key: &str| summary(&report(&mut cluster.cli_as("auditor"), &[key]));
    assert_eq!(found("first"), "1: n1@eu n2@eu n3@us n4@local n1@eu n5@local recovery");
    assert_eq!(found("last"), "0: n1@eu n5@local");
}
