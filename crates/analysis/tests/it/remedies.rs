//! Each alert and each code of `doctor` links to a section of the troubleshooting guide, whose
//! heading has the name, so that a search finds it too.

use std::collections::BTreeSet;

use conclave_analysis::health::{Code, Observation, Problem, run_checks};
use conclave_proto::v1::{Finding, FindingKind, NodeStatus, StatusResponse};
use serde_json::json;

const GUIDE: &str = "docs/guides/troubleshooting.md";
const GUIDE_IN_BOOK: &str = "file:///usr/share/doc/conclave/book/guides/troubleshooting.html";

fn read(path: &str) -> String {
    std::fs::read_to_string(format!("{}/../../{path}", env!("CARGO_MANIFEST_DIR"))).unwrap()
}

/// The names in the headings of the remedies. A heading with one name is its own anchor. A heading
/// with several names follows a paragraph with an anchor for each.
fn names_with_a_remedy() -> BTreeSet<String> {
    let guide = read(GUIDE);
    let paragraphs: Vec<&str> = guide.split("\n\n").collect();
    let mut found = BTreeSet::new();
    for pair in paragraphs.windows(2) {
        let Some(heading) = pair[1].strip_prefix("### ") else { continue };
        let names: Vec<&str> = heading.split(", ").collect();
        if names.iter().any(|name| name.contains(' ')) {
            continue;
        }
        for name in &names {
            let anchor = format!("<a id=\"{}\"></a>", name.to_lowercase());
            assert!(names.len() == 1 || pair[0].contains(&anchor), "{GUIDE} lacks {anchor}");
            assert!(found.insert((*name).to_owned()), "{GUIDE} has two remedies for {name}");
        }
    }
    found
}

fn one_problem_of_each_code() -> Vec<Problem> {
    let kinds = FindingKind::all().chain([FindingKind::Unspecified]);
    let findings = kinds.map(|kind| Finding { kind: kind.into(), ..Finding::default() });
    let node = NodeStatus { findings: findings.collect(), ..NodeStatus::default() };
    let status = StatusResponse { nodes: vec![node], ..StatusResponse::default() };
    let seen = Observation { status, is_unproven: false, time_ms: 0..=0, client_expiry: None };
    let of_nodes = run_checks(&seen).into_iter().flat_map(|(_, problems)| problems);
    let of_checks = Code::ALL.iter().map(|code| Problem::warning(*code, "", String::new(), ""));
    of_nodes.chain(of_checks).collect()
}

#[test]
fn each_alert_and_each_code_links_to_its_remedy_and_no_remedy_is_left_over() {
    let mut names = BTreeSet::new();
    for problem in one_problem_of_each_code() {
        assert_eq!(json!(problem)["runbook"], format!("{GUIDE}#{}", problem.code));
        names.insert(problem.code);
    }
    for file in ["docs/monitoring/alerts.yml", "docs/monitoring/unusual-use.yml"] {
        for rule in read(file).split("- alert: ").skip(1) {
            let name = rule.lines().next().unwrap();
            let link = format!("runbook_url: \"{GUIDE_IN_BOOK}#{}\"", name.to_lowercase());
            assert!(rule.contains(&link), "{name} in {file} needs the annotation {link}");
            names.insert(name.to_owned());
        }
    }
    let remedies = names_with_a_remedy();
    let missing = &names - &remedies;
    let unknown = &remedies - &names;
    assert!(names == remedies, "{GUIDE} lacks {missing:?}; nothing reports {unknown:?}");
}

#[test]
fn a_problem_in_the_baseline_of_an_older_version_is_still_recognized() {
    let old = json!({
        "code": "node-down", "subject": "n1", "severity": "failure", "message": "", "next_step": "",
    });
    let old: Problem = serde_json::from_value(old).unwrap();
    assert!(old.is_same(&Problem::failure(Code::NodeDown, "n1", String::new(), "")));
}
