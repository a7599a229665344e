//! The residency report, the audit filters and the list of lost changes, on the logs of real linked
//! domains.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Output};

use conclave_proto::{record, v1};
use serde_json::Value;

use super::{Domain, link, start_domains};
use crate::harness::keys::key;
use crate::harness::{LONG, conclave, json, run, wait_for};

/// The export and the audit key of a domain.
struct Export {
    path: PathBuf,
    audit_key: String,
}

#[test]
#[ignore = "long: processor time"]
fn the_evidence_covers_every_copy() {
    let [eu, ie, us] = start_domains([("eu", "frankfurt"), ("ie", "dublin"), ("us", "virginia")]);
    for domain in [&eu, &ie] {
        add_rule(domain);
        run(domain.cli().args(["backup", "create", "--to"]).arg(domain.dir.path().join("backup")));
    }
    link(&eu, &ie);
    link(&ie, &us);
    let [orders, shared] = ["orders", "shared"].map(|alias| {
        let alias = format!("alias/{alias}");
        let request = v1::CreateKeyRequest { multi_region: true, alias, ..Default::default() };
        let created = eu.call(async |client| client.create_key(request).await).unwrap();
        created.value.key_metadata.unwrap().key_id
    });
    key(&eu, &["tag", &orders, "--tag", "data=eu"]).unwrap();
    let outdated = export(&ie, "outdated.jsonl");
    replicate(&eu, &orders, &ie);
    replicate(&eu, &shared, &ie);

    // Behind removed links, ie passes a key on. eu cannot know that, and pins the key.
    eu.remove_link("ie");
    ie.remove_link("eu");
    let promotion =
        v1::UpdatePrimaryRegionRequest { key_id: shared.clone(), primary_region: "ie".to_owned() };
    ie.call(async |client| client.update_primary_region(promotion).await).unwrap();
    replicate(&ie, &shared, &us);
    key(&eu, &["tag", &shared, "--tag", "data=eu"]).unwrap();

    let exports = [&eu, &ie, &us].map(|domain| export(domain, "audit.jsonl"));
    let [of_eu, of_ie, of_us] = &exports;
    for (key, exports, expected) in [
        ("orders", vec![of_eu], "1 incomplete: ie@dublin missing_export"),
        ("orders", vec![of_eu, &outdated], "1 incomplete: ie@dublin outdated_export"),
        ("orders", vec![of_eu, of_ie, of_us], "0 ok: ie@dublin"),
        (&orders, vec![of_ie, of_eu], "0 ok: eu@frankfurt"),
        ("shared", vec![of_eu], "1 incomplete: ie@dublin missing_export"),
        ("shared", vec![of_eu, of_ie], "1 violated: ie@dublin us@virginia missing_export"),
        ("shared", vec![of_eu, of_ie, of_us], "1 violated: ie@dublin us@virginia"),
    ] {
        assert_eq!(summary(offline(&exports).arg(key)), expected, "{key}");
    }
    assert_eq!(summary(&mut offline(&[of_eu, of_ie, of_us])), "1 violated: ie@dublin us@virginia");
    let mut live = eu.cli();
    live.args(["residency", "report", "orders", "--linked-audit-key", &of_ie.audit_key]);
    assert_eq!(summary(live.arg("--history").arg(&of_ie.path)), "0 ok: ie@dublin");

    check_text_and_html(of_eu, of_ie);
    check_bad_evidence(of_eu, of_ie);
    check_filters(&eu, &orders);
    assert_lost(&eu, of_eu, &["AddLink", "RemoveLink", "ReplicateKey"]);
    assert_lost(&ie, of_ie, &["SynchronizeMultiRegionKey", "UpdatePrimaryRegion"]);
}

fn check_text_and_html(eu: &Export, ie: &Export) {
    let alone = text(&offline(&[eu]).arg("orders").output().unwrap());
    assert!(alone.contains("incomplete without the export of ie"), "{alone}");
    let path = eu.path.with_extension("html");
    let both = text(&offline(&[eu, ie]).args(["orders", "--html"]).arg(&path).output().unwrap());
    println!("{alone}\n{both}");
    for shown in [both, fs::read_to_string(path).unwrap()] {
        for part in [
            "complete, no violation",
            "dublin, frankfurt",
            "eu-only; the names travel with the key",
            "its export; link removed",
            "Domain ie: Nodes",
            "Domain ie: Pinned keys",
            &ie.audit_key,
        ] {
            assert!(shown.contains(part), "{part:?} is missing from {shown}");
        }
    }
}

fn check_bad_evidence(eu: &Export, ie: &Export) {
    let assert_fails = |command: &mut Command, code: i32, part: &str| {
        let output = command.output().unwrap();
        assert!(output.stdout.is_empty() && text(&output).contains(part), "{output:?}");
        assert_eq!(output.status.code(), Some(code), "{output:?}");
    };
    assert_fails(offline(&[eu]).arg("--history").arg(&ie.path), 5, "--linked-audit-key");
    assert_fails(offline(&[eu]).args(["--linked-audit-key", &ie.audit_key]), 2, "no export");
    let wrong = format!("1:{}", "0".repeat(64));
    assert_fails(offline(&[eu, ie]).arg(format!("--expect=ie={wrong}")), 5, "audit.jsonl");
    assert_fails(offline(&[eu, ie]).arg(format!("--expect=us={wrong}")), 2, "\"us\"");
    let report = json(offline(&[eu, ie]).args(["--output", "json", "orders"])).unwrap();
    let noted = report["domains"][1]["checkpoint"]["expect"].as_str().unwrap();
    run(offline(&[eu, ie]).arg("orders").arg(format!("--expect=ie={noted}")));

    // The linked domain hides that it has passed a key on.
    let whole = fs::read_to_string(&ie.path).unwrap();
    let lines = whole.split_inclusive('\n');
    let removed: String = lines.filter(|line| !line.contains("ReplicateKey")).collect();
    for forged in [removed, whole.replace("virginia", "dublin")] {
        assert_ne!(forged, whole);
        let path = ie.path.with_file_name("forged.jsonl");
        fs::write(&path, forged).unwrap();
        let forged = Export { path, audit_key: ie.audit_key.clone() };
        assert_fails(offline(&[eu, &forged]).arg("shared"), 5, "forged.jsonl");
    }
}

fn check_filters(eu: &Domain, key: &str) {
    for (filter, action) in [
        (["--action", "conclave:AddLink"], "AddLink"),
        (["--action", "update-link"], "UpdateLink"),
        (["--resource", "link/ie"], "RemoveLink"),
        (["--key", key], "SynchronizeMultiRegionKey"),
    ] {
        let output = eu.cli().args(["audit", "list"]).args(filter).output().unwrap();
        assert!(text(&output).contains(action) && !text(&output).contains("warning"), "{output:?}");
    }
    let unused = eu.cli().args(["audit", "list", "--action", "SuspendLink"]).output();
    assert!(!text(&unused.unwrap()).contains("no such action"));
}

/// The list has the changes of links and replicas, without the routine steps.
fn assert_lost(domain: &Domain, export: &Export, actions: &[&str]) {
    let mut restore = domain.cli();
    restore.args(["--output", "json", "backup", "restore", "--dry-run"]);
    restore.arg(domain.dir.path().join("backup")).arg("--history").arg(&export.path);
    restore.args([1, 2, 3].map(|it| format!("--share-file={}", domain.share_file(it).display())));
    let lost = json(&mut restore).unwrap().to_string();
    for action in actions {
        assert!(lost.contains(&format!("\"action\":\"{action}\"")), "{action}: {lost}");
    }
    for routine in ["UpdateLink", "Step=send", "Step=check", "Step=pass"] {
        assert!(!lost.contains(routine), "{routine}: {lost}");
    }
}

fn add_rule(domain: &Domain) {
    let rules = vec![record::ResidencyRule {
        name: "eu-only".to_owned(),
        regions: vec!["dublin".to_owned(), "frankfurt".to_owned()],
        tag_key: "data".to_owned(),
        tag_value: "eu".to_owned(),
        ..Default::default()
    }];
    let residency = Some(record::Residency { version: 0, rules });
    let request = v1::PutResidencyRulesRequest { residency, approvals: Vec::new() };
    domain.call(async |client| client.put_residency_rules(request).await).unwrap();
}

fn replicate(from: &Domain, key: &str, to: &Domain) {
    let (key_id, replica_region) = (key.to_owned(), to.name.clone());
    let request = v1::ReplicateKeyRequest { key_id, replica_region, ..Default::default() };
    from.call(async |client| client.replicate_key(request).await).unwrap();
    wait_for("both sides to be idle", LONG, || {
        let links = [from.link_status(&to.name), to.link_status(&from.name)];
        links.iter().all(|link| link.waiting_changes == 0).then_some(())
    });
}

fn export(domain: &Domain, name: &str) -> Export {
    let path = domain.dir.path().join(name);
    run(domain.cli().args(["audit", "export", "--out"]).arg(&path));
    Export { path, audit_key: domain.env()["CONCLAVE_AUDIT_KEY"].clone() }
}

/// A report with neither endpoints nor certificates. The first export is of the own domain.
fn offline(exports: &[&Export]) -> Command {
    let mut command = conclave();
    command.env_clear().env("CONCLAVE_AUDIT_KEY", &exports[0].audit_key);
    command.args(["residency", "report"]);
    for export in &exports[1..] {
        command.args(["--linked-audit-key", &export.audit_key]);
    }
    command.arg("--history").args(exports.iter().map(|export| &export.path)).arg("--offline");
    command
}

/// The exit code and the verdict, then the copies and the gaps of the first domain.
fn summary(command: &mut Command) -> String {
    let output = command.args(["--output", "json"]).output().unwrap();
    let report: Value =
        serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
    let list = |name: &str| report["domains"][0][name].as_array().unwrap().clone();
    let mut summary = format!("{} {}:", output.status.code().unwrap(), report["verdict"]);
    for copy in list("copies") {
        summary += &format!(" {}@{}", copy["domain"], copy["regions"][0]);
    }
    summary.extend(list("gaps").iter().map(|gap| format!(" {}", gap["kind"])));
    assert_eq!(report["complete"], list("gaps").is_empty());
    summary.replace('"', "")
}

fn text(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr[..]].concat()).into_owned()
}
